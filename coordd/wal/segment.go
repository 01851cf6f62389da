package wal

import (
	"errors"
	"fmt"
	"path"

	"github.com/coordd/coordd/coordd/disk"
)

const (
	segmentExt    = ".wal"
	unfinishedExt = ".tmp"
	// zeroChunk is the size, in bytes, of the writes that fill a segment with zeros. The page
	// cache keeps data together that was written together, and larger pieces make each later
	// small write more expensive.
	zeroChunk = 64 << 10
	// firstSegmentSize is small, in bytes, because a new member waits until that segment is filled.
	firstSegmentSize = 2 << 20
)

// segmentSize returns the size of a new segment, in bytes. It doubles with each segment, up to SegmentSize.
func (o Options) segmentSize(sequence uint64) int64 {
	return min(o.SegmentSize, firstSegmentSize<<min(sequence-1, 16))
}

func segmentName(sequence, first uint64) string {
	return fmt.Sprintf("%016x-%016x%s", sequence, first, segmentExt)
}

func parseSegmentName(name string) (sequence, first uint64, ok bool) {
	_, err := fmt.Sscanf(name, "%16x-%16x", &sequence, &first)
	return sequence, first, err == nil && segmentName(sequence, first) == name
}

var errStopped = errors.New("wal: stopped")

// prepared is a segment before its first use: durable zeros under a temporary name.
type prepared struct {
	file disk.File
	name string // path
	err  error
}

// prepare creates a segment of zeros. It fails with errStopped once stop is closed.
func (l *Log) prepare(sequence uint64, stop <-chan struct{}) prepared {
	name := path.Join(l.dir, fmt.Sprintf("%016x%s", sequence, unfinishedExt))
	file, err := l.fs.Create(name)
	if err != nil {
		return prepared{err: fmt.Errorf("wal: prepare segment: %w", err)}
	}
	p := prepared{file: file, name: name}
	if err := fillZeros(file, 0, l.options.segmentSize(sequence), stop); err != nil {
		return prepared{err: errors.Join(fmt.Errorf("wal: prepare segment: %w", err), p.discard(l.fs))}
	}
	return p
}

// fillZeros writes zeros between two offsets and syncs the file. It fails with errStopped once stop is closed.
func fillZeros(file disk.File, from, to int64, stop <-chan struct{}) error {
	zeros := make([]byte, min(zeroChunk, to-from))
	for off := from; off < to; off += zeroChunk {
		select {
		case <-stop:
			return errStopped
		default:
		}
		if _, err := file.WriteAt(zeros[:min(zeroChunk, to-off)], off); err != nil {
			return err
		}
	}
	return file.Sync()
}

func (p *prepared) discard(fs disk.FS) error {
	return errors.Join(p.file.Close(), fs.Remove(p.name))
}

// prepareNext lets a goroutine prepare the next segment while the log still fills the active
// one.
func (l *Log) prepareNext() {
	if l.next != nil || !l.options.Background {
		return
	}
	next, sequence := make(chan prepared, 1), l.header.Sequence+1
	l.next = next
	go func() { next <- l.prepare(sequence, l.stopped) }()
}

// discardNext deletes a prepared segment that was not used.
func (l *Log) discardNext() error {
	if l.next == nil {
		return nil
	}
	made := <-l.next
	if made.err == nil {
		return made.discard(l.fs)
	}
	if errors.Is(made.err, errStopped) {
		return nil
	}
	return made.err
}

// roll begins a new segment with room for a frame of frameSize bytes.
func (l *Log) roll(frameSize int64) error {
	sequence, made := l.header.Sequence+1, prepared{err: errStopped}
	if l.next != nil {
		made, l.next = <-l.next, nil
	}
	if made.err != nil { // nobody prepared it, or that failed: a full disk may have room again
		made = l.prepare(sequence, nil)
	}
	if made.err != nil {
		return made.err
	}
	h := &header{metadata: l.header.metadata, fixedHeader: fixedHeader{
		Salt:        l.header.Salt,
		Sequence:    sequence,
		Size:        max(l.options.segmentSize(sequence), headerSize+frameSize),
		PreviousEnd: l.end,
		Number:      l.number,
		Before:      l.written.last,
		State:       l.written.hard,
		Chain:       l.chain,
	}}
	name := path.Join(l.dir, segmentName(h.Sequence, h.Before.Index+1))
	if err := l.activate(made, h, name); err != nil {
		return errors.Join(fmt.Errorf("wal: begin segment %s: %w", name, err), made.file.Close())
	}
	old := l.file
	l.file = made.file
	l.use(name, h)
	if old == nil { // in Create
		return nil
	}
	return old.Close()
}

// activate gives a prepared segment its size, then its header, and then its name, each durably.
func (l *Log) activate(p prepared, h *header, name string) error {
	if filled := l.options.segmentSize(h.Sequence); h.Size > filled {
		if err := fillZeros(p.file, filled, h.Size, nil); err != nil {
			return err
		}
	}
	if _, err := p.file.WriteAt(h.encode(), 0); err != nil {
		return err
	}
	if err := p.file.Sync(); err != nil {
		return err
	}
	if err := l.fs.Rename(p.name, name); err != nil {
		return err
	}
	return l.fs.SyncDir(l.dir)
}

// use makes an empty segment the active one.
func (l *Log) use(name string, h *header) {
	l.name, l.header, l.framing, l.end = name, h, newFraming(h.Salt, h.Sequence), headerSize
	l.segments = append(l.segments, Segment{Name: name, last: h.Before.Index})
}
