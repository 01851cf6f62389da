package kvcore

import (
	"bytes"
	"errors"
	"slices"
	"testing"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/raft/v3/raftpb"

	"github.com/coordd/coordd/e2e/must"
	"github.com/coordd/coordd/kvcore/backend"
)

const bump = 1_000_000_000

// file returns a copy of the flushed store.
func (s overwritten) file() backend.Backend {
	flush(s.t, s.Store)
	snapshot := must.Get(s.Snapshot())
	defer snapshot.Close()
	var data bytes.Buffer
	must.Get(snapshot.WriteTo(&data))
	return must.Get(backend.RestoreMemory(&data))
}

func (s overwritten) open(b backend.Backend) overwritten {
	opened := must.Get(Open(b, s.options))
	s.t.Cleanup(func() { opened.Close() })
	return overwritten{opened, s.t}
}

// restored returns the store that a default restore makes of s.
func (s overwritten) restored() overwritten {
	b := s.file()
	must.Succeed(Rebase(b, Origin{Index: 1, Term: 1, ConfState: new(raftpb.ConfState), BumpRevision: bump}))
	return s.open(b)
}

func (s overwritten) compactAt(revision int64) overwritten {
	s.apply(&pb.CompactionRequest{Revision: revision})
	for more := true; more; _, more = s.CompactStep(1000) {
	}
	return s
}

// newBackup returns a store at revision 10. That is a deletion, whose record a compaction may remove.
func newBackup(t *testing.T) overwritten {
	s := newOverwritten(t, Defaults())
	s.write(8, 1, 1)
	s.apply(&pb.DeleteRangeRequest{Key: []byte("k0")})
	return s
}

// wantWatch checks watches of a key and of a range. They end with a compact revision or, if that is 0, return events.
func (s overwritten) wantWatch(start, compactRevision int64, events ...int64) {
	s.t.Helper()
	for _, c := range []*Cursor{s.watch(start), s.Watch(WatchOptions{Key: []byte("k0"), StartRevision: start}, func() {})} {
		reported := c.CompactRevision()
		got, err := revisionsOf(c)
		if reported != compactRevision || errors.Is(err, ErrCompacted) != (compactRevision != 0) {
			s.t.Errorf("a watch from %d has the compact revision %d and the error %v, want %d", start, reported, err, compactRevision)
		}
		if !slices.Equal(got, events) {
			s.t.Errorf("a watch from %d has the events %v, want %v", start, got, events)
		}
		c.Close()
	}
}

func TestWatchesAroundASkip(t *testing.T) {
	const resumed, written = 10 + bump, 11 + bump
	histories := map[string]func(overwritten) overwritten{
		"no compaction":                     func(s overwritten) overwritten { return s },
		"a compaction within the backup":    func(s overwritten) overwritten { return s.compactAt(5) },
		"a compaction at the backup's end":  func(s overwritten) overwritten { return s.compactAt(10) },
		"a compaction at its next revision": func(s overwritten) overwritten { return s.compactAt(11) },
		"one at each of the two":            func(s overwritten) overwritten { return s.compactAt(10).compactAt(11) },
		"a compaction within the skip":      func(s overwritten) overwritten { return s.compactAt(500) },
		"a compaction at its end":           func(s overwritten) overwritten { return s.compactAt(resumed) },
	}
	members := map[string]func(overwritten) overwritten{
		"the member":       func(s overwritten) overwritten { return s },
		"a restart":        func(s overwritten) overwritten { return s.open(s.file()) },
		"a second restore": overwritten.restored,
		"a snapshot": func(s overwritten) overwritten {
			other := newOverwritten(s.t, Defaults())
			must.Succeed(other.Restore(s.file()))
			return other
		},
	}

	for history, compact := range histories {
		for member, become := range members {
			t.Run(history+", "+member, func(t *testing.T) {
				s := newBackup(t).restored()
				s.write(1, 1, 1)
				s = become(compact(s))

				switch compacted := s.CompactRevision(); {
				case compacted <= 10:
					s.wantWatch(10, 0, 10, written)
					s.wantWatch(11, 0, written)
				case compacted == 11:
					s.wantWatch(10, 11)
					s.wantWatch(11, 0, written)
				default:
					s.wantWatch(11, resumed)
				}
				for _, skipped := range []int64{12, 500, resumed - 1} {
					s.wantWatch(skipped, resumed)
				}
				s.wantWatch(resumed, 0, written)
			})
		}
	}
}

