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
	// zeroChunk is the size, in bytes, of a write of zeros. The page cache keeps data together that was written
	// together, and accounts all of a larger piece to each later small write.
	zeroChunk = 4 << 10
	// zeroAheadBytes is how many zeros zeroAhead adds to one sync.
	zeroAheadBytes = 256 << 10
	// largeFrame is the mean size of frames, in bytes, from which zeros cost the disk more than the metadata that they save.
	largeFrame = 8 << 10
	// recentFrames is about how many frames that mean covers.
	recentFrames = 16
	// firstSegmentSize is small, in bytes, because a new member may have to wait until that segment is filled.
	firstSegmentSize = 2 << 20
)

// segmentSize returns the size of a new segment, in bytes. It doubles with each segment, up to SegmentSize, and
// shrinks with the free space of the disk.
func (l *Log) segmentSize(sequence uint64) int64 {
	return l.fs.Space(l.dir).Fit(min(l.options.SegmentSize, firstSegmentSize<<min(sequence-1, 16)))
}

// blankSegment is a durable file that reads as zeros, under a temporary name.
type blankSegment struct {
	*disk.PendingFile
	size   int64 // bytes
	filled bool  // the zeros were written, not just allocated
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
	blank := &blankSegment{PendingFile: pending}
	if err := l.grow(blank, l.segmentSize(sequence)); err != nil {
		return nil, errors.Join(err, pending.Abort())
	}
	return blank, nil
}

// grow durably extends a blank segment, and reserves its space on the disk.
func (l *Log) grow(blank *blankSegment, size int64) error {
	// File systems and sandboxes refuse fallocate with various errors. If the disk is full or broken, the writes fail too.
	if err := blank.Allocate(size); err != nil {
		if err := l.writeZeros(blank, blank.size, size); err != nil {
			return err
		}
		blank.filled = true
	}
	blank.size = size
	return blank.Sync()
}

// writeZeros writes zeros between two offsets. Close interrupts it.
func (l *Log) writeZeros(file disk.File, from, to int64) error {
	zeros := make([]byte, zeroChunk)
	for from < to {
		if l.closed.Load() {
			return ErrClosed
		}
		end := min(from-from%zeroChunk+zeroChunk, to)
		if _, err := file.WriteAt(zeros[:end-from], from); err != nil {
			return err
		}
		from = end
	}
	return nil
}

// zeroAhead writes zeros behind the place of the next frame, if frames are small and have used up the last zeros. The sync of
// that frame then flushes the metadata of all these blocks, and the following syncs flush none.
func (l *Log) zeroAhead(frameSize int64) error {
	l.meanFrame += (frameSize - l.meanFrame) / recentFrames
	end := l.end + frameSize
	if end <= l.zeroedTo || l.meanFrame >= largeFrame {
		return nil
	}
	l.zeroedTo = min(end-end%zeroChunk+zeroAheadBytes, l.header.Size)
	return l.writeZeros(l.file, end, l.zeroedTo)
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
	file, filled, err := l.createSegment(name, h)
	if err != nil {
		return fmt.Errorf("wal: begin segment %s: %w", name, err)
	}
	old := l.file
	l.file, l.zeroedTo = file, 0
	if filled {
		l.zeroedTo = h.Size
	}
	l.use(name, h)
	if old == nil { // in Create
		return nil
	}
	return old.Close()
}

// createSegment gives a segment its space, then its header, and then its name, each durably. It raises h.Size to the
// size of the file, and reports whether the file is filled with written zeros.
func (l *Log) createSegment(name string, h *header) (file disk.File, filled bool, err error) {
	pending := l.takeNext()
	if pending == nil {
		if pending, err = l.prepare(h.Sequence); err != nil {
			return nil, false, err
		}
	}
	defer pending.Abort()
	h.Size = max(h.Size, pending.size)
	if h.Size > pending.size {
		if err := l.grow(pending, h.Size); err != nil {
			return nil, false, err
		}
	}
	if _, err := pending.WriteAt(h.encode(), 0); err != nil {
		return nil, false, err
	}
	if err := pending.Commit(name); err != nil {
		return nil, false, err
	}
	file, err = l.fs.Open(name)
	return file, pending.filled, err
}

// use makes an empty segment the active one.
func (l *Log) use(name string, h *header) {
	l.name, l.handle, l.header, l.framing = name, unique.Make(name), h, h.framing()
	l.segments = append(l.segments, Segment{Name: name, last: h.Before.Index})
}
