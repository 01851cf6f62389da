package backup

import (
	"errors"
	"fmt"
	"math/rand/v2"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/raft/v3/raftpb"

	"github.com/coordd/coordd/coordd/internal/storage/disk"
	"github.com/coordd/coordd/e2e/must"
	"github.com/coordd/coordd/e2e/testenv"
	"github.com/coordd/coordd/kvcore"
)

// copyTo copies the sound files that the other directory lacks, or has with damage.
func copyTo(from, to Dir) {
	if _, err := from.FS.List(from.Path); err != nil {
		return
	}
	for _, f := range filesOf(from) {
		if from.read(f, nil) != nil {
			continue
		}
		data := readFileOf(from, f)
		f.dir = filepath.Join(to.Path, filepath.Base(f.dir))
		must.Succeed(to.FS.MkdirAll(f.dir))
		if to.read(f, nil) != nil {
			writeFileOf(to, f, data)
		}
	}
}

func TestCompactedClusterContinuesItsSeries(t *testing.T) {
	m, d := newMember(t, 1), newDir()
	m.record(d)
	for range 3 {
		m.put("k")
	}
	m.apply(&pb.CompactionRequest{Revision: 5})
	m.dropLog()
	m.restart()
	m.record(d).files(1)
	if all := must.Get(d.scan()); len(all) != 1 || m.checkRanges(d) != 2 {
		t.Errorf("the files are %v, want one series with a gap", filesOf(d))
	}
	if must.Get(d.Prune(m.now.Add(time.Minute), time.Second)); m.checkRanges(d) != 1 {
		t.Errorf("Prune leaves %v, want only what follows the gap", filesOf(d))
	}
	must.Succeed(m.restored(d, PointInTime{}))
	checkSound(t, d)
}

// TestCopiesOfOneHistory replaces the machine of a backup. The series of the new one has a lower number.
func TestCopiesOfOneHistory(t *testing.T) {
	m, first, second := newMember(t, 1), newDir(), newDir()
	earlier := newMember(t, 2)
	earlier.put("other")
	earlier.record(first)
	m.record(first)
	must.Succeed(disk.RemoveIf(first.FS, must.Get(first.scan())[0].dir, func(string) bool { return true }))
	m.now = m.now.Add(time.Hour)
	m.put("later")
	m.record(second)
	copyTo(second, first)
	must.Succeed(m.restored(first, PointInTime{}))

	done, left := must.Get(first.Prune(m.now.Add(time.Hour), time.Minute)), must.Get(first.List())
	if len(left) != 2 || !left[1].LastTime.Equal(m.now) {
		t.Fatalf("Prune leaves %v, want both series, the later one last", left)
	}
	if !slices.Equal(done.Kept, []string{left[0].series.dir}) {
		t.Errorf("Prune calls %v old, want the earlier series", done.Kept)
	}
	must.Succeed(m.restored(first, PointInTime{}))
}

// TestDiskImage takes a cluster back to a disk image, with or without its backup. A copy gets the files of both histories.
func TestDiskImage(t *testing.T) {
	for name, tc := range map[string]struct {
		withBackup bool
		writes     int // after the image; the abandoned history has 5
		want       string
	}{
		"one series, the abandoned history is longer":  {true, 2, "has two histories"},
		"one series, the abandoned history is shorter": {true, 9, "has two histories"},
		"two series, the abandoned history is longer":  {false, 2, "Give the directory of one"},
		"two series, the abandoned history is shorter": {false, 9, "Give the directory of one"},
	} {
		t.Run(name, func(t *testing.T) {
			old, image, copies, second := newMember(t, 1), newMember(t, 1), newDir(), newDir()
			r, common := old.record(copies), old.now
			if tc.withBackup {
				copyTo(copies, second)
			} else {
				other := newMember(t, 2)
				other.put("other")
				other.record(second) // the next series gets another number
			}
			for range 5 {
				old.put("abandoned")
				must.Succeed(r.end())
			}
			image.now = old.now.Add(time.Minute)
			r = image.record(second)
			must.Succeed(errors.Join(r.end(), r.noteIdle()))
			for range tc.writes {
				image.put("meant")
			}
			must.Succeed(r.end())
			if !tc.withBackup {
				must.Succeed(disk.RemoveIf(second.FS, must.Get(second.scan())[0].dir, func(string) bool { return true }))
			}
			copyTo(second, copies)

			wantRefusal(t, image.restored(copies, PointInTime{}), tc.want)
			wantRefusal(t, image.restored(copies, PointInTime{Revision: 3}), tc.want)
			if !tc.withBackup {
				return
			}
			must.Succeed(old.restored(copies, PointInTime{Time: common}))
			wantRefusal(t, old.restored(copies, PointInTime{Time: old.now}), tc.want)
			if _, problems, err := copies.Verify(openMemory); err != nil || !errors.Is(errors.Join(problems...), errForked) {
				t.Errorf("Verify finds %v, %v", problems, err)
			}
			forked := must.Get(copies.scan())[0].dir
			before := must.Get(copies.FS.List(forked))
			if _, err := copies.Prune(image.now.Add(1000*time.Hour), time.Second); !errors.Is(err, errForked) {
				t.Errorf("Prune returns %v", err)
			}
			if after := must.Get(copies.FS.List(forked)); !slices.Equal(before, after) {
				t.Errorf("of %v, Prune leaves %v", before, after)
			}
			if r = image.record(copies); r.series == forked {
				t.Error("a recorder continues the series")
			}
			must.Succeed(image.restored(Dir{FS: copies.FS, Path: r.series}, PointInTime{}))
		})
	}
}

