package kvcore_test

import (
	"bytes"
	"errors"
	"fmt"
	"testing"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/protobuf/proto"

	"github.com/coordd/coordd/e2e/testenv"
	"github.com/coordd/coordd/kvcore"
	"github.com/coordd/coordd/kvcore/backend"
	"github.com/coordd/coordd/proto/coordpb"
)

// noon is a time in milliseconds.
const noon = 1_700_000_000_000

// dated is a store whose entries have times.
type dated struct {
	*testing.T
	*kvcore.Store
	backend backend.Backend
	index   uint64
}

func openDated(t *testing.T, b backend.Backend) *dated {
	t.Helper()
	s, err := kvcore.Open(b, kvcore.Defaults())
	if err != nil {
		t.Fatal(err)
	}
	index, _ := s.Applied()
	return &dated{t, s, b, index}
}

// reopen returns the store as it is after a restart. The log is not replayed.
func (d *dated) reopen() *dated {
	d.Helper()
	d.flush()
	snapshot, err := d.Snapshot()
	if err != nil {
		d.Fatal(err)
	}
	defer snapshot.Close()
	var file bytes.Buffer
	if _, err := snapshot.WriteTo(&file); err != nil {
		d.Fatal(err)
	}
	b, err := backend.RestoreMemory(&file)
	if err != nil {
		d.Fatal(err)
	}
	return openDated(d.T, b)
}

func (d *dated) flush() {
	d.Helper()
	if _, err := d.Flush(); err != nil {
		d.Fatal(err)
	}
}

func (d *dated) apply(millis int64, reqs ...proto.Message) {
	d.Helper()
	d.index++
	d.SetTime(millis)
	for _, r := range d.Apply(d.index, 1, reqs) {
		if r.Err != nil {
			d.Fatal(r.Err)
		}
	}
}

// as returns a request of a user. Without users and roles, everybody may make it.
func as(t *testing.T, user string, req proto.Message) proto.Message {
	t.Helper()
	r, err := coordpb.OnBehalf(user, 0, req)
	if err != nil {
		t.Fatal(err)
	}
	return r
}

// changes returns the history of a key as text, newest first, with times since noon.
func (d *dated) changes(key string) (all []string) {
	d.Helper()
	found, _, err := d.History([]byte(key), 0, 1000, 1<<20)
	if err != nil {
		d.Fatal(err)
	}
	for _, c := range found {
		text := fmt.Sprintf("%d %s=%s", c.KV.ModRevision, c.User, c.KV.Value)
		if c.Deleted {
			text = fmt.Sprintf("%d %s deleted", c.KV.ModRevision, c.User)
		}
		if c.Expired {
			text += " expired"
		}
		if c.TimeMillis == 0 {
			text += " ?"
		} else {
			text += fmt.Sprintf(" @%d", c.TimeMillis-noon)
		}
		all = append(all, text)
	}
	return all
}

func (d *dated) expect(key string, want ...string) {
	d.Helper()
	if got := d.changes(key); fmt.Sprint(got) != fmt.Sprint(want) {
		d.Errorf("history of %s:\n%q, want\n%q", key, got, want)
	}
}

func TestHistoryHasTimesAndUsers(t *testing.T) {
	d := openDated(t, backend.NewMemory())
	d.apply(noon, as(t, "ann", put("k", "1")), as(t, "bob", put("other", "1")))
	d.apply(noon+10, as(t, "bob", put("k", "2")))
	d.apply(noon+20, as(t, "ann", &pb.DeleteRangeRequest{Key: []byte("k")}))
	d.apply(noon+30, &pb.LeaseGrantRequest{ID: 7, TTL: 1}, &pb.PutRequest{Key: []byte("k"), Value: []byte("3"), Lease: 7})
	d.apply(noon+40, &coordpb.LeaseExpireRequest{Term: 1, Ids: []int64{7}})
	want := []string{"7  deleted expired @40", "6 =3 @30", "5 ann deleted @20", "4 bob=2 @10", "2 ann=1 @0"}
	d.expect("k", want...)
	d.flush()
	d.expect("k", want...)
	d = d.reopen()
	d.expect("k", want...)
	d.expect("none")

	var pages []int64
	for before, more := int64(0), true; more; {
		var page []kvcore.Change
		var err error
		if page, more, err = d.History([]byte("k"), before, 2, 1<<20); err != nil || len(page) == 0 {
			t.Fatal(page, err)
		}
		for _, c := range page {
			before = c.KV.ModRevision
			pages = append(pages, before)
		}
	}
	if fmt.Sprint(pages) != "[7 6 5 4 2]" {
		t.Errorf("pages of two changes have the revisions %v", pages)
	}
	if page, more, err := d.History([]byte("k"), 7, 5, 0); err != nil || len(page) != 1 || !more {
		t.Errorf("with room for no more than one value: %d changes, more %t, %v", len(page), more, err)
	}
}

