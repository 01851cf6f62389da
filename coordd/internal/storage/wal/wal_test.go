package wal

import (
	"bytes"
	"errors"
	"fmt"
	"io/fs"
	"path"
	"strings"
	"testing"

	"github.com/coordd/coordd/coordd/internal/storage/disk"
	"github.com/google/go-cmp/cmp"
	"github.com/google/go-cmp/cmp/cmpopts"
	"go.etcd.io/raft/v3/raftpb"
	"google.golang.org/protobuf/testing/protocmp"
)

const dir = "/data/wal"

// small makes segments of a few frames, without a goroutine, so that a test's operations come in one order.
var small = Options{SegmentSize: headerSize + 512}

func entry(index, term uint64) *raftpb.Entry {
	data := fmt.Sprintf("entry %d of term %d", index, term)
	return &raftpb.Entry{Index: new(index), Term: new(term), Type: raftpb.EntryNormal.Enum(), Data: []byte(data)}
}

func entries(from, to, term uint64) []*raftpb.Entry {
	var list []*raftpb.Entry
	for i := from; i <= to; i++ {
		list = append(list, entry(i, term))
	}
	return list
}

func hardOf(term, vote, commit uint64) *raftpb.HardState {
	return hardState{term, vote, commit}.message()
}

func newLog(t testing.TB, fsys disk.FS, o Options) *Log {
	t.Helper()
	l, err := o.Create(fsys, dir, []byte("meta"), Position{}, nil)
	if err != nil {
		t.Fatal(err)
	}
	return l
}

// content is Recovered with the entries themselves.
type content struct {
	ID        uint64
	Metadata  []byte
	HardState *raftpb.HardState
	Snapshot  Position
	Entries   []*raftpb.Entry
	TornBytes int64
}

// open opens a log and reads all its entries.
func open(o Options, fsys disk.FS, dir string) (*Log, *content, error) {
	l, r, err := o.Open(fsys, dir)
	if err != nil {
		return nil, nil, err
	}
	list, err := l.Entries(r.Snapshot.Index+1, r.LastIndex()+1)
	if err != nil {
		return nil, nil, errors.Join(err, l.Close())
	}
	return l, &content{r.ID, r.Metadata, r.HardState, r.Snapshot, append([]*raftpb.Entry(nil), list...), r.TornBytes}, nil
}

func reopen(t testing.TB, l *Log) (*Log, *content) {
	t.Helper()
	if err := l.Close(); err != nil {
		t.Fatal(err)
	}
	next, r, err := open(l.options, l.fs, l.dir)
	if err != nil {
		t.Fatal(err)
	}
	return next, r
}

// recovered returns the expected content of an undamaged log.
func recovered(hs *raftpb.HardState, snap Position, list ...[]*raftpb.Entry) *content {
	r := &content{Metadata: []byte("meta"), HardState: hs, Snapshot: snap}
	for _, l := range list {
		r.Entries = append(r.Entries, l...)
	}
	return r
}

// byContent compares all but the random ID.
var byContent = cmp.Options{protocmp.Transform(), cmpopts.IgnoreFields(content{}, "ID")}

func diff(want, got *content) string { return cmp.Diff(want, got, byContent) }

func wantRecovered(t testing.TB, got, want *content) {
	t.Helper()
	if d := diff(want, got); d != "" {
		t.Errorf("recovered (-want +got):\n%s", d)
	}
}

