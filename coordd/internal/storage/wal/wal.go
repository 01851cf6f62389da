package wal

import (
	"crypto/rand"
	"encoding/binary"
	"errors"
	"fmt"
	"io/fs"
	"path"
	"slices"
	"sync"
	"sync/atomic"
	"time"
	"unique"

	"go.etcd.io/raft/v3/raftpb"

	"github.com/coordd/coordd/coordd/internal/storage/disk"
)

var (
	// ErrCorrupt says that the log has damage that no crash can cause. The error names file and offset.
	ErrCorrupt = errors.New("wal: corrupt")
	// ErrClosed is returned by a Log after Close.
	ErrClosed = errors.New("wal: closed")
)

const (
	defaultSegmentSize = 64 << 20 // bytes
	// maxUnsynced bounds the bytes that Save keeps in memory without sync.
	maxUnsynced = 1 << 20
	// maxIdleBuffer is the largest buffer, in bytes, that is kept for the next Save.
	maxIdleBuffer = 4 << 20
)

// Position is the index and term of an entry. The zero Position is before the first entry.
type Position struct{ Index, Term uint64 }

// Log is an open write-ahead log. Its methods are safe for concurrent use. Methods that write run one
// at a time. Release blocks Save only while it selects a segment to delete.
//
// An error of a write or a sync is final: every later call returns it, because the content
// of the disk is unknown until Open reads it again.
type Log struct {
	fs      disk.FS
	dir     string
	options Options
	metrics metrics
	closed  atomic.Bool // Close has written the last frame

	directory directory

	releasing sync.Mutex // held by Release, MissingSegment and Close, taken before mu

	mu     sync.Mutex
	err    error // final
	file   disk.File
	name   string                // path of file
	handle unique.Handle[string] // of name
	header *header               // of the active segment
	framing
	segments []Segment          // oldest first, the active one last
	next     chan *blankSegment // see prepareNext
	// written is the state recorded in the frames on disk. pending is the state after the
	// next frame.
	written, pending state
	buf              []byte      // the next frame: space for its header, then the records so far
	unwritten        []unwritten // the entries in buf
	zeroedTo         int64       // offset up to which the active segment is known to have written zeros
	meanFrame        int64       // moving average of the bytes of a frame
}

// state is the state of the log after some frame.
type state struct {
	hard hardState
	base Position // the log starts after it; entries at or below it are not saved again
	last Position // of the last entry, base if there is none
}

// Segment is one file of a log.
type Segment struct {
	Name string // path of the file; from Inspect its name
	End  int64  // offset after its last whole frame, when the log was read
	last uint64 // no entry in it that is still valid has a higher index
}

// Options configure the files of a log.
type Options struct {
	SegmentSize int64 // bytes of a new segment, except the first few of a log and on a small disk; at least 8 KiB
	Background  bool  // create the next segment early, in a goroutine
	// Open calls Repairing before it removes a torn write at the end of the log. If
	// Repairing returns an error, Open fails with it and leaves the torn write. nil allows
	// all repairs.
	Repairing func() error
}

// Defaults returns the options of a member in production.
func Defaults() Options { return Options{SegmentSize: defaultSegmentSize, Background: true} }

// Create creates a log in dir, and dir too if it is missing. The log starts after snap with the
// HardState hs; nil is the empty HardState. The log is durable when Create returns. Every Open
// returns the metadata, which has at most 3992 bytes. If dir already has a log, the error matches
// [fs.ErrExist]. The caller must ensure that only one process at a time uses dir.
func (o Options) Create(fsys disk.FS, dir string, metadata []byte, snap Position, hs *raftpb.HardState) (*Log, error) {
	if len(metadata) > maxMetadata {
		return nil, fmt.Errorf("wal: %d bytes of metadata, limit %d", len(metadata), maxMetadata)
	}
	if err := fsys.MkdirAll(dir); err != nil {
		return nil, fmt.Errorf("wal: create: %w", err)
	}
	exists, err := Exists(fsys, dir)
	if err != nil {
		return nil, err
	}
	if exists {
		return nil, fmt.Errorf("wal: create in %s: %w", dir, fs.ErrExist)
	}
	if err := disk.RemoveIf(fsys, dir, isUnfinished); err != nil {
		return nil, fmt.Errorf("wal: create: %w", err)
	}
	var salt [8]byte
	rand.Read(salt[:])
	l := &Log{fs: fsys, dir: dir, options: o, metrics: newMetrics()}
	l.header = &header{metadata: metadata, fixedHeader: fixedHeader{Salt: binary.LittleEndian.Uint64(salt[:])}}
	l.written = state{hard: stateOf(hs), base: snap, last: snap}
	l.written.hard.Commit = max(l.written.hard.Commit, snap.Index)
	l.pending, l.number = l.written, 1
	l.directory.restart(snap.Index)
	if err := l.roll(0); err != nil {
		return nil, err
	}
	return l, nil
}