// expectRevision checks what was current at a time since noon.
func (d *dated) expectRevision(millis, want int64, wantErr error) {
	d.Helper()
	if got, err := d.RevisionAt(noon + millis); !errors.Is(err, wantErr) || err == nil && got != want {
		d.Errorf("revision at %d: %d, %v, want %d, %v", millis, got, err, want, wantErr)
	}
}

func TestRevisionAtATime(t *testing.T) {
	d := openDated(t, backend.NewMemory())
	const puts = 2000 // several blocks
	for i := range int64(puts) {
		d.apply(noon+10*i, as(t, fmt.Sprint("user", i%100), put(fmt.Sprint("k", i%50), "v")))
		if i%300 == 0 {
			d.flush()
		}
	}
	check := func() {
		t.Helper()
		d.expectRevision(-1, 1, nil)
		for _, i := range []int64{0, 1, 299, 300, 301, 777, puts - 1} {
			d.expectRevision(10*i, i+2, nil)
			d.expectRevision(10*i+9, i+2, nil)
		}
		d.expectRevision(1e9, puts+1, nil)
		d.expect("k7", d.changes("k7")[:puts/50]...)
	}
	check()
	d = d.reopen()
	check()
	d.apply(noon+10*puts, &pb.CompactionRequest{Revision: 1000})
	d.expectRevision(10*998, 1000, nil)
	d.expectRevision(10*997, 0, kvcore.ErrCompacted)
}

// A leader's clock that is an hour wrong changes times only while it leads.
func TestWrongClocks(t *testing.T) {
	const minute, hour = 60_000, 3_600_000
	t.Run("ahead", func(t *testing.T) {
		d := openDated(t, backend.NewMemory())
		d.apply(noon, put("k", "right"))
		d.apply(noon+hour, put("k", "ahead"))
		d.apply(noon+1000, put("k", "right again"))
		d.expect("k", "4 =right again @3600000", "3 =ahead @3600000", "2 =right @0")
		d = d.reopen()
		d.apply(noon+1002+minute, put("k", "later"))
		d.apply(noon+1003+minute, put("k", "last"))
		want := []string{"6 =last @61003", "5 =later @61002", "4 =right again @61002", "3 =ahead @61002", "2 =right @0"}
		d.expect("k", want...)
		d.expectRevision(1000, 2, nil)
		d.expectRevision(61002, 5, nil)
		d = d.reopen()
		d.expect("k", want...)
	})
	t.Run("behind", func(t *testing.T) {
		d := openDated(t, backend.NewMemory())
		d.apply(noon, put("k", "right"))
		d.apply(noon-hour, put("k", "behind"))
		d.apply(noon-hour+minute, put("k", "still behind"))
		d.apply(noon+2*minute, put("k", "right again"))
		d.expect("k", "5 =right again @120000", "4 =still behind @0", "3 =behind @0", "2 =right @0")
	})
}

// journalBytes returns the size of the journal in the backend.
func (d *dated) journalBytes() (size int) {
	d.Helper()
	snapshot, err := d.Snapshot()
	if err != nil {
		d.Fatal(err)
	}
	defer snapshot.Close()
	for k, v := range snapshot.Ascend(backend.Cluster, []byte("coorddJournal"), []byte("coorddJournam")) {
		size += len(k) + len(v)
	}
	return size
}

// TestJournalIsSmall writes each revision in an entry of its own, by users with long names who take turns.
func TestJournalIsSmall(t *testing.T) {
	testenv.Sequential(t)
	const puts = 10_000
	for _, users := range []int64{1, 20, 60} {
		d := openDated(t, backend.NewMemory())
		for i := range int64(puts) {
			d.apply(noon+1000*i, as(t, fmt.Sprintf("service-account-%04d", i%users), put("k", "v")))
		}
		d.flush()
		size := float64(d.journalBytes()) / puts
		if t.Logf("%d users: %.1f bytes for a revision", users, size); size > 16 {
			t.Errorf("with %d users, a revision takes more than 16 bytes in the journal", users)
		}
	}
}

