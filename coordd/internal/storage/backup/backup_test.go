package backup

import (
	"errors"
	"path/filepath"
	"strings"
	"testing"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/coordd/coordd/e2e/must"
	"github.com/coordd/coordd/kvcore"
	"github.com/coordd/coordd/proto/coordpb"
)

func wantRefusal(t *testing.T, err error, texts ...string) {
	t.Helper()
	if !errors.Is(err, ErrNoPointInTime) {
		t.Fatalf("got %v, want ErrNoPointInTime", err)
	}
	for _, text := range texts {
		if !strings.Contains(err.Error(), text) {
			t.Errorf("the error does not say %q: %v", text, err)
		}
	}
}

// TestEveryMoment restores each revision and second of a backup with two recorders, a restart and several bases.
func TestEveryMoment(t *testing.T) {
	for _, seed := range []uint64{0, 4, 7, 8, 9} { // none changes the epoch while nobody records: that would begin a new series
		m, d := newMember(t, seed), newDir()
		one := m.record(d)
		one.files(4)
		other := m.record(d)
		for range 3 {
			one.files(1)
			m.work(1)
			must.Succeed(other.end())
			one.base()
		}
		m.work(3)
		m.record(d).files(3)
		if ranges := must.Get(d.List()); m.checkRanges(d) != 1 || ranges[0].FirstRevision != 2 || ranges[0].LastRevision != m.store.Revision() {
			t.Errorf("the ranges are %v, want one from revision 2 to %d", ranges, m.store.Revision())
		}
		must.Succeed(m.restored(d, PointInTime{}))
		checkSound(t, d)
	}
}

// TestRevisionWithinARequest restores a revision between two leases that expired together.
func TestRevisionWithinARequest(t *testing.T) {
	m, d := newMember(t, 1), newDir()
	r := m.record(d)
	m.apply(&pb.LeaseGrantRequest{ID: 1, TTL: 9}, &pb.PutRequest{Key: []byte("a"), Lease: 1})
	m.apply(&pb.LeaseGrantRequest{ID: 2, TTL: 9}, &pb.PutRequest{Key: []byte("b"), Lease: 2})
	m.apply(&coordpb.LeaseExpireRequest{Term: 1, Ids: []int64{1, 2}})
	must.Succeed(r.end())
	store, _, err := d.Restore(PointInTime{Revision: 5}, openMemory)
	must.Succeed(err)
	if leases := store.Leases().List(); store.Revision() != 5 || len(leases) != 1 || leases[0] != 2 {
		t.Errorf("the store has revision %d and the leases %v, want 5 and lease 2", store.Revision(), leases)
	}
}

func TestMomentsOutsideAreRefused(t *testing.T) {
	m, d := newMember(t, 1), newDir()
	begin := m.now
	r := m.record(d)
	r.files(2)
	all := must.Get(d.List())[0].String()
	for _, at := range []PointInTime{
		{Revision: 1}, {Revision: m.store.Revision() + 1}, {Time: begin.Add(-time.Millisecond)}, {Time: m.now.Add(time.Millisecond)},
	} {
		wantRefusal(t, m.restored(d, at), all)
	}
}

// TestIdleTime checks that an idle cluster causes no files, and that the end of a recording says how long it was idle.
func TestIdleTime(t *testing.T) {
	m, d := newMember(t, 1), newDir()
	r := m.record(d)
	r.files(1)
	before := len(filesOf(d))
	for range 5 {
		m.now = m.now.Add(time.Minute)
		must.Succeed(r.end())
	}
	if got := len(filesOf(d)); got != before {
		t.Errorf("an idle cluster caused %d files", got-before)
	}
	must.Succeed(r.Close())
	must.Succeed(m.restored(d, PointInTime{Time: m.now}))
	wantRefusal(t, m.restored(d, PointInTime{Time: m.now.Add(time.Second)}))
}

