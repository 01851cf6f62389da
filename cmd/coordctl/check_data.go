package main

import (
	"fmt"

	"github.com/spf13/pflag"

	"github.com/coordd/coordd/coordd/damage"
)

func checkDataCommand(f *pflag.FlagSet) command {
	dir := bindDataDir(f)
	bindWALDir(f, dir)
	return command{
		use:   "data",
		short: "Check the data of a stopped member for damage, and show how to repair it",
		long: `Read the complete log and store of a stopped member, or a copy of its directory. The report names each damaged file and
offset, the consequence, and how to repair it. This command changes nothing.

Exit codes:
  0  no damage
  1  the data cannot be read
  6  something is damaged or missing, or may be`,
		example: `  coordctl check data --data-dir /var/lib/coordd
  coordctl check data --data-dir /var/lib/coordd -w json`,
		offline: true,
		formats: recordFormats,
		run: func(r request) error {
			return whileLocked(dir, dir.Data, "no data to check, see --data-dir", func() error {
				report, err := damage.Examine(*dir)
				if err != nil {
					return err
				}
				if showReport(r, report); report.Verdict() != damage.Sound {
					return withCode(exitDamaged, errReported)
				}
				return nil
			})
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
	State   damage.State `json:"state"`
	File    string       `json:"file"`
	Offset  *int64       `json:"offset,omitempty"` // bytes
	Problem string       `json:"problem,omitempty"`
}

func newCheckedPart(p *damage.Part) checkedPart {
	c := checkedPart{State: p.State, File: p.File, Problem: p.Problem}
	if p.Offset >= 0 {
		c.Offset = &p.Offset
	}
	return c
}

func showReport(out request, r *damage.Report) {
	shown := checkedData{
		Whole: r.Verdict() == damage.Sound, Log: newCheckedPart(&r.Log), Store: newCheckedPart(&r.Store),
		FirstIndex: r.Begin.Index + 1, LastIndex: r.End.Index, TornBytes: r.Torn, Meaning: r.Meaning(), Remedy: r.Remedy(),
	}
	logHolds, storeHolds := "", ""
	if r.Identity.Member != 0 {
		shown.ClusterID, shown.MemberID = hexID(r.Identity.Cluster), hexID(r.Identity.Member)
		logHolds = fmt.Sprintf(", of member %s in cluster %s, entries %d to %d", shown.MemberID, shown.ClusterID, shown.FirstIndex, shown.LastIndex)
	}
	if r.Contents != nil {
		shown.AppliedIndex, shown.Revision = r.Contents.Index, r.Contents.Revision
		storeHolds = fmt.Sprintf(", up to entry %d, revision %d", shown.AppliedIndex, shown.Revision)
	}
	text := partLine("log", &r.Log, logHolds) + "\n" + partLine("store", &r.Store, storeHolds)
	if r.Torn > 0 && r.Log.State == damage.Whole {
		text += fmt.Sprintf("\nThe log ends in %d bytes of a write that was interrupted and never acknowledged; coordd cuts them off when it starts.", r.Torn)
	}
	text += "\n" + shown.Meaning + "."
	if shown.Remedy != "" {
		text += "\n" + shown.Remedy + "."
	}
	out.record(shown, "%s", text)
}

func partLine(name string, p *damage.Part, holds string) string {
	if p.State != damage.Whole {
		return fmt.Sprintf("%-7s %-8s %s", name, p.State, p)
	}
	return fmt.Sprintf("%-7s %-8s %s%s", name, p.State, p.File, holds)
}
