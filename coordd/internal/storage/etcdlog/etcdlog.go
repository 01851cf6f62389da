// Package etcdlog reads the write-ahead log of an etcd member. It changes nothing.
//
// The log is a sequence of files. As for coordd, their names have a sequence number and the
// index of the first entry. Each file is a sequence of frames, up to the end of the file or
// a frame of length 0. All numbers are little-endian.
//
//	frame:
//	  0  length of the record   7 bytes
//	  7  0x80 | bytes of padding, or 0 without
//	  8  record                 a protobuf message: 1 type, 2 CRC, 3 data
//	     padding                to a multiple of 8 bytes
//
// The CRC is the CRC32C of the data of all records so far. Each file begins with a record
// that has the CRC from the end of the file before.
package etcdlog

import (
	"encoding/binary"
	"errors"
	"fmt"
	"hash/crc32"
	"io"
	"io/fs"
	"path"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/raft/v3/raftpb"
	"google.golang.org/protobuf/proto"

	"github.com/coordd/coordd/proto/coordpb"
)

// ErrNotWhole says that a log cannot be used: it ends in an interrupted write, is damaged,
// or lacks a part.
var ErrNotWhole = errors.New("the log of etcd is not whole")

// Position is the index and term of an entry. Its zero value is before the first entry.
type Position struct{ Term, Index uint64 }

// Log is the content of a log.
type Log struct {
	ClusterID, MemberID uint64

	// Last is the last entry, or the last snapshot if no entry follows it.
	Last Position
	// Entries are the entries after the index behind of Read, up to Last, without those
	// that a later leader has replaced.
	Entries []*raftpb.Entry
}

// Record types.
const (
	typeMetadata = 1
	typeEntry    = 2
	typeState    = 3
	typeCRC      = 4
	typeSnapshot = 5
)

var castagnoli = crc32.MakeTable(crc32.Castagnoli)

// Is reports whether dir has a log of etcd, by the first bytes of its first file. It is
// false if there is no file.
func Is(dir fs.FS) (bool, error) {
	names, err := segments(dir)
	if err != nil || len(names) == 0 {
		return false, err
	}
	file, err := dir.Open(names[0])
	if err != nil {
		return false, err
	}
	defer file.Close() // it was only read
	// The first record has only type and CRC, each with a tag and a value.
	start, err := io.ReadAll(io.LimitReader(file, frameHeader+3))
	if len(start) < frameHeader+3 {
		return false, err
	}
	size, _ := frameSize(start)
	return size < 16 && string(start[frameHeader:]) == "\x08\x04\x10", nil
}

// segments returns the names of the log's files, oldest first; none if dir does not exist.
func segments(dir fs.FS) ([]string, error) {
	entries, err := fs.ReadDir(dir, ".")
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return nil, err
	}
	var names []string
	for _, e := range entries {
		if path.Ext(e.Name()) == ".wal" {
			names = append(names, e.Name())
		}
	}
	return names, nil
}

// Read reads the log in dir and keeps the entries after the index behind. It fails with
// [ErrNotWhole] if the log cannot be used.
func Read(dir fs.FS, behind uint64) (*Log, error) {
	names, err := segments(dir)
	if err != nil {
		return nil, fmt.Errorf("etcdlog: %w", err)
	}
	if len(names) == 0 {
		return nil, fmt.Errorf("%w: there is none", ErrNotWhole)
	}
	r := reader{behind: behind}
	for i, name := range names {
		previous := r.sequence
		if _, err := fmt.Sscanf(name, "%016x-", &r.sequence); err != nil {
			return nil, fmt.Errorf("%w: %s has no name of etcd's", ErrNotWhole, name)
		}
		if i > 0 && r.sequence != previous+1 {
			return nil, fmt.Errorf("%w: the file before %s is missing", ErrNotWhole, name)
		}
		if err := r.segment(dir, name); err != nil {
			return nil, err
		}
	}
	switch last := r.Last.Index; {
	case r.MemberID == 0:
		return nil, fmt.Errorf("%w: it names no member and no cluster", ErrNotWhole)
	case r.commit > last:
		return nil, fmt.Errorf("%w: it ends at entry %d, but says that entry %d is committed", ErrNotWhole, last, r.commit)
	case last > behind && last-behind != uint64(len(r.Entries)):
		return nil, fmt.Errorf("%w: it lacks entries between %d and %d", ErrNotWhole, behind, last)
	}
	return &r.Log, nil
}

