package etcdlog_test

import (
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"
	"hash/crc32"
	"math"
	"os"
	"strings"
	"testing"
	"testing/fstest"

	"github.com/coordd/coordd/coordd/internal/storage/etcdlog"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/raft/v3/raftpb"
	"google.golang.org/protobuf/encoding/protowire"
	"google.golang.org/protobuf/proto"
)

// etcdSegment returns a log that etcd 3.7.3 wrote for a new member with five puts, without the
// zeros at its end.
func etcdSegment(t testing.TB) []byte {
	t.Helper()
	data, err := os.ReadFile("testdata/etcd-3.7.3.wal")
	if err != nil {
		t.Fatal(err)
	}
	return data
}

func TestReadsWhatEtcdWrites(t *testing.T) {
	data := append(etcdSegment(t), make([]byte, 1000)...)
	dir := fstest.MapFS{name(0, 0): {Data: data}, "0.tmp": {Data: make([]byte, 100)}}
	if is, err := etcdlog.Is(dir); !is || err != nil {
		t.Errorf("Is does not recognize a log of etcd: %v", err)
	}
	log, err := etcdlog.Read(dir, 5)
	if err != nil {
		t.Fatal(err)
	}
	if log.MemberID != 0x4e95e8bf5c055843 || log.ClusterID == 0 || log.Last != (etcdlog.Position{Term: 2, Index: 10}) || len(log.Entries) != 5 {
		t.Errorf("member %x of cluster %x, %d entries up to %v", log.MemberID, log.ClusterID, len(log.Entries), log.Last)
	}
	for i, e := range log.Entries {
		var r pb.InternalRaftRequest
		if err := proto.Unmarshal(e.GetData(), &r); err != nil || string(r.GetPut().GetKey()) != fmt.Sprintf("k%d", i+1) {
			t.Errorf("entry %d has %v, %v", e.GetIndex(), &r, err)
		}
	}
}

func name(sequence, first uint64) string { return fmt.Sprintf("%016x-%016x.wal", sequence, first) }

// writer writes logs as etcd does.
type writer struct {
	bytes.Buffer
	crc uint32
}

func (w *writer) record(kind uint64, data []byte) *writer {
	w.crc = crc32.Update(w.crc, crc32.MakeTable(crc32.Castagnoli), data)
	b := protowire.AppendVarint(protowire.AppendTag(nil, 1, protowire.VarintType), kind)
	b = protowire.AppendVarint(protowire.AppendTag(b, 2, protowire.VarintType), uint64(w.crc))
	if data != nil {
		b = protowire.AppendBytes(protowire.AppendTag(b, 3, protowire.BytesType), data)
	}
	size := uint64(len(b))
	if padding := -size & 7; padding > 0 {
		size |= (0x80 | padding) << 56
		b = append(b, make([]byte, padding)...)
	}
	w.Write(binary.LittleEndian.AppendUint64(nil, size))
	w.Write(b)
	return w
}

func (w *writer) message(kind uint64, m proto.Message) *writer {
	data, err := proto.Marshal(m)
	if err != nil {
		panic(err)
	}
	return w.record(kind, data)
}

// segment begins a file that continues the one before.
func (w *writer) segment() *writer {
	return (&writer{crc: w.crc}).record(4, nil).message(1, &pb.Metadata{NodeID: new(uint64(7)), ClusterID: new(uint64(8))})
}

func (w *writer) entries(term uint64, indexes ...uint64) *writer {
	for _, i := range indexes {
		w.message(2, &raftpb.Entry{Term: &term, Index: &i})
	}
	return w
}

func (w *writer) snapshot(term, index uint64) *writer {
	b := protowire.AppendVarint(protowire.AppendTag(nil, 1, protowire.VarintType), index)
	return w.record(5, protowire.AppendVarint(protowire.AppendTag(b, 2, protowire.VarintType), term))
}

func begin() *writer { return new(writer).segment() }