// Exists reports whether dir has a log, intact or damaged.
func Exists(fsys disk.FS, dir string) (bool, error) {
	names, err := fsys.List(dir)
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return false, fmt.Errorf("wal: list segments: %w", err)
	}
	return slices.ContainsFunc(names, isSegment), nil
}

// Remove removes the log in dir; it is no error if there is none. After a crash, a part of the log may be left.
func Remove(fsys disk.FS, dir string) error {
	err := disk.RemoveIf(fsys, dir, func(name string) bool { return isSegment(name) || isUnfinished(name) })
	if err == nil {
		err = fsys.SyncDir(dir)
	}
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return fmt.Errorf("wal: remove the log: %w", err)
	}
	return nil
}

// Move moves the log in dir to another directory; it is no error if there is none. After a crash, each may have a part of it.
func Move(fsys disk.FS, dir, to string) error {
	if _, err := disk.MoveIf(fsys, dir, to, isSegment); err != nil {
		return fmt.Errorf("wal: move the log to %s: %w", to, err)
	}
	return nil
}

func isSegment(name string) bool    { return path.Ext(name) == segmentExt }
func isUnfinished(name string) bool { return path.Ext(name) == unfinishedExt }

// Save adds entries and a new HardState, unless that is nil or empty. With sync, they and everything
// saved before are durable when Save returns nil. Without sync, they wait in memory for the next Save
// with sync, for Close, or until they reach 1 MiB; a crash of the process may lose them. This suits
// several saves that one sync acknowledges. If only the commit index has changed since the last write,
// it waits too, even with sync: Raft need not remember it.
//
// Entries must be contiguous, and begin at most one above the last entry; otherwise Save panics.
// They replace all saved entries from their first index on. Save keeps no reference to its
// arguments.
func (l *Log) Save(hs *raftpb.HardState, entries []*raftpb.Entry, sync bool) error {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.err != nil {
		return l.err
	}
	if len(entries) > 0 {
		l.checkContiguous(entries)
		for _, e := range entries {
			l.buf = appendEntry(l.buf, e)
			at := len(l.buf) - recordHeader - len(e.GetData())
			l.unwritten = append(l.unwritten, unwritten{e.GetIndex(), locate(l.buf[at:], int64(at), e.GetTerm())})
		}
		last := entries[len(entries)-1]
		l.pending.last = Position{Index: last.GetIndex(), Term: last.GetTerm()}
	}
	if hard := stateOf(hs); hard != (hardState{}) {
		l.pending.hard = hard
	}
	if !sync && len(l.buf) < maxUnsynced || len(l.buf) == 0 && l.pending.hard.sameVote(l.written.hard) {
		return nil
	}
	return l.flush()
}

func (l *Log) checkContiguous(entries []*raftpb.Entry) {
	first := entries[0].GetIndex()
	if first <= l.pending.base.Index || first > l.pending.last.Index+1 {
		panic(fmt.Sprintf("wal: save from index %d on a log of (%d, %d]", first, l.pending.base.Index, l.pending.last.Index))
	}
	for i, e := range entries {
		if e.GetIndex() != first+uint64(i) {
			panic(fmt.Sprintf("wal: save of index %d after %d", e.GetIndex(), first+uint64(i)-1))
		}
	}
}

// SaveSnapshot records that a snapshot at p replaced the log: all entries are void, and the next
// entry is p.Index+1. It raises the commit index to at least p.Index, and is durable when it
// returns nil. The snapshot itself must be durable before the call.
func (l *Log) SaveSnapshot(p Position) error {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.err != nil {
		return l.err
	}
	if p.Index < l.pending.base.Index {
		panic(fmt.Sprintf("wal: snapshot at index %d on a log that starts after %d", p.Index, l.pending.base.Index))
	}
	l.buf = appendSnapshot(l.buf, p)
	l.pending.base, l.pending.last = p, p
	l.pending.hard.Commit = max(l.pending.hard.Commit, p.Index)
	if err := l.flush(); err != nil {
		return err
	}
	l.voidAfter(p.Index)
	return nil
}

