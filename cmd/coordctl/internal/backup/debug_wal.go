package backup

import (
	"errors"
	"fmt"
	"math"
	"strings"

	"github.com/spf13/pflag"
	"go.etcd.io/raft/v3/raftpb"

	"github.com/coordd/coordd/cmd/coordctl/internal/cli"
	"github.com/coordd/coordd/cmd/coordctl/internal/freshness"
	"github.com/coordd/coordd/cmd/coordctl/internal/output"
	"github.com/coordd/coordd/coordd/datatool"
)

func debugWALCommand(f *pflag.FlagSet) cli.Command {
	var l logListing
	dir := bindDataDir(f)
	bindWALDir(f, dir)
	f.Uint64Var(&l.from, "from", 0, "first index to show")
	f.Uint64Var(&l.to, "to", math.MaxUint64, "last index to show")
	f.BoolVar(&l.full, "full", false, "show all commands of an entry, not only the first eight")
	return cli.Command{
		Use:   "wal",
		Short: "Show the log and check it for damage",
		Long: `Show the write-ahead log in the order in which it was written: entries with their commands, votes and commit indexes, and
the points where the log restarted after a snapshot was received from the leader.

If an index appears twice, a new leader replaced the entry: the later one counts. If the log is damaged, the command names
the file and offset, explains the consequence, and ends with exit code 1.`,
		Example: `  coordctl debug wal --data-dir /var/lib/coordd | less
  coordctl debug wal --from 1000 --to 1010 --full
  coordctl debug wal -w json | jq 'select(.type == "conf-change")'`,
		Offline: true,
		Formats: output.RecordFormats,
		Run: func(r cli.Request) error {
			freshness.NoteAgeOfFiles(r, dir)
			log, err := dir.ReadLog(func(record datatool.LogRecord) { l.show(r, record) })
			summarizeLog(r, log)
			if errors.Is(err, datatool.ErrCorruptLog) {
				return fmt.Errorf("%w\nThe log is undamaged up to entry %d of term %d. Later entries were saved, but are damaged now, so coordd does not start. `coordctl check data` shows how to repair it",
					err, log.LastIndex, log.LastTerm)
			}
			return err
		},
	}
}

// logRecord is the JSON form of a record.
type logRecord struct {
	Type     string   `json:"type"` // normal, conf-change, hard-state or snapshot
	Index    uint64   `json:"index,omitempty"`
	Term     uint64   `json:"term"`
	Vote     string   `json:"vote,omitempty"`
	Commit   uint64   `json:"commit,omitempty"`
	Size     int      `json:"size,omitempty"` // bytes of the entry's data
	Commands []string `json:"commands,omitempty"`
	Segment  string   `json:"segment"`
	Offset   int64    `json:"offset"` // of the frame that contains the record
	Frame    uint64   `json:"frame"`
}

// logListing shows the records of the selected indexes.
type logListing struct {
	from, to uint64
	full     bool
	segment  string // the last one shown
}

func (l *logListing) show(out cli.Request, r datatool.LogRecord) {
	shown := logRecord{Segment: r.Segment, Offset: r.Offset, Frame: r.Frame}
	text := ""
	switch {
	case r.Entry != nil:
		if i := r.Entry.GetIndex(); i < l.from || i > l.to {
			return
		}
		text = l.entry(&shown, r.Entry)
	case l.from > 0 || l.to < math.MaxUint64:
		return // not an entry, so no index selects it
	case r.HardState != nil:
		shown.Type, shown.Term, shown.Commit = "hard-state", r.HardState.GetTerm(), r.HardState.GetCommit()
		vote := "nobody"
		if v := r.HardState.GetVote(); v != 0 {
			vote, shown.Vote = output.HexID(v), output.HexID(v)
		}
		text = fmt.Sprintf("term %d, vote for %s, commit %d", shown.Term, vote, shown.Commit)
	case r.Snapshot != nil:
		shown.Type, shown.Index, shown.Term = "snapshot", r.Snapshot.GetIndex(), r.Snapshot.GetTerm()
		text = fmt.Sprintf("the log restarts behind entry %d of term %d", shown.Index, shown.Term)
	}
	if l.segment != r.Segment {
		l.segment = r.Segment
		out.Record(nil, "segment %s", r.Segment)
	}
	out.Record(shown, "  %9d  %-11s %s", r.Offset, shown.Type, text)
}

// commandsShown is how many commands of an entry are shown without --full.
const commandsShown = 8

func (l *logListing) entry(shown *logRecord, e *raftpb.Entry) string {
	shown.Type, shown.Index, shown.Term, shown.Size = "normal", e.GetIndex(), e.GetTerm(), len(e.GetData())
	if e.GetType() != raftpb.EntryNormal {
		shown.Type = "conf-change"
	}
	shown.Commands = describeEntry(e)
	if n := len(shown.Commands); n > commandsShown && !l.full {
		shown.Commands = append(shown.Commands[:commandsShown], fmt.Sprintf("… and %d more", n-commandsShown))
	}
	return fmt.Sprintf("%d of term %d, %d bytes: %s", shown.Index, shown.Term, shown.Size, strings.Join(shown.Commands, "; "))
}

// logSummary is the JSON form of the last output line.
type logSummary struct {
	Type       string `json:"type"` // summary
	ClusterID  string `json:"clusterID,omitempty"`
	MemberID   string `json:"memberID,omitempty"`
	FirstIndex uint64 `json:"firstIndex"`
	LastIndex  uint64 `json:"lastIndex"`
	LastTerm   uint64 `json:"lastTerm"`
	Term       uint64 `json:"term"`
	Commit     uint64 `json:"commit"`
	Segments   int    `json:"segments"`
	TornBytes  int64  `json:"tornBytes"`
}

func summarizeLog(out cli.Request, r datatool.LogSummary) {
	if r.Segments == 0 {
		return
	}
	sum := logSummary{
		Type: "summary", FirstIndex: r.FirstIndex, LastIndex: r.LastIndex, LastTerm: r.LastTerm,
		Term: r.Term, Commit: r.Commit, Segments: r.Segments, TornBytes: r.TornBytes,
	}
	owner := "whose metadata are not coordd's"
	if r.MemberID != 0 {
		sum.ClusterID, sum.MemberID = output.HexID(r.ClusterID), output.HexID(r.MemberID)
		owner = fmt.Sprintf("of member %s in cluster %s", sum.MemberID, sum.ClusterID)
	}
	holds := fmt.Sprintf("no entry behind %d", r.FirstIndex-1)
	if r.LastIndex >= r.FirstIndex {
		holds = fmt.Sprintf("entries %d to %d", sum.FirstIndex, sum.LastIndex)
	}
	out.Record(sum, "log %s: %s in %d segments; term %d, commit %d", owner, holds, sum.Segments, sum.Term, sum.Commit)
	if r.TornBytes > 0 {
		out.Record(nil, "torn: %d bytes behind offset %d of %s are of a write that was interrupted and never acknowledged; coordd cuts them off when it starts",
			r.TornBytes, r.EndOffset, r.LastSegment)
	}
}