// TestShorterSeriesEndsLater has two series with one history ID, and no logs that overlap. The disk image has saved only a base.
func TestShorterSeriesEndsLater(t *testing.T) {
	old, image, other, copies, second := newMember(t, 1), newMember(t, 1), newMember(t, 2), newDir(), newDir()
	old.record(copies).files(2)
	other.put("other")
	other.record(second) // the next series gets another number
	image.now = old.now.Add(time.Minute)
	image.put("meant")
	image.record(second)
	must.Succeed(disk.RemoveIf(second.FS, must.Get(second.scan())[0].dir, func(string) bool { return true }))
	copyTo(second, copies)
	wantRefusal(t, image.restored(copies, PointInTime{}), "Give the directory of one")
}

// TestBaseOfAnotherHistory copies the first base of a disk image into the series of the original, whose logs may have its entry.
func TestBaseOfAnotherHistory(t *testing.T) {
	for _, writes := range []int{2, 3, 4, 20} {
		old, image, copies, second := newMember(t, 1), newMember(t, 1), newDir(), newDir()
		r := old.record(copies)
		for range 3 {
			old.put("original")
			old.put("original")
			must.Succeed(r.end())
		}
		image.now = old.now.Add(time.Minute)
		for range writes {
			image.put("image")
		}
		image.record(second)
		base := filesOf(copies)[0]
		copyTo(second, copies)
		_, err := copies.Prune(image.now.Add(time.Hour), time.Second)
		if overlaps := writes < 6; errors.Is(err, errForked) != overlaps {
			t.Errorf("after %d writes, Prune returns %v", writes, err)
		}
		if err := copies.read(base, nil); err != nil {
			t.Errorf("after %d writes, the base of the original is lost: %v", writes, err)
		}
	}
}

// restoredFrom returns a new cluster with the state of a backup, as it is after its first write.
func restoredFrom(t *testing.T, d Dir, at PointInTime, now time.Time) *member {
	m := newMember(t, 9)
	store, _, err := d.Restore(at, openMemory)
	must.Succeed(err)
	applied, _ := store.Applied()
	m.store, m.now, m.log = store, now, make([]*raftpb.Entry, applied+1)
	m.dropLog()
	m.apply(&pb.PutRequest{Key: []byte(kvcore.EpochKey), Value: []byte(now.String())})
	return m
}

func TestChildOfTheEndIsTheNewest(t *testing.T) {
	for name, tc := range map[string]struct {
		from          PointInTime
		goesOn, taken bool
	}{
		"restored from the end":            {PointInTime{}, false, true},
		"restored from an earlier moment":  {PointInTime{Revision: 2}, false, false},
		"a clone of a cluster that serves": {PointInTime{}, true, false},
	} {
		parent, d, other := newMember(t, 1), newDir(), newDir()
		r := parent.record(d)
		parent.put("k")
		must.Succeed(r.end())
		child := restoredFrom(t, d, tc.from, parent.now.Add(time.Hour))
		child.record(other)
		if tc.goesOn {
			parent.now = child.now.Add(time.Hour)
			must.Succeed(errors.Join(r.end(), r.Close()))
		}
		copyTo(other, d)
		if err := child.restored(d, PointInTime{}); (err == nil) != tc.taken {
			t.Errorf("%s: %v", name, err)
		}
	}
}

