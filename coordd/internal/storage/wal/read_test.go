package wal

import (
	"bytes"
	"errors"
	"runtime"
	"testing"

	"github.com/google/go-cmp/cmp"
	"go.etcd.io/raft/v3/raftpb"
	"google.golang.org/protobuf/testing/protocmp"

	"github.com/coordd/coordd/coordd/internal/storage/disk"
)

func save(t *testing.T, l *Log, list []*raftpb.Entry, sync bool) {
	t.Helper()
	if err := l.Save(nil, list, sync); err != nil {
		t.Fatal(err)
	}
}

func TestEntriesOfAnOpenLog(t *testing.T) {
	l := newLog(t, disk.NewMemory(), small)
	want := func(lo, hi uint64, list []*raftpb.Entry) {
		t.Helper()
		got, err := l.Entries(lo, hi)
		if list == nil && !errors.Is(err, ErrNoEntry) || list != nil && !cmp.Equal(got, list, protocmp.Transform()) {
			t.Errorf("Entries(%d, %d) = %v, %v; want %v", lo, hi, got, err, list)
		}
	}
	for i := uint64(1); i < 40; i += 4 { // several segments
		save(t, l, entries(i, i+3, 1), true)
	}
	want(1, 41, entries(1, 40, 1))
	save(t, l, entries(30, 35, 2), false)
	save(t, l, entries(33, 34, 3), true) // replaces entries of the same frame
	want(29, 35, append(append(entries(29, 29, 1), entries(30, 32, 2)...), entries(33, 34, 3)...))
	want(34, 36, nil)
	save(t, l, entries(35, 35, 3), false)
	want(35, 36, nil)
	if err := l.Release(20); err != nil {
		t.Fatal(err)
	}
	want(20, 22, nil)
	want(21, 23, entries(21, 22, 1))
	if err := l.SaveSnapshot(Position{Index: 30, Term: 4}); err != nil {
		t.Fatal(err)
	}
	want(31, 32, nil)
	save(t, l, entries(31, 31, 4), true)
	want(31, 32, entries(31, 31, 4))
}

// A follower must not get an entry that the disk has changed. The log stays usable.
func TestEntriesNoticesDamage(t *testing.T) {
	l := newLog(t, disk.NewMemory(), small)
	save(t, l, entries(1, 1, 1), true)
	record := appendEntry(nil, entry(1, 1))[frameHeader:]
	for i, b := range record {
		for _, value := range []byte{b ^ 1, b} {
			if _, err := l.file.WriteAt([]byte{value}, headerSize+frameHeader+int64(i)); err != nil {
				t.Fatal(err)
			}
			if _, err := l.Entries(1, 2); errors.Is(err, ErrCorrupt) != (value != b) {
				t.Errorf("byte %d is %#x instead of %#x: error %v", i, value, b, err)
			}
		}
	}
	save(t, l, entries(2, 2, 1), true)
}

// largeLog returns the disk of a closed log whose only segment is larger than a window, with 100 entries in one frame each.
func largeLog(t *testing.T) (*disk.Memory, *Log) {
	t.Helper()
	m := disk.NewMemory()
	l := newLog(t, m, Options{SegmentSize: firstSegmentSize})
	for _, e := range entries(1, 100, 1) {
		e.Data = bytes.Repeat([]byte{1}, 15_000)
		save(t, l, []*raftpb.Entry{e}, true)
	}
	if err := l.Close(); err != nil {
		t.Fatal(err)
	}
	return m, l
}

func TestOpenNeedsLittleMemory(t *testing.T) {
	m, l := largeLog(t)
	var before, after runtime.MemStats
	runtime.ReadMemStats(&before)
	_, r, err := l.options.Open(m, dir)
	runtime.ReadMemStats(&after)
	if err != nil || r.Count != 100 {
		t.Fatalf("Open: %v, %v", r, err)
	}
	if used := after.TotalAlloc - before.TotalAlloc; used > firstSegmentSize/2 {
		t.Errorf("Open allocated %d bytes for a segment of %d", used, firstSegmentSize)
	}
}

// A read that fails in the middle of a segment is not the end of the log.
func TestFailedReadIsNoTornWrite(t *testing.T) {
	m, l := largeLog(t)
	failure := errors.New("bad sector")
	for failing := 1; ; failing++ {
		reads := 0
		m.SetFault(func(op disk.Op) error {
			if op.Kind == disk.Read {
				if reads++; reads == failing {
					return failure
				}
			}
			return nil
		})
		_, r, err := l.options.Open(m, dir)
		if reads < failing {
			if err != nil || r.Count != 100 || r.TornBytes != 0 {
				t.Fatalf("after %d failed attempts: %v, %v", failing-1, r, err)
			}
			return
		}
		if !errors.Is(err, failure) {
			t.Fatalf("read %d failed, and Open returned %v", failing, err)
		}
	}
}

// A later frame proves damage, wherever its header lies in the pieces that Open reads.
func TestProofAtTheEdgeOfAWindow(t *testing.T) {
	for size := windowBytes - 4*frameHeader; size <= windowBytes; size += alignment {
		m := disk.NewMemory()
		l := newLog(t, m, Options{SegmentSize: 2 * windowBytes})
		first := entry(1, 1)
		first.Data = make([]byte, size)
		save(t, l, []*raftpb.Entry{first}, true)
		save(t, l, entries(2, 2, 1), true)
		if _, err := l.file.WriteAt(make([]byte, frameHeader), headerSize); err != nil {
			t.Fatal(err)
		}
		if _, _, err := l.options.Open(m, dir); !errors.Is(err, ErrCorrupt) {
			t.Errorf("after a damaged entry of %d bytes, Open returned %v", size, err)
		}
	}
}
