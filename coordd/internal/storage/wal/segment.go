package wal

import (
	"errors"
	"fmt"
	"path"
	"unique"

	"github.com/coordd/coordd/coordd/internal/storage/disk"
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

// segmentSize returns the size of a new segment, in bytes. It doubles with each segment, up to SegmentSize, and
// shrinks with the free space of the disk.
func (l *Log) segmentSize(sequence uint64) int64 {
	return l.fs.Space(l.dir).Fit(min(l.options.SegmentSize, firstSegmentSize<<min(sequence-1, 16)))
}

// blankSegment is a file of durable zeros, under a temporary name.
type blankSegment struct {
	*disk.PendingFile
	size int64 // bytes
}

func segmentName(sequence, first uint64) string {
	return fmt.Sprintf("%016x-%016x%s", sequence, first, segmentExt)
}

func parseSegmentName(name string) (sequence, first uint64, ok bool) {
	_, err := fmt.Sscanf(name, "%16x-%16x", &sequence, &first)
	return sequence, first, err == nil && segmentName(sequence, first) == name
}

// prepare creates a blank segment.
func (l *Log) prepare(sequence uint64) (*blankSegment, error) {
	pending, err := disk.NewPendingFile(l.fs, path.Join(l.dir, fmt.Sprintf("%016x%s", sequence, unfinishedExt)))
	if err != nil {
		return nil, err
	}
	size := l.segmentSize(sequence)
	if err := l.fillZeros(pending, 0, size); err != nil {
		return nil, errors.Join(err, pending.Abort())
	}
	return &blankSegment{pending, size}, nil
}

// fillZeros writes zeros between two offsets and syncs the file. Close interrupts it.
func (l *Log) fillZeros(file disk.File, from, to int64) error {
	zeros := make([]byte, min(zeroChunk, to-from))
	for off := from; off < to; off += zeroChunk {
		if l.closed.Load() {
			return ErrClosed
		}
		if _, err := file.WriteAt(zeros[:min(zeroChunk, to-off)], off); err != nil {
			return err
		}
	}
	return file.Sync()
}

// prepareNext lets a goroutine prepare the next segment as soon as the log uses the active one. So the log can go on when
// another program has filled the disk: with the next segment, it can release the active one, and use that space again.
func (l *Log) prepareNext() {
	if l.next != nil || !l.options.Background {
		return
	}
	next, sequence := make(chan *blankSegment, 1), l.header.Sequence+1
	l.next = next
	go func() {
		pending, _ := l.prepare(sequence) // after an error, roll tries again: a full disk may have space by then
		next <- pending
	}()
}

// takeNext waits for prepareNext. It returns nil if that was not called, or has failed.
func (l *Log) takeNext() (pending *blankSegment) {
	if l.next != nil {
		pending, l.next = <-l.next, nil
	}
	return pending
}

// roll begins a new segment with space for a frame of frameSize bytes.
func (l *Log) roll(frameSize int64) error {
	sequence := l.header.Sequence + 1
	h := &header{metadata: l.header.metadata, fixedHeader: fixedHeader{
		Salt:        l.header.Salt,
		Sequence:    sequence,
		Size:        headerSize + frameSize,
		PreviousEnd: l.end,
		Number:      l.number,
		Before:      l.written.last,
		State:       l.written.hard,
		Chain:       l.chain,
	}}
	name := path.Join(l.dir, segmentName(h.Sequence, h.Before.Index+1))
	file, err := l.createSegment(name, h)
	if err != nil {
		return fmt.Errorf("wal: begin segment %s: %w", name, err)
	}
	old := l.file
	l.file = file
	l.use(name, h)
	if old == nil { // in Create
		return nil
	}
	return old.Close()
}

// createSegment gives a segment its zeros, then its header, and then its name, each durably. It raises h.Size to the
// size of the file.
func (l *Log) createSegment(name string, h *header) (_ disk.File, err error) {
	pending := l.takeNext()
	if pending == nil {
		if pending, err = l.prepare(h.Sequence); err != nil {
			return nil, err
		}
	}
	defer pending.Abort()
	h.Size = max(h.Size, pending.size)
	if h.Size > pending.size {
		if err := l.fillZeros(pending, pending.size, h.Size); err != nil {
			return nil, err
		}
	}
	if _, err := pending.WriteAt(h.encode(), 0); err != nil {
		return nil, err
	}
	if err := pending.Commit(name); err != nil {
		return nil, err
	}
	return l.fs.Open(name)
}

// use makes an empty segment the active one.
func (l *Log) use(name string, h *header) {
	l.name, l.handle, l.header, l.framing = name, unique.Make(name), h, h.framing()
	l.segments = append(l.segments, Segment{Name: name, last: h.Before.Index})
}
