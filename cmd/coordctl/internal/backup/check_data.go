package backup

import (
	"fmt"

	"github.com/spf13/pflag"

	"github.com/coordd/coordd/cmd/coordctl/internal/cli"
	"github.com/coordd/coordd/cmd/coordctl/internal/exit"
	"github.com/coordd/coordd/cmd/coordctl/internal/freshness"
	"github.com/coordd/coordd/cmd/coordctl/internal/output"
	"github.com/coordd/coordd/coordd/datatool"
)

// CheckDataCommand defines coordctl check data.
func CheckDataCommand(f *pflag.FlagSet) cli.Command {
	dir := bindDataDir(f)
	bindWALDir(f, dir)
	return cli.Command{
		Use:   "data",
		Short: "Check the data of a stopped member for damage, and show how to repair it",
		Long: `Read the complete log and store of a stopped member, or a copy of its directory. The report names each damaged file and
offset, the consequence, and how to repair it. This command changes nothing.

Exit codes:
  0  no damage
  1  the data cannot be read
  6  something is damaged or missing, or may be`,
		Example: `  coordctl check data --data-dir /var/lib/coordd
  coordctl check data --data-dir /var/lib/coordd -w json`,
		Offline: true,
		Formats: output.RecordFormats,
		Run: func(r cli.Request) error {
			report, err := dir.Check()
			if err != nil {
				return err
			}
			freshness.NoteAgeOfFiles(r, dir)
			showReport(r, report)
			if !report.Whole {
				return exit.WithCode(exit.Damaged, exit.ErrReported)
			}
			return nil
		},
	}
}

// checkedData is the JSON form of a report.
type checkedData struct {
	Whole     bool        `json:"whole"`
	Log       checkedPart `json:"log"`
	Store     checkedPart `json:"store"`
	ClusterID string      `json:"clusterID,omitempty"`
	MemberID  string      `json:"memberID,omitempty"`
	// The log contains the entries from FirstIndex to LastIndex.
	FirstIndex   uint64 `json:"firstIndex"`
	LastIndex    uint64 `json:"lastIndex"`
	TornBytes    int64  `json:"tornBytes"`
	AppliedIndex uint64 `json:"appliedIndex,omitempty"` // of the store
	Revision     int64  `json:"revision,omitempty"`
	Meaning      string `json:"meaning"`
	Remedy       string `json:"remedy,omitempty"`
}

type checkedPart struct {
	State   string `json:"state"`
	File    string `json:"file"`
	Offset  *int64 `json:"offset,omitempty"` // bytes
	Problem string `json:"problem,omitempty"`
}

func newCheckedPart(p *datatool.Part) checkedPart {
	c := checkedPart{State: p.State, File: p.File, Problem: p.Problem}
	if p.Offset >= 0 {
		c.Offset = &p.Offset
	}
	return c
}

func showReport(out cli.Request, r *datatool.Report) {
	shown := checkedData{
		Whole: r.Whole, Log: newCheckedPart(&r.Log), Store: newCheckedPart(&r.Store),
		FirstIndex: r.FirstIndex, LastIndex: r.LastIndex, TornBytes: r.TornBytes, Meaning: r.Meaning, Remedy: r.Remedy,
	}
	logHolds, storeHolds := "", ""
	if r.MemberID != 0 {
		shown.ClusterID, shown.MemberID = output.HexID(r.ClusterID), output.HexID(r.MemberID)
		logHolds = fmt.Sprintf(", of member %s in cluster %s, entries %d to %d", shown.MemberID, shown.ClusterID, shown.FirstIndex, shown.LastIndex)
	}
	if r.HasContents {
		shown.AppliedIndex, shown.Revision = r.AppliedIndex, r.Revision
		storeHolds = fmt.Sprintf(", up to entry %d, revision %d", shown.AppliedIndex, shown.Revision)
	}
	text := partLine("log", &r.Log, logHolds) + "\n" + partLine("store", &r.Store, storeHolds)
	if r.TornBytes > 0 && r.Log.Whole() {
		text += fmt.Sprintf("\nThe log ends in %d bytes of a write that was interrupted and never acknowledged; coordd cuts them off when it starts.", r.TornBytes)
	}
	text += "\n" + shown.Meaning + "."
	if shown.Remedy != "" {
		text += "\n" + shown.Remedy + "."
	}
	out.Record(shown, "%s", text)
}

func partLine(name string, p *datatool.Part, holds string) string {
	if !p.Whole() {
		return fmt.Sprintf("%-7s %-8s %s", name, p.State, p)
	}
	return fmt.Sprintf("%-7s %-8s %s%s", name, p.State, p.File, holds)
}
