package wal

import (
	"errors"
	"io/fs"
	"slices"

	"github.com/coordd/coordd/coordd/internal/storage/disk"
)

// MissingSegment returns the path of a segment that another program has deleted, moved or replaced, or "".
func (l *Log) MissingSegment() string {
	l.releasing.Lock()
	defer l.releasing.Unlock()
	l.mu.Lock()
	active := l.name
	isMissing := l.fs.IsMissing(active, l.file)
	older := slices.Clone(l.segments[:len(l.segments)-1])
	l.mu.Unlock()
	if isMissing {
		return active
	}
	for _, segment := range older {
		if l.fs.IsMissing(segment.Name, nil) {
			return segment.Name
		}
	}
	return ""
}

// makeRoom is roll for a log whose files another program may have deleted. An error would end the process, which then may have the
// last copy of the data.
func (l *Log) makeRoom(frameSize int64) error {
	err := l.roll(frameSize)
	if errors.Is(err, fs.ErrNotExist) { // perhaps only the prepared segment is gone
		err = l.roll(frameSize)
	}
	if err != nil && disk.IsDeleted(l.file) { // no Open will read this segment, so it may outgrow its header
		l.header.Size += frameSize + l.options.SegmentSize
		return nil
	}
	return err
}
