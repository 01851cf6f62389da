package wal

import (
	"bytes"
	"cmp"
	"errors"
	"fmt"
	"io"

	"go.etcd.io/raft/v3/raftpb"

	"github.com/coordd/coordd/coordd/internal/storage/disk"
)

// Recovered is the content of a log when it was opened.
type Recovered struct {
	ID        uint64 // the salt; no other log has it
	Metadata  []byte
	HardState *raftpb.HardState // never nil
	// Snapshot is where the log starts: the last saved snapshot or, if segments after it were released, the
	// entry before the first remaining one.
	Snapshot Position
	// Count is the number of entries, which follow Snapshot without a gap. [Log.Entries] reads them.
	Count uint64
	// TornBytes is the length of a torn write after the last whole frame. Open zeroes it.
	TornBytes int64
}

// LastIndex returns the index at which the log ended.
func (r *Recovered) LastIndex() uint64 { return r.Snapshot.Index + r.Count }

// Open reads the log in dir and opens it for appending. It repairs what a crash can cause, and refuses any other damage
// with [ErrCorrupt]. Everything that it returns is durable. If dir has no log, the error matches [fs.ErrNotExist].
// Open holds the locations of the entries in memory, and one frame at a time. The caller must ensure that only one process
// at a time uses dir.
func (o Options) Open(fsys disk.FS, dir string) (*Log, *Recovered, error) {
	all, err := fsys.List(dir)
	if err != nil {
		return nil, nil, fmt.Errorf("wal: list segments: %w", err)
	}
	names, err := listSegments(all, dir)
	if err != nil {
		return nil, nil, err
	}
	if err = disk.RemoveIf(fsys, dir, isUnfinished); err == nil {
		err = fsys.SyncDir(dir) // the process before may have ended before it made the names of new segments durable
	}
	if err != nil {
		return nil, nil, fmt.Errorf("wal: open: %w", err)
	}
	l := &Log{fs: fsys, dir: dir, options: o, metrics: newMetrics()}
	r := &reader{log: l}
	err = r.replay(names, func(name string, read func(*io.SectionReader) error) error {
		if name == names[len(names)-1] { // it gets the next frames
			return disk.ReadFile(disk.WithoutReadahead(fsys), name, read)
		}
		return disk.ReadFile(fsys, name, read)
	})
	if err != nil {
		return nil, nil, err
	}
	if l.file, err = fsys.Open(l.name); err != nil {
		return nil, nil, fmt.Errorf("wal: open segment: %w", err)
	}
	if err := r.syncEnd(); err != nil {
		return nil, nil, errors.Join(err, l.file.Close())
	}
	l.written, l.pending = r.state, r.state
	return l, new(r.recovered()), nil
}

// recovered returns what r has read so far.
func (r *reader) recovered() Recovered {
	h := cmp.Or(r.log.header, &header{})
	return Recovered{
		ID:        h.Salt,
		Metadata:  bytes.Clone(h.metadata),
		HardState: r.hard.message(),
		Snapshot:  r.base,
		Count:     r.last.Index - r.base.Index,
		TornBytes: r.torn,
	}
}

// syncEnd makes the end of the last segment durable. The data there may be only in the page
// cache: the process before may have ended between a write and its sync, or because the
// sync failed. A later sync does not repair a failed one. So syncEnd writes the last whole
// frame again, and zeroes a torn one.
func (r *reader) syncEnd() error {
	l := r.log
	if r.torn > 0 && l.options.Repairing != nil {
		if err := l.options.Repairing(); err != nil {
			return err
		}
	}
	_, err := l.file.WriteAt(r.newest, l.end-int64(len(r.newest)))
	if err == nil {
		err = l.writeZeros(l.file, l.end, l.end+r.torn)
	}
	if err == nil {
		err = l.file.Sync()
	}
	if err != nil {
		return fmt.Errorf("wal: sync the end of %s: %w", l.name, err)
	}
	return nil
}