// voidAfter notes that a snapshot has replaced all entries, so that no segment is needed beyond its index.
func (l *Log) voidAfter(index uint64) {
	l.directory.restart(index)
	for i := range l.segments {
		l.segments[i].last = min(l.segments[i].last, index)
	}
}

func (l *Log) active() *Segment { return &l.segments[len(l.segments)-1] }

// flush writes everything pending as one frame and syncs it.
func (l *Log) flush() error {
	if l.pending.hard != l.written.hard {
		l.buf = appendState(l.buf, l.pending.hard)
	}
	if len(l.buf) == 0 {
		return nil
	}
	if err := l.writeFrame(); err != nil {
		l.err = err
		return err
	}
	l.active().last = max(l.active().last, l.pending.last.Index)
	l.written = l.pending
	for _, e := range l.unwritten {
		e.segment, e.offset = l.handle, l.end-int64(len(l.buf))+e.offset
		l.directory.put(e.index, e.location)
	}
	l.buf, l.unwritten = l.buf[:0], l.unwritten[:0]
	if cap(l.buf) > maxIdleBuffer {
		l.buf, l.unwritten = nil, nil
	}
	l.prepareNext()
	return nil
}

func (l *Log) writeFrame() error {
	length := len(l.buf) - frameHeader
	var zeros [alignment]byte
	l.buf = append(l.buf, zeros[:pad(length)-length]...)
	size := int64(len(l.buf))
	if size > maxFrame {
		return fmt.Errorf("wal: save of %d bytes, limit %d", size, maxFrame)
	}
	if l.end+size > l.header.Size {
		if err := l.makeRoom(size); err != nil {
			return err
		}
	}
	next := l.seal(l.buf, length)
	begin := time.Now()
	if err := l.zeroAhead(size); err != nil {
		return fmt.Errorf("wal: append to %s: %w", l.name, err)
	}
	if _, err := l.file.WriteAt(l.buf, l.end); err != nil {
		return fmt.Errorf("wal: append to %s: %w", l.name, err)
	}
	written := time.Now()
	if err := l.file.Sync(); err != nil {
		return fmt.Errorf("wal: append to %s: %w", l.name, err)
	}
	l.metrics.write.Observe(written.Sub(begin).Seconds())
	l.metrics.sync.Observe(time.Since(written).Seconds())
	l.metrics.bytes.Add(float64(size))
	l.framing = next
	return nil
}

// Release deletes the oldest segments as long as all their entries are at or below index. These
// entries must be applied and durable elsewhere, and cannot be read afterwards. The active segment stays. An error of Release is
// not final: the next Release tries again to delete the segment.
func (l *Log) Release(index uint64) error {
	l.releasing.Lock()
	defer l.releasing.Unlock()
	l.directory.release(index)
	for {
		l.mu.Lock()
		oldest, isActive, err := l.segments[0], len(l.segments) == 1, l.err
		l.mu.Unlock()
		if err != nil || isActive || oldest.last > index {
			return err
		}
		if err := l.fs.Remove(oldest.Name); err != nil && !errors.Is(err, fs.ErrNotExist) {
			return fmt.Errorf("wal: release: %w", err)
		}
		// Sync after each removal: a crash must not bring back an older segment without
		// those after it.
		if err := l.fs.SyncDir(l.dir); err != nil {
			return fmt.Errorf("wal: release: %w", err)
		}
		l.mu.Lock()
		l.segments = l.segments[1:]
		l.mu.Unlock()
	}
}

// Close writes and syncs everything that was saved without sync, and closes the log. After a
// final error it writes nothing more. A second Close returns ErrClosed.
func (l *Log) Close() error {
	l.releasing.Lock()
	defer l.releasing.Unlock()
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.closed.Load() {
		return ErrClosed
	}
	var err error
	if l.err == nil {
		err = l.flush()
	}
	l.err = ErrClosed
	l.closed.Store(true)
	if unused := l.takeNext(); unused != nil {
		err = errors.Join(err, unused.Abort())
	}
	return errors.Join(err, l.file.Close())
}