// TestReopenAfterEveryStep goes through the life of a member and reopens the log after each
// step.
func TestReopenAfterEveryStep(t *testing.T) {
	start := Position{Index: 10, Term: 2}
	snap := Position{Index: 40, Term: 5}
	steps := []struct {
		what string
		do   func(l *Log) error
		want *content
	}{
		{"nothing", func(*Log) error { return nil }, recovered(hardOf(2, 1, 10), start)},
		{"entries", func(l *Log) error { return l.Save(nil, entries(11, 13, 2), true) },
			recovered(hardOf(2, 1, 10), start, entries(11, 13, 2))},
		{"a vote", func(l *Log) error { return l.Save(hardOf(3, 2, 10), nil, true) },
			recovered(hardOf(3, 2, 10), start, entries(11, 13, 2))},
		{"an empty hard state", func(l *Log) error { return l.Save(new(raftpb.HardState), entries(14, 14, 3), true) },
			recovered(hardOf(3, 2, 10), start, entries(11, 13, 2), entries(14, 14, 3))},
		{"a commit without sync", func(l *Log) error { return l.Save(hardOf(3, 2, 11), nil, false) },
			recovered(hardOf(3, 2, 11), start, entries(11, 13, 2), entries(14, 14, 3))},
		{"a new leader's entries", func(l *Log) error { return l.Save(hardOf(4, 3, 12), entries(13, 20, 4), true) },
			recovered(hardOf(4, 3, 12), start, entries(11, 12, 2), entries(13, 20, 4))},
		{"everything replaced", func(l *Log) error { return l.Save(nil, entries(11, 11, 5), true) },
			recovered(hardOf(4, 3, 12), start, entries(11, 11, 5))},
		{"a snapshot", func(l *Log) error { return l.SaveSnapshot(snap) },
			recovered(hardOf(4, 3, 40), snap)},
		{"entries after it", func(l *Log) error { return l.Save(hardOf(5, 0, 41), entries(41, 60, 5), true) },
			recovered(hardOf(5, 0, 41), snap, entries(41, 60, 5))},
	}
	ids := map[uint64]bool{}
	for _, o := range []Options{small, {SegmentSize: 1 << 20, Background: true}} {
		t.Run(fmt.Sprint(o.SegmentSize), func(t *testing.T) {
			l, err := o.Create(disk.NewMemory(), dir, []byte("meta"), start, hardOf(2, 1, 7))
			if err != nil {
				t.Fatal(err)
			}
			for _, step := range steps {
				if err := step.do(l); err != nil {
					t.Fatal(err)
				}
				var got *content
				l, got = reopen(t, l)
				if d := diff(step.want, got); d != "" {
					t.Fatalf("%s (-want +got):\n%s", step.what, d)
				}
				ids[got.ID] = true
			}
			if err := l.Close(); err != nil {
				t.Fatal(err)
			}
		})
	}
	if len(ids) != 2 {
		t.Errorf("two logs had the IDs %v; each must keep one of its own", ids)
	}
}

func TestOnOS(t *testing.T) {
	dir := path.Join(t.TempDir(), "wal")
	l, err := (Options{SegmentSize: 64 << 10, Background: true}).Create(disk.OS(), dir, []byte("meta"), Position{}, nil)
	if err != nil {
		t.Fatal(err)
	}
	for i := range uint64(200) {
		e := entry(i+1, 1)
		e.Data = []byte(strings.Repeat("x", 1000))
		if err := l.Save(hardOf(1, 1, i), []*raftpb.Entry{e}, true); err != nil {
			t.Fatal(err)
		}
	}
	if err := l.Release(100); err != nil {
		t.Fatal(err)
	}
	l, got := reopen(t, l)
	if len(got.Entries) < 100 || len(got.Entries) == 200 || got.Entries[len(got.Entries)-1].GetIndex() != 200 {
		t.Errorf("%d entries after %v", len(got.Entries), got.Snapshot)
	}
	if err := l.Close(); err != nil {
		t.Fatal(err)
	}
}

