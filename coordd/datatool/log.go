package datatool

import (
	"go.etcd.io/raft/v3/raftpb"

	"github.com/coordd/coordd/coordd/internal/storage/datadir"
	"github.com/coordd/coordd/coordd/internal/storage/disk"
	"github.com/coordd/coordd/coordd/internal/storage/wal"
)

// ErrCorruptLog says that the write-ahead log is damaged.
var ErrCorruptLog = wal.ErrCorrupt

// LogRecord is a record of the write-ahead log. One of Entry, HardState and Snapshot is set.
type LogRecord struct {
	Segment string // name of its file
	Offset  int64  // of its frame in the file, in bytes
	Frame   uint64 // number of the frame

	Entry     *raftpb.Entry
	HardState *raftpb.HardState
	Snapshot  *raftpb.SnapshotMetadata // index and term after which the log restarts
}

// LogSummary describes the write-ahead log, up to the first damage.
type LogSummary struct {
	ClusterID, MemberID   uint64 // 0 if the log's metadata are not coordd's
	FirstIndex, LastIndex uint64
	LastTerm              uint64 // of the entry LastIndex
	Term, Commit          uint64 // of the last hard state
	Segments              int    // 0 if none could be read
	LastSegment           string // name of its file
	EndOffset             int64  // in LastSegment, after its last whole frame
	TornBytes             int64  // of an interrupted write after EndOffset
}

// ReadLog visits the records of the write-ahead log in the order in which they were written, including those that later
// ones replaced. With [ErrCorruptLog], it has visited the records before the damage, and the summary describes them.
func (d DataDir) ReadLog(visit func(LogRecord)) (LogSummary, error) {
	var summary LogSummary
	path := d.layout().Log()
	err := d.whileLocked(path, "no log to show, see --data-dir and --wal-dir", func() error {
		found, err := wal.Inspect(disk.Dir(path), func(r wal.Record) { visit(newLogRecord(r)) })
		summary = newLogSummary(found)
		return err
	})
	return summary, err
}

func newLogRecord(r wal.Record) LogRecord {
	record := LogRecord{Segment: r.Segment, Offset: r.Offset, Frame: r.Frame, Entry: r.Entry, HardState: r.HardState}
	if at := r.Snapshot; at != nil {
		record.Snapshot = &raftpb.SnapshotMetadata{Index: new(at.Index), Term: new(at.Term)}
	}
	return record
}

func newLogSummary(found *wal.Inspection) LogSummary {
	s := LogSummary{
		FirstIndex: found.Snapshot.Index + 1, LastIndex: found.Last.Index, LastTerm: found.Last.Term,
		Term: found.HardState.GetTerm(), Commit: found.HardState.GetCommit(), Segments: len(found.Segments), TornBytes: found.TornBytes,
	}
	if id, err := datadir.DecodeIdentity(found.Metadata); err == nil {
		s.ClusterID, s.MemberID = id.Cluster, id.Member
	}
	if s.Segments > 0 {
		last := found.Segments[s.Segments-1]
		s.LastSegment, s.EndOffset = last.Name, last.End
	}
	return s
}