func TestRead(t *testing.T) {
	first := begin().snapshot(0, 0).entries(1, 1, 2, 3)
	second := first.segment().entries(1, 4, 5)
	for what, c := range map[string]struct {
		files  []*writer
		behind uint64
		want   string // term.index of each entry, or a part of the error
	}{
		"two files":                                      {[]*writer{first, second}, 2, "1.3 1.4 1.5 last 1.5"},
		"no later entries":                               {[]*writer{first, second}, 5, "last 1.5"},
		"only the last position":                         {[]*writer{first, second}, math.MaxUint64, "last 1.5"},
		"older files were removed":                       {[]*writer{second}, 3, "1.4 1.5 last 1.5"},
		"a needed file was removed":                      {[]*writer{second}, 1, "entry 2 is missing"},
		"a later leader replaced entries":                {[]*writer{begin().entries(1, 1, 2, 3, 4).entries(3, 3)}, 1, "1.2 3.3 last 3.3"},
		"the member's own snapshot":                      {[]*writer{begin().entries(1, 1, 2).snapshot(1, 1).entries(1, 3)}, 0, "1.1 1.2 1.3 last 1.3"},
		"a snapshot from the leader":                     {[]*writer{begin().entries(1, 1).snapshot(2, 9).entries(2, 10)}, 9, "2.10 last 2.10"},
		"a snapshot that is not installed":               {[]*writer{begin().entries(1, 1).snapshot(2, 9)}, 1, "lacks entries between 1 and 9"},
		"entries after a snapshot that is not installed": {[]*writer{begin().entries(1, 1).snapshot(2, 9).entries(2, 10)}, 1, "entry 2 is missing"},
		"a file from another log":                        {[]*writer{first, begin().entries(1, 4)}, 0, "does not continue"},
		"an unknown record":                              {[]*writer{begin().record(9, nil)}, 0, "unknown type 9"},
		"no file":                                        {nil, 0, "there is none"},
		"an empty file":                                  {[]*writer{{}}, 0, "names no member"},
	} {
		dir := fstest.MapFS{}
		for i, w := range c.files {
			dir[name(uint64(i), 0)] = &fstest.MapFile{Data: w.Bytes()}
		}
		log, err := etcdlog.Read(dir, c.behind)
		got := ""
		if err == nil {
			for _, e := range log.Entries {
				got += fmt.Sprintf("%d.%d ", e.GetTerm(), e.GetIndex())
			}
			got += fmt.Sprintf("last %d.%d", log.Last.Term, log.Last.Index)
		}
		if err != nil && (!errors.Is(err, etcdlog.ErrNotWhole) || !strings.Contains(err.Error(), c.want)) || err == nil && got != c.want {
			t.Errorf("%s: %q, %v, want %q", what, got, err, c.want)
		}
	}
	dir := fstest.MapFS{name(0, 0): {Data: first.Bytes()}, name(2, 0): {Data: second.Bytes()}}
	if _, err := etcdlog.Read(dir, 0); !errors.Is(err, etcdlog.ErrNotWhole) {
		t.Errorf("Read without the middle file: %v, want ErrNotWhole", err)
	}
}

// TestEveryByteOfALogCounts: a truncated or changed log is refused, or ends with a whole
// record.
func TestEveryByteOfALogCounts(t *testing.T) {
	data := etcdSegment(t)
	for i := range data {
		changed := bytes.Clone(data)
		changed[i] ^= 1
		for _, damaged := range [][]byte{changed, data[:i]} {
			log, err := etcdlog.Read(fstest.MapFS{name(0, 0): {Data: damaged}}, 0)
			if err == nil && len(damaged) == len(data) && log.Last.Index == 10 {
				continue // a byte of padding
			}
			if err != nil && !errors.Is(err, etcdlog.ErrNotWhole) {
				t.Fatalf("byte %d changed or missing: %v, want ErrNotWhole", i, err)
			}
			if err == nil && len(damaged) == len(data) {
				t.Errorf("byte %d changed, but Read accepts the log up to entry %d", i, log.Last.Index)
			}
		}
	}
}

func FuzzRead(f *testing.F) {
	f.Add(etcdSegment(f), uint64(0))
	f.Add(begin().entries(1, 1).snapshot(2, 9).entries(2, 10).Bytes(), uint64(9))
	f.Fuzz(func(t *testing.T, data []byte, behind uint64) {
		dir := fstest.MapFS{name(0, 0): {Data: data}}
		if _, err := etcdlog.Is(dir); err != nil {
			t.Error(err)
		}
		log, err := etcdlog.Read(dir, behind)
		if err != nil && !errors.Is(err, etcdlog.ErrNotWhole) {
			t.Error(err)
		}
		if err == nil && log.Last.Index > behind && log.Entries[len(log.Entries)-1].GetIndex() != log.Last.Index {
			t.Errorf("the last entry is not %v", log.Last)
		}
	})
}