type reader struct {
	Log
	behind   uint64 // index before the first of Entries
	sequence uint64
	crc      uint32
	commit   uint64 // may be lower than the last acknowledged entry
}

const frameHeader = 8

// frameSize returns the bytes of a frame's record and of its padding.
func frameSize(header []byte) (record, padding int64) {
	n := binary.LittleEndian.Uint64(header)
	// The highest byte is a flag for padding, and its length.
	const sizeBits, padded, paddingMask = 56, 0x80, 0x07
	if flags := n >> sizeBits; flags&padded != 0 {
		padding = int64(flags & paddingMask)
	}
	return int64(n & (1<<sizeBits - 1)), padding
}

func (r *reader) segment(dir fs.FS, name string) error {
	data, err := fs.ReadFile(dir, name)
	if err != nil {
		return fmt.Errorf("etcdlog: %w", err)
	}
	for rest := data; len(rest) > 0; {
		offset := len(data) - len(rest)
		if rest, err = r.frame(rest); err != nil {
			return fmt.Errorf("%w: %s: offset %d: %v", ErrNotWhole, name, offset, err)
		}
	}
	return nil
}

// frame reads the first frame of data, and returns the frames after it.
func (r *reader) frame(data []byte) (rest []byte, err error) {
	if len(data) < frameHeader {
		return nil, errors.New("half a record")
	}
	size, padding := frameSize(data)
	switch data = data[frameHeader:]; {
	case size+padding == 0:
		return nil, nil
	case (size+padding)%8 != 0:
		return nil, errors.New("no record")
	case size+padding > int64(len(data)):
		return nil, errors.New("a record that continues behind the file's end")
	}
	return data[size+padding:], r.record(data[:size])
}

// record reads one record into the log.
func (r *reader) record(b []byte) error {
	kind, crc, data, err := parse(b)
	if err != nil {
		return err
	}
	if kind == typeCRC {
		if r.crc != 0 && r.crc != uint32(crc) {
			return errors.New("the checksum does not continue from the file before")
		}
		r.crc = uint32(crc)
		return nil
	}
	if r.crc = crc32.Update(r.crc, castagnoli, data); r.crc != uint32(crc) {
		return errors.New("the checksum is wrong")
	}
	switch kind {
	case typeMetadata:
		var m pb.Metadata
		err = proto.Unmarshal(data, &m)
		r.ClusterID, r.MemberID = m.GetClusterID(), m.GetNodeID()
	case typeEntry:
		e := new(raftpb.Entry)
		if err = proto.Unmarshal(data, e); err == nil {
			err = r.add(e)
		}
	case typeSnapshot:
		index, term, _, err := parse(data)
		if err != nil {
			return err
		}
		if index > r.Last.Index { // the leader has sent a snapshot: the log restarts after it
			r.Last, r.Entries = Position{Term: term, Index: index}, nil
		}
	case typeState:
		var state raftpb.HardState
		err = proto.Unmarshal(data, &state)
		r.commit = max(r.commit, state.GetCommit())
	default:
		err = fmt.Errorf("a record of the unknown type %d", kind)
	}
	return err
}

// add appends an entry. It replaces all entries from its index on.
func (r *reader) add(e *raftpb.Entry) error {
	r.Last = Position{Term: e.GetTerm(), Index: e.GetIndex()}
	if e.GetIndex() <= r.behind {
		r.Entries = nil
		return nil
	}
	keep := e.GetIndex() - r.behind - 1
	if keep > uint64(len(r.Entries)) {
		return fmt.Errorf("entry %d is missing before entry %d", r.behind+uint64(len(r.Entries))+1, e.GetIndex())
	}
	r.Entries = append(r.Entries[:keep], e)
	return nil
}

// parse reads a record, or the position of a snapshot: both have two numbers and a message.
func parse(b []byte) (first, second uint64, third []byte, err error) {
	var fields [4]coordpb.Field
	err = coordpb.EachField(b, func(f coordpb.Field) {
		if int(f.Number) < len(fields) {
			fields[f.Number] = f
		}
	})
	return fields[1].Varint, fields[2].Varint, fields[3].Bytes, err
}