// TestGapHeals checks that a backup gets a delta if the member lacks the entries, whether or not it knows their chain.
func TestGapHeals(t *testing.T) {
	for _, how := range []string{"slow recorder", "stopped recorder", "restarted member"} {
		t.Run(how, func(t *testing.T) {
			m, d := newMember(t, 2), newDir()
			r := m.record(d)
			r.files(2)
			m.put("sent, but not in a finished file")
			must.Succeed(r.feed.Continue())
			inGap := []PointInTime{{Revision: m.store.Revision()}, {Time: m.now}}
			m.put("a")
			m.dropLog()
			if how == "restarted member" {
				m.restart()
			}
			if how != "slow recorder" {
				r = m.record(d)
			}
			must.Succeed(r.end())
			r.files(2)
			if bases, ranges := len(must.Get(d.scan())[0].bases), m.checkRanges(d); len(must.Get(d.scan())) != 1 || bases != 1 || ranges != 2 {
				t.Errorf("the backup has the files %v and %d ranges, want one base and two ranges", filesOf(d), ranges)
			}
			for _, at := range inGap {
				wantRefusal(t, m.restored(d, at), must.Get(d.List())[0].String(), must.Get(d.List())[1].String())
			}
			checkSound(t, d)
		})
	}
}

// TestOtherClusterBeginsASeries checks that nothing is added to a series unless the member has its history.
func TestOtherClusterBeginsASeries(t *testing.T) {
	write := func(m *member, keys ...string) *member {
		for _, key := range keys {
			m.put(key)
		}
		return m
	}
	for name, next := range map[string]func(fresh *member){
		"shorter log":  func(m *member) { write(m, "a") },
		"other chain":  func(m *member) { write(m, "x", "b", "c") },
		"other ID":     func(m *member) { write(m, "a", "b", "c").cluster++ },
		"other record": func(m *member) { write(m, "a", "x", "c").restart() },
		"other time":   func(m *member) { m.now = m.now.Add(time.Hour); write(m, "x", "b", "c").restart() },
		"other epoch":  func(m *member) { write(m, "a", "b", kvcore.EpochKey) },
	} {
		t.Run(name, func(t *testing.T) {
			old, d := newMember(t, 1), newDir()
			r := old.record(d)
			write(old, "a", "b")
			must.Succeed(r.end())
			before := filesOf(d)

			m := newMember(t, 1)
			next(m)
			if _, err := m.start(r.ForBase(), nil); !errors.Is(err, ErrCannotContinue) {
				t.Errorf("a later base: %v, want ErrCannotContinue", err)
			}
			m.record(d).files(1)
			all := must.Get(d.scan())
			if len(all) != 2 || len(all[0].bases)+len(all[0].steps) != len(before) {
				t.Fatalf("the files are %v, want a second series after %v", filesOf(d), before)
			}
			if name == "other epoch" { // it looks like a restore of the end
				must.Succeed(m.restored(d, PointInTime{}))
			} else {
				wantRefusal(t, m.restored(d, PointInTime{}), all[0].dir+": cluster 7, keys: 3", all[1].dir)
			}
			must.Succeed(m.restored(Dir{FS: d.FS, Path: all[1].dir}, PointInTime{}))
			must.Succeed(old.restored(Dir{FS: d.FS, Path: all[0].dir}, PointInTime{Revision: 4}))
			if name == "shorter log" {
				wantRefusal(t, m.restored(d, PointInTime{Revision: 3}), "several series", filepath.Base(all[0].dir), filepath.Base(all[1].dir))
			}
		})
	}
}

// TestClockWasAhead checks that a time is found after the clock of the cluster was wrong for a while.
func TestClockWasAhead(t *testing.T) {
	m, d := newMember(t, 1), newDir()
	r := m.record(d)
	m.applyAt(m.now.Add(24*time.Hour).UnixMilli(), &pb.PutRequest{Key: []byte("tomorrow")})
	must.Succeed(r.end())
	for range 3 {
		m.now = m.now.Add(time.Minute)
		m.put("today")
		must.Succeed(r.end())
	}
	at := m.now
	r.files(1)
	must.Succeed(m.restored(d, PointInTime{Time: at}))
}

// TestUnknownTimeIsNotGuessed checks entries of an earlier release, which have no time.
func TestUnknownTimeIsNotGuessed(t *testing.T) {
	m, d := newMember(t, 1), newDir()
	r := m.record(d)
	between := m.now.Add(500 * time.Millisecond)
	m.applyAt(0, &pb.PutRequest{Key: []byte("old")})
	m.put("new")
	must.Succeed(r.end())
	wantRefusal(t, m.restored(d, PointInTime{Time: between}), "revision 3")
	must.Succeed(m.restored(d, PointInTime{Revision: 3}))
	must.Succeed(m.restored(d, PointInTime{Time: m.now}))
}