// TestOtherClusterIsNotTakenForAGap has two clusters side by side. Only one has the moment.
func TestOtherClusterIsNotTakenForAGap(t *testing.T) {
	meant, other, d, second := newMember(t, 1), newMember(t, 2), newDir(), newDir()
	for m, files := range map[recording]int{meant.record(d): 1, other.record(second): 20} {
		for range files {
			m.member.put("k")
			must.Succeed(m.end())
		}
	}
	copyTo(second, d)
	wantRefusal(t, other.restored(d, PointInTime{Time: other.now}), "may be meant")
}

// TestClockWasBehind has a base and logs from a time at which the clock of the cluster was a month behind.
func TestClockWasBehind(t *testing.T) {
	m, d := newMember(t, 1), newDir()
	r := m.record(d)
	m.put("yesterday")
	must.Succeed(r.end())
	yesterday, today := m.now, m.now.Add(24*time.Hour)
	for _, now := range []time.Time{today, today.AddDate(0, -1, 0), today.AddDate(0, -1, 1), today.Add(time.Hour)} {
		m.now = now
		m.put("k")
		must.Succeed(r.end())
		r.base()
	}
	must.Get(d.Prune(m.now, 7*24*time.Hour))
	must.Succeed(m.restored(d, PointInTime{Time: yesterday}))
}

func TestRevisionLastsUntilTheNextOne(t *testing.T) {
	m, d := newMember(t, 1), newDir()
	r := m.record(d)
	grant := func(id int64) { m.apply(&pb.LeaseGrantRequest{ID: id, TTL: 9}) }
	m.put("revision 3")
	grant(1)
	must.Succeed(r.end())
	grant(2)
	m.put("revision 4")
	grant(3)
	must.Succeed(r.end())
	for revision, want := range map[int64]int{2: 0, 3: 2, 4: 3} {
		store, done, err := d.Restore(PointInTime{Revision: revision}, openMemory)
		must.Succeed(err)
		if got := len(store.Leases().List()); got != want || store.Revision() != revision || done.Open != (revision == 4) {
			t.Errorf("revision %d is restored as %d with %d leases, want %d; open: %t", revision, store.Revision(), got, want, done.Open)
		}
	}
}

// history is a cluster from its start or restore on, with the states that its backups have saved.
type history struct {
	*member
	saved []time.Time
}

// fleet has clusters that come and go, two machines that back them up, and a place to which both directories are copied.
type fleet struct {
	t      *testing.T
	random *rand.Rand
	now    time.Time
	all    []*history
	hosts  [2]struct {
		Dir
		of *history
	}
	copies Dir
}

const (
	fleetKeep      = 30 * time.Hour
	retentionSeeds = 10
)

func (f *fleet) newDir() Dir { return Dir{disk.NewMemory(), "backup", f.random.Uint64} }

// newHistory returns a cluster with the ID of all others, which is what equal flags give.
func (f *fleet) newHistory() *history {
	h := &history{member: newMember(f.t, uint64(len(f.all)))}
	h.put(fmt.Sprint("history ", len(f.all)))
	f.all = append(f.all, h)
	return h
}

