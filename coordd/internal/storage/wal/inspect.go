package wal

import (
	"errors"
	"fmt"
	"io"
	"io/fs"

	"go.etcd.io/raft/v3/raftpb"
)

// Record is one record of a log, with its position. Exactly one of Entry, HardState and
// Snapshot is set.
type Record struct {
	Segment string // its file's name
	Offset  int64  // of its frame in the file, in bytes
	Frame   uint64 // number of the frame

	Entry     *raftpb.Entry
	HardState *raftpb.HardState
	Snapshot  *Position // the log restarts after it
}

// Inspection is what Inspect has found. After an error it covers the part before the
// damage.
type Inspection struct {
	Recovered
	Segments []Segment
	Last     Position // of the last entry
}

// Inspect reads the log in dir and changes nothing, not even a torn write. It visits the
// records in the order in which they were written, including those that later records
// replaced. It returns [ErrCorrupt] for damage, after it has visited the records before.
// The Inspection is never nil. No process may write to the log meanwhile. The files of dir
// must implement [io.ReaderAt].
func Inspect(dir fs.FS, visit func(Record)) (*Inspection, error) {
	entries, err := fs.ReadDir(dir, ".")
	if err != nil {
		return &Inspection{}, fmt.Errorf("wal: list segments: %w", err)
	}
	var all []string
	for _, e := range entries {
		all = append(all, e.Name())
	}
	r := &reader{log: &Log{}, visit: visit}
	names, err := listSegments(all, "")
	if err == nil {
		err = r.replay(names, func(name string, read func(*io.SectionReader) error) error { return readSegment(dir, name, read) })
	}
	return &Inspection{r.recovered(), r.log.segments, r.last}, err
}

// readSegment calls read with the content of a file.
func readSegment(dir fs.FS, name string, read func(*io.SectionReader) error) error {
	file, err := dir.Open(name)
	if err != nil {
		return err
	}
	defer file.Close()
	info, err := file.Stat()
	if err != nil {
		return err
	}
	content, ok := file.(io.ReaderAt)
	if !ok {
		return errors.ErrUnsupported
	}
	return read(io.NewSectionReader(content, 0, info.Size()))
}