func TestSegmentsGrow(t *testing.T) {
	m := disk.NewVolatile()
	l := newLog(t, m, Options{SegmentSize: 8 << 20, Background: true})
	for i := range uint64(16) {
		e := entry(i+1, 1)
		e.Data = make([]byte, 1<<20)
		if err := l.Save(nil, []*raftpb.Entry{e}, true); err != nil {
			t.Fatal(err)
		}
	}
	l, _ = reopen(t, l)
	var mebibytes []int
	for _, s := range l.segments {
		mebibytes = append(mebibytes, len(readFile(t, m, s.Name))>>20)
	}
	if d := cmp.Diff([]int{2, 4, 8, 8}, mebibytes); d != "" {
		t.Errorf("MiB of the segments (-want +got):\n%s", d)
	}
	if err := l.Close(); err != nil {
		t.Fatal(err)
	}
}

func TestSaveDoesNotAllocate(t *testing.T) {
	l, err := (Options{SegmentSize: 1 << 20}).Create(disk.OS(), path.Join(t.TempDir(), "wal"), nil, Position{}, nil)
	if err != nil {
		t.Fatal(err)
	}
	list, hs := entries(1, 10, 1), hardOf(1, 1, 0)
	allocs := testing.AllocsPerRun(20, func() {
		*hs.Commit = list[0].GetIndex() - 1
		if err := l.Save(hs, list, true); err != nil {
			t.Fatal(err)
		}
		for _, e := range list {
			*e.Index += uint64(len(list))
		}
	})
	if allocs > 0 {
		t.Errorf("%v allocations per Save, want none", allocs)
	}
	if err := l.Close(); err != nil {
		t.Fatal(err)
	}
}

func TestCreateAndExists(t *testing.T) {
	m := disk.NewMemory()
	if ok, err := Exists(m, dir); ok || err != nil {
		t.Errorf("exists: %v, %v before Create", ok, err)
	}
	if _, _, err := open(small, m, dir); !errors.Is(err, fs.ErrNotExist) {
		t.Errorf("open: %v, want ErrNotExist", err)
	}
	if err := newLog(t, m, small).Close(); err != nil {
		t.Fatal(err)
	}
	if ok, err := Exists(m, dir); !ok || err != nil {
		t.Errorf("exists: %v, %v after Create", ok, err)
	}
	if _, err := small.Create(m, dir, nil, Position{}, nil); !errors.Is(err, fs.ErrExist) {
		t.Errorf("create: %v, want ErrExist", err)
	}
	if _, err := small.Create(m, "/other", make([]byte, maxMetadata+1), Position{}, nil); err == nil {
		t.Error("Create accepts too much metadata")
	}
}

func TestSaveWithoutSyncWaitsForTheNext(t *testing.T) {
	m := disk.NewMemory()
	l := newLog(t, m, small)
	if err := l.Save(hardOf(1, 0, 0), nil, true); err != nil { // the first frame comes with zeros
		t.Fatal(err)
	}
	m.SetFault(func(op disk.Op) error {
		if op.Kind == disk.Write || op.Kind == disk.Sync {
			return errors.New("the disk was used")
		}
		return nil
	})
	if err := l.Save(hardOf(1, 1, 0), entries(1, 2, 1), false); err != nil {
		t.Fatal(err)
	}
	if err := l.Save(hardOf(1, 1, 1), nil, false); err != nil {
		t.Fatal(err)
	}
	var writes, syncs int
	m.SetFault(func(op disk.Op) error {
		switch op.Kind {
		case disk.Write:
			writes++
		case disk.Sync:
			syncs++
		}
		return nil
	})
	if err := l.Save(nil, entries(3, 3, 1), true); err != nil {
		t.Fatal(err)
	}
	if writes != 1 || syncs != 1 {
		t.Errorf("%d writes and %d syncs, want one of each", writes, syncs)
	}
	if err := l.Save(hardOf(1, 1, 3), nil, true); err != nil {
		t.Fatal(err)
	}
	if writes != 1 || syncs != 1 {
		t.Error("a save of only a commit index used the disk")
	}
	_, got := reopen(t, l)
	wantRecovered(t, got, recovered(hardOf(1, 1, 3), Position{}, entries(1, 3, 1)))
}