func TestEachRestoreHasItsSkip(t *testing.T) {
	s := newOverwritten(t, Defaults()).restored() // of an empty store
	s.write(1, 1, 1)
	s = s.restored().restored() // the second of these has no write in between
	s.write(1, 1, 1)

	const first, last = bump + 1, 3*bump + 2
	s.wantWatch(2, 0, first, last)
	s.wantWatch(3, bump)
	s.wantWatch(first+1, 0, last)
	s.wantWatch(first+2, first+bump)
	s.wantWatch(first+bump+2, first+2*bump)
	for n, want := range []int64{last, first, 1, 0} {
		if got := s.RevisionBefore(int64(n)); got != want {
			t.Errorf("%d writes before the current revision is %d, want %d", n, got, want)
		}
	}

	s = s.open(s.compactAt(first + bump).file())
	s.wantWatch(first+bump+1, 0, last)
	s.wantWatch(first+bump+2, first+2*bump)
}

// A member that has not got the restored data yet takes the revisions of a skip for future ones.
func TestSnapshotEndsACursorThatWaitsInASkip(t *testing.T) {
	restored, empty := newBackup(t).restored(), newOverwritten(t, Defaults())
	restored.write(1, 1, 1)
	next, skipped := empty.watch(11), empty.watch(12)
	must.Succeed(empty.Restore(restored.file()))

	if got, err := revisionsOf(next); err != nil || len(got) != 1 {
		t.Errorf("the cursor at the backup's next revision has %v, %v; want one event", got, err)
	}
	if _, err := revisionsOf(skipped); !errors.Is(err, ErrCompacted) || skipped.CompactRevision() != 10+bump {
		t.Errorf("the cursor in the skip has %v and the compact revision %d", err, skipped.CompactRevision())
	}
}

func TestCompactionSparesACursorThatLagsByASkip(t *testing.T) {
	s := newBackup(t).restored()
	s.write(1, 1, 1)
	c := s.watch(9)
	s.compact()

	if got, err := revisionsOf(c); err != nil || !slices.Equal(got, []int64{9, 10, 11 + bump}) {
		t.Errorf("the cursor has %v, %v; want three events", got, err)
	}
}

func TestSkippedRevisionsWereNeverCurrent(t *testing.T) {
	old := newOverwritten(t, Defaults())
	old.SetTime(1000)
	old.write(3, 1, 1)
	end := must.Get(old.Point())

	s := old.restored()
	s.SetTime(3000)
	s.apply(must.Get(s.NextEpochs(7))[0])
	for millis, want := range map[int64]int64{1000: 4, 2000: 4, 3000: 5 + bump} {
		if got, err := s.RevisionAt(millis); got != want || err != nil {
			t.Errorf("the revision at %d is %d, %v; want %d", millis, got, err, want)
		}
	}

	if parent := must.Get(s.Parent()); parent.GetRevision() != 4 || parent.GetRevisionHash() != end.GetRevisionHash() {
		t.Errorf("the parent is %v, want the end of the backup, %v", parent, end)
	}
}

func TestLacksRevision(t *testing.T) {
	s := newBackup(t).restored()
	s.write(1, 1, 1)
	file := s.compactAt(5).file()
	for revision, want := range map[int64]bool{0: false, 3: false, 10: false, 11: true, 10 + bump: false, 11 + bump: false, 12 + bump: true} {
		if got := LacksRevision(file, revision); got != want {
			t.Errorf("revision %d: %t, want %t", revision, got, want)
		}
	}
}

func TestPartsLeaveOutASkip(t *testing.T) {
	s := newBackup(t).restored()
	s.write(3*partRevisions, 1, 0)
	r := s.file().Reader()
	defer r.Release()

	bounds := partition(r, 16)
	for i := 1; i < len(bounds); i++ {
		records := 0
		for range r.Ascend(backend.Key, bounds[i-1], bounds[i]) {
			records++
		}
		if records > partRevisions {
			t.Errorf("part %d of %d has %d records", i, len(bounds)-1, records)
		}
	}
}