func TestCompactionKeepsTimesOfLivingKeys(t *testing.T) {
	d := openDated(t, backend.NewMemory())
	d.apply(noon, as(t, "ann", put("old", "1")))
	const puts = 10_000
	for i := range int64(puts) {
		d.apply(noon+10*i, put("k", "v"))
	}
	d.apply(noon+10*puts, as(t, "bob", put("new", "1")))
	d.flush()
	if size := d.journalBytes(); size > 5*puts {
		t.Errorf("the journal has %d bytes for %d revisions", size, puts)
	}
	d.apply(noon+10*puts, &pb.CompactionRequest{Revision: d.Revision()})
	for more := true; more; {
		_, more = d.CompactStep(1000)
		d.flush()
	}
	for range 2 {
		d.expect("old", "2 ann=1 @0")
		d.expect("k", fmt.Sprintf("%d =v @%d", puts+2, 10*(puts-1)))
		d.expect("new", fmt.Sprintf("%d bob=1 @%d", puts+3, 10*puts))
		if size := d.journalBytes(); size > 2000 {
			t.Errorf("the journal has %d bytes for three revisions", size)
		}
		d = d.reopen()
	}
}

// forget makes the backend one to which an earlier release has written: one entry with one put.
func (d *dated) forget() {
	d.Helper()
	d.apply(0, put("k", "by an earlier release"))
	snapshot := func() kvcore.Snapshot {
		s, err := d.Snapshot()
		if err != nil {
			d.Fatal(err)
		}
		return s
	}
	before := snapshot()
	defer before.Close()
	d.flush()
	b := d.backend.Begin(0, 0)
	after := snapshot()
	defer after.Close()
	for _, bucket := range []backend.Bucket{backend.Cluster, backend.Meta} {
		for k := range after.Ascend(bucket, []byte("coorddJ"), []byte("coorddU")) {
			if old := before.Get(bucket, k); old != nil {
				b.Put(bucket, k, old)
			} else {
				b.Delete(bucket, k)
			}
		}
	}
	if err := d.backend.Commit(b); err != nil {
		d.Fatal(err)
	}
}

func TestTimesAreUnknownAfterAnEarlierRelease(t *testing.T) {
	d := openDated(t, backend.NewMemory())
	d.apply(noon, put("k", "1"))
	d.flush()
	d.forget()
	d = openDated(t, d.backend)
	d.expect("k", "3 =by an earlier release ?", "2 =1 @0")
	d.apply(noon+100, put("k", "3"))
	d.apply(0, put("k", "proposed by an earlier release"))
	for range 2 {
		d.expect("k", "5 =proposed by an earlier release ?", "4 =3 @100", "3 =by an earlier release ?", "2 =1 @0")
		d.expectRevision(50, 0, kvcore.ErrNoTime)
		d = d.reopen()
	}
}

// A member that gets its store from an earlier release, as a whole or as a delta, keeps its own journal.
func TestStoreOfAnEarlierRelease(t *testing.T) {
	for _, whole := range []bool{false, true} {
		follower, leader := openDated(t, backend.NewMemory()), openDated(t, backend.NewMemory())
		for _, d := range []*dated{follower, leader} {
			d.apply(noon, as(t, "ann", put("k", "1")))
		}
		follower.flush()
		leader.forget()
		snapshot, err := leader.Snapshot()
		if err != nil {
			t.Fatal(err)
		}
		defer snapshot.Close()
		var b bytes.Buffer
		if whole {
			_, err = snapshot.WriteTo(&b)
		} else {
			_, err = snapshot.All().WriteTo(&b)
		}
		if err == nil && whole {
			var received backend.Backend
			if received, err = backend.RestoreMemory(&b); err == nil {
				err = follower.Restore(received)
			}
		} else if err == nil {
			err = follower.Merge(bytes.NewReader(b.Bytes()))
		}
		if err != nil {
			t.Fatal(err)
		}
		follower.index, _ = follower.Applied()
		follower.expect("k", "3 =by an earlier release ?", "2 ann=1 @0")
		follower.apply(noon+5, as(t, "bob", put("k", "4")))
		follower.reopen().expect("k", "4 bob=4 @5", "3 =by an earlier release ?", "2 ann=1 @0")
	}
}