func TestSaveLargerThanASegment(t *testing.T) {
	l := newLog(t, disk.NewMemory(), small)
	big := &raftpb.Entry{Index: new(uint64(2)), Term: new(uint64(1)), Type: raftpb.EntryNormal.Enum(), Data: bytes.Repeat([]byte{7}, 5<<20)}
	if err := l.Save(nil, entries(1, 1, 1), true); err != nil {
		t.Fatal(err)
	}
	if err := l.Save(nil, []*raftpb.Entry{big}, true); err != nil {
		t.Fatal(err)
	}
	if err := l.Save(nil, entries(3, 3, 1), true); err != nil {
		t.Fatal(err)
	}
	_, got := reopen(t, l)
	if len(got.Entries) == 3 && bytes.Equal(got.Entries[1].GetData(), big.GetData()) {
		got.Entries[1].Data, big.Data = nil, nil // too long for a readable difference
	}
	wantRecovered(t, got, recovered(hardOf(0, 0, 0), Position{}, entries(1, 1, 1), []*raftpb.Entry{big}, entries(3, 3, 1)))
}

func TestRelease(t *testing.T) {
	m := disk.NewMemory()
	l := newLog(t, m, small)
	for i := uint64(1); i <= 100; i++ {
		if err := l.Save(hardOf(1, 1, i-1), entries(i, i, 1), true); err != nil {
			t.Fatal(err)
		}
	}
	before, err := m.List(dir)
	if err != nil {
		t.Fatal(err)
	}
	for _, upTo := range []uint64{0, 1, 30, 31, 77, 100, 1000} {
		if err := l.Release(upTo); err != nil {
			t.Fatal(err)
		}
		var got *content
		l, got = reopen(t, l)
		first := got.Snapshot.Index + 1
		if got.Snapshot.Index > min(upTo, 99) {
			t.Errorf("after Release(%d) the log starts at %d", upTo, first)
		}
		snap := Position{Index: first - 1}
		if first > 1 {
			snap.Term = 1
		}
		wantRecovered(t, got, recovered(hardOf(1, 1, 99), snap, entries(first, 100, 1)))
	}
	after, err := m.List(dir)
	if err != nil {
		t.Fatal(err)
	}
	if len(before) < 10 || len(after) != 1 {
		t.Errorf("%d segments before, %d after; want at least 10 and 1", len(before), len(after))
	}
}

// TestReleaseUpToReplacedEntries releases a segment after entries in the next segment have
// replaced its last ones. The header of that next segment says that it begins after the replaced
// entries.
func TestReleaseUpToReplacedEntries(t *testing.T) {
	l := newLog(t, disk.NewMemory(), small)
	if err := l.Save(nil, entries(1, 7, 1), true); err != nil {
		t.Fatal(err)
	}
	if err := l.Save(hardOf(2, 1, 4), entries(5, 9, 2), true); err != nil {
		t.Fatal(err)
	}
	if err := l.Release(7); err != nil {
		t.Fatal(err)
	}
	l, got := reopen(t, l)
	wantRecovered(t, got, recovered(hardOf(2, 1, 4), Position{Index: 5, Term: 2}, entries(6, 9, 2)))
	if err := l.Save(nil, entries(10, 10, 2), true); err != nil {
		t.Fatal(err)
	}
	if err := l.Close(); err != nil {
		t.Fatal(err)
	}
}

func TestSnapshotVoidsOlderSegments(t *testing.T) {
	m := disk.NewMemory()
	l := newLog(t, m, small)
	for i := uint64(1); i <= 50; i++ {
		if err := l.Save(nil, entries(i, i, 1), true); err != nil {
			t.Fatal(err)
		}
	}
	p := Position{Index: 45, Term: 2}
	if err := l.SaveSnapshot(p); err != nil {
		t.Fatal(err)
	}
	l, got := reopen(t, l)
	wantRecovered(t, got, recovered(hardOf(0, 0, 45), p))
	if err := l.Release(45); err != nil {
		t.Fatal(err)
	}
	names, err := m.List(dir)
	if err != nil {
		t.Fatal(err)
	}
	if len(names) != 1 {
		t.Errorf("%d segments are left, want 1", len(names))
	}
	_, got = reopen(t, l)
	wantRecovered(t, got, recovered(hardOf(0, 0, 45), p))
}