func (f *fleet) step() {
	host := &f.hosts[f.random.IntN(2)]
	h := host.of
	h.now = f.now
	switch f.random.IntN(14) {
	case 0:
		host.of = f.newHistory() // it returns empty
	case 1:
		host.of = f.newHistory() // it is restored
		host.of.put(kvcore.EpochKey)
	case 2:
		copyTo(host.Dir, f.copies)
		host.Dir = f.newDir() // the machine is replaced
	case 3:
		h.put("compacted")
		h.put("k")
		h.apply(&pb.CompactionRequest{Revision: h.store.Revision()})
		h.dropLog()
		h.restart()
	case 4:
		h.now = h.now.Add(time.Duration(f.random.IntN(60)) * time.Hour)
	case 5:
		copyTo(host.Dir, f.copies)
		_, _ = f.copies.Prune(f.now, fleetKeep) // it may be empty
	case 6:
		if _, err := host.FS.List(host.Path); err == nil {
			cutPower(host.Dir, f.random.IntN(30), func() { _, _ = host.Prune(f.now, fleetKeep) })
		}
	case 7:
		f.record(host.Dir, h)
		f.harm(host.Dir, h)
	case 8:
		memory := host.FS.(*disk.Memory)
		memory.SetFault(disk.FailNth(1+f.random.IntN(6), syscall.ENOSPC, func(op disk.Op) bool { return op.Kind == disk.Write }))
		if r, err := h.start(host.Record(quiet)); err == nil {
			h.put("while the disk is full")
			_ = r.end() // nothing is promised
		}
		memory.SetFault(nil)
	default:
		f.record(host.Dir, h)
	}
	f.now = h.now.Add(time.Second)
}

// record saves a write, and ends without Close, as in a crash.
func (f *fleet) record(d Dir, h *history) {
	h.put("before")
	r := h.record(d)
	h.put("while it runs")
	must.Succeed(r.end())
	if f.random.IntN(3) == 0 {
		r.base()
	}
	h.saved = append(h.saved, h.now)
}

// harm removes or damages a file that is copied already. Then it checks the series as Run does, and the directory alone must have
// the newest state again.
func (f *fleet) harm(d Dir, h *history) {
	r := h.record(d)
	copyTo(d, f.copies)
	s := seriesOf(r.series, must.Get(d.FS.List(r.series)))
	files := slices.Concat(s.bases, s.steps)
	if victim := files[f.random.IntN(len(files))]; f.random.IntN(2) == 0 {
		must.Succeed(d.FS.Remove(victim.path()))
	} else {
		writeFileOf(d, victim, []byte("damaged"))
	}
	if r.repairs = d.checkSeries(r.series, r.at.GetIndex(), true) != nil; r.repairs {
		r.base()
	}
	must.Succeed(h.restored(Dir{FS: d.FS, Path: r.series}, PointInTime{}))
}

// check restores the last saved state of each history, and all that are within the time to keep.
func (f *fleet) check() {
	everything := f.newDir()
	for _, d := range []Dir{f.hosts[0].Dir, f.copies, f.hosts[1].Dir} {
		copyTo(d, everything)
	}
	for _, h := range f.all {
		for i, at := range h.saved {
			if i < len(h.saved)-1 && at.Before(f.now.Add(-fleetKeep)) {
				continue
			}
			gives := func(d Dir) bool {
				store, _, err := d.Restore(PointInTime{Time: at}, openMemory)
				return err == nil && stateOf(store) == h.states[at.UnixMilli()]
			}
			found := gives(everything)
			_, _, err := everything.Restore(PointInTime{Time: at}, openMemory)
			if errors.Is(err, ErrNoPointInTime) && strings.Contains(err.Error(), "ive the directory of") {
				found = slices.ContainsFunc(must.Get(everything.scan()), func(s *series) bool { return gives(Dir{FS: everything.FS, Path: s.dir}) })
			}
			if !found {
				f.t.Fatalf("the state at %v is lost: %v. %s", at, err, describe(must.Get(everything.List())))
			}
		}
	}
	saved := slices.DeleteFunc(slices.Clone(f.all), func(h *history) bool { return len(h.saved) == 0 })
	if _, _, err := everything.Restore(PointInTime{}, openMemory); len(saved) > 1 && !errors.Is(err, ErrNoPointInTime) {
		f.t.Fatalf("of %d histories, a restore takes one without asking: %v", len(saved), err)
	}
}

// TestRetention checks after every step that all states which the retention promises can be restored.
func TestRetention(t *testing.T) {
	for seed := range testenv.Rounds[uint64](1, retentionSeeds) {
		t.Run(fmt.Sprint(seed), func(t *testing.T) {
			f := &fleet{t: t, random: rand.New(rand.NewPCG(seed, 0)), now: time.Date(2026, 2, 1, 0, 0, 0, 0, time.UTC)}
			f.copies = f.newDir()
			first := f.newHistory()
			for i := range f.hosts {
				f.hosts[i].Dir, f.hosts[i].of = f.newDir(), first
			}
			for range 40 {
				f.step()
				f.check()
			}
		})
	}
}