func TestMisusePanics(t *testing.T) {
	for what, list := range map[string][]*raftpb.Entry{
		"gap":             entries(5, 5, 1),
		"before the base": entries(0, 0, 1),
		"not contiguous":  {entry(1, 1), entry(3, 1)},
	} {
		t.Run(what, func(t *testing.T) {
			l := newLog(t, disk.NewMemory(), small)
			defer func() {
				if recover() == nil {
					t.Error("Save did not panic")
				}
			}()
			_ = l.Save(nil, list, true)
		})
	}
}

func TestFailureIsFinal(t *testing.T) {
	boom := errors.New("boom")
	for _, kind := range []disk.Kind{disk.Write, disk.Sync} {
		t.Run(string(kind), func(t *testing.T) {
			m := disk.NewMemory()
			l := newLog(t, m, small)
			if err := l.Save(nil, entries(1, 1, 1), true); err != nil {
				t.Fatal(err)
			}
			m.SetFault(disk.FailNth(1, boom, func(op disk.Op) bool { return op.Kind == kind }))
			if err := l.Save(nil, entries(2, 2, 1), true); !errors.Is(err, boom) {
				t.Fatalf("save: %v, want boom", err)
			}
			m.SetFault(func(op disk.Op) error {
				if op.Kind == disk.Write || op.Kind == disk.Sync {
					t.Errorf("the log used the disk after the failure: %v", op)
				}
				return nil
			})
			for what, err := range map[string]error{
				"save":     l.Save(nil, entries(3, 3, 1), true),
				"unsynced": l.Save(hardOf(1, 1, 1), nil, false),
				"snapshot": l.SaveSnapshot(Position{Index: 5, Term: 1}),
				"release":  l.Release(1),
			} {
				if !errors.Is(err, boom) {
					t.Errorf("%s: %v, want boom", what, err)
				}
			}
			if err := l.Close(); err != nil {
				t.Fatal(err)
			}
			if err := l.Save(nil, nil, true); !errors.Is(err, ErrClosed) {
				t.Errorf("save after close: %v", err)
			}
		})
	}
}

// TestFullDiskMayRecoverBeforeTheRoll fails the background preparation once; the roll tries again.
func TestFullDiskMayRecoverBeforeTheRoll(t *testing.T) {
	m := disk.NewMemory()
	l := newLog(t, m, Options{SegmentSize: small.SegmentSize, Background: true})
	m.SetFault(disk.FailNth(1, errors.New("no space"), func(op disk.Op) bool { return op.Kind == disk.Create }))
	for i := uint64(1); i <= 50; i++ {
		if err := l.Save(nil, entries(i, i, 1), true); err != nil {
			t.Fatal(err)
		}
	}
	_, got := reopen(t, l)
	wantRecovered(t, got, recovered(hardOf(0, 0, 0), Position{}, entries(1, 50, 1)))
}

func TestCloseLeavesNoUnfinishedSegment(t *testing.T) {
	m := disk.NewMemory()
	l := newLog(t, m, Options{SegmentSize: 8 << 20, Background: true})
	if err := l.Save(nil, []*raftpb.Entry{{Index: new(uint64(1)), Term: new(uint64(1)), Data: make([]byte, 3*firstSegmentSize/4)}}, true); err != nil {
		t.Fatal(err)
	}
	if err := l.Close(); err != nil {
		t.Fatal(err)
	}
	names, err := m.List(dir)
	if err != nil {
		t.Fatal(err)
	}
	if len(names) != 1 {
		t.Errorf("Close left the files %q, want one segment", names)
	}
}
