package maintenance

import (
	"context"
	"fmt"
	"testing"
	"testing/synctest"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/raft/v3/raftpb"
	"google.golang.org/protobuf/proto"

	"github.com/coordd/coordd/e2e/must"
	"github.com/coordd/coordd/kvcore"
	"github.com/coordd/coordd/kvcore/backend"
	"github.com/coordd/coordd/proto/coordpb"
	"github.com/coordd/coordd/proto/coordv1"
)

const (
	smallQuota = 16 << 20
	percent    = smallQuota / 100 // a value of this size takes 1 % of smallQuota
	day        = 24 * time.Hour
)

// sizedStore is a leader with a retention of a day. It flushes and compacts as a member does.
type sizedStore struct {
	*fakeNode
	t         *testing.T
	retention *Retention
}

func newSizedStore(t *testing.T, n *fakeNode, quotaBytes int64) *sizedStore {
	setRetention(t, n, day)
	return &sizedStore{n, t, &Retention{
		Member: n.member(), QuotaBytes: quotaBytes,
		Members: func() *coordv1.ObserveMembersResponse { return nil }, Paused: func() string { return "" },
		AllMarkUndo: func() bool { return true },
	}}
}

func (s *sizedStore) start() *sizedStore {
	start(s.t, s.retention.Run)
	start(s.t, func(ctx context.Context) {
		s.retention.Repeat(ctx, 100*time.Millisecond, func(context.Context) {
			for more := true; more; {
				_, more = s.store.CompactStep(1 << 20)
			}
			must.Get(s.store.Flush())
		})
	})
	return s
}

// write applies a request, and lets some time pass.
func (s *sizedStore) write(req proto.Message) {
	s.mustApply(s.t, req)
	time.Sleep(100 * time.Millisecond)
}

// putOf returns a put that takes 1 % of smallQuota. Keys from /data/00 to /data/09 have the prefix /data/0.
func putOf(i int) *pb.PutRequest {
	return &pb.PutRequest{Key: fmt.Appendf(nil, "/data/%02d", i), Value: make([]byte, percent)}
}

// fill writes as many keys as percents, and returns the revision after that.
func (s *sizedStore) fill(percents int) int64 {
	for i := range percents {
		s.write(putOf(i))
	}
	return s.store.Revision()
}

// overwrite adds history by writing one key again and again.
func (s *sizedStore) overwrite(percents int) {
	for range percents {
		s.write(putOf(99))
	}
}

func (s *sizedStore) deletePrefix(prefix string) {
	key, end := kvcore.PrefixRange([]byte(prefix))
	s.write(&pb.DeleteRangeRequest{Key: key, RangeEnd: end})
}

// undo writes the first keys again, as coordctl undo does.
func (s *sizedStore) undo(source int64, percents int) {
	for i := range percents {
		r := must.Get(coordpb.OnBehalf("", 0, putOf(i)))
		r.UndoSource = source
		s.write(r)
	}
}

func (s *sizedStore) raise(member uint64) {
	s.write(&pb.AlarmRequest{Action: pb.AlarmRequest_ACTIVATE, MemberID: member, Alarm: pb.AlarmType_NOSPACE})
}

func (s *sizedStore) usedPercent() int64 {
	_, inUse := s.store.Size()
	return inUse / percent
}

func (s *sizedStore) setFlags(retention string) {
	state := &coordv1.MemberState{AutoCompaction: &coordv1.AutoCompaction{Mode: Periodic, Retention: retention}}
	s.retention.Members = func() *coordv1.ObserveMembersResponse {
		return &coordv1.ObserveMembersResponse{Members: []*coordv1.MemberView{{Id: 2, Answered: true, State: state}}}
	}
}

func TestHistoryThatIsKeptInAFullStore(t *testing.T) {
	for name, c := range map[string]struct{ prepare, run func(*sizedStore) }{
		"a tenth is deleted": {run: func(s *sizedStore) {
			s.fill(80)
			s.deletePrefix("/data/0")
		}},
		"a tenth is deleted, and agents keep writing": {run: func(s *sizedStore) {
			s.fill(80)
			s.deletePrefix("/data/0")
			for range 1000 {
				s.write(&pb.PutRequest{Key: []byte("agent"), Value: make([]byte, 100)})
			}
		}},
		"a tenth is deleted, and a little is overwritten": {run: func(s *sizedStore) {
			s.fill(80)
			s.deletePrefix("/data/0")
			s.overwrite(4)
		}},
		"all is deleted, and undone": {run: func(s *sizedStore) {
			source := s.fill(45)
			s.deletePrefix("")
			s.undo(source, 45)
		}},
		"all is overwritten, and undone": {run: func(s *sizedStore) {
			source := s.fill(30)
			s.fill(30)
			s.undo(source, 30)
		}},
		"a deletion raises the alarm": {run: func(s *sizedStore) {
			s.fill(99)
			s.deletePrefix("")
			s.overwrite(1)
			s.raise(self)
		}},
		"an undo raises the alarm": {run: func(s *sizedStore) {
			source := s.fill(60)
			s.deletePrefix("")
			s.undo(source, 40)
			s.raise(self)
		}},
		"current keys fill it": {run: func(s *sizedStore) {
			s.overwrite(4)
			s.fill(97)
			s.raise(self)
		}},
		"the disks are full": {run: func(s *sizedStore) {
			s.fill(90)
			s.deletePrefix("")
			s.raise(coordv1.DiskAlarmID)
		}},
		"a new leader": {
			prepare: func(s *sizedStore) { s.lead(2, 1) },
			run: func(s *sizedStore) {
				s.overwrite(90)
				s.lead(self, 2)
			},
		},
		"a retention of 25 hours": {prepare: func(s *sizedStore) { setRetention(s.t, s.fakeNode, 25*time.Hour) }, run: overflow},
		"no retention":            {prepare: func(s *sizedStore) { setRetention(s.t, s.fakeNode, 0) }, run: overflow},
		"flags of a member":       {prepare: func(s *sizedStore) { s.setFlags("1") }, run: overflow},
		"an earlier release":      {prepare: func(s *sizedStore) { s.retention.AllMarkUndo = func() bool { return false } }, run: overflow},
		"paused":                  {prepare: func(s *sizedStore) { s.retention.Paused = func() string { return "an alarm" } }, run: overflow},
		"a leader that lags behind a longer retention": {
			prepare: func(s *sizedStore) {
				s.readIndex = func(context.Context) error { setRetention(s.t, s.fakeNode, 7*day); return nil }
			},
			run: overflow,
		},
	} {
		synctest.Test(t, func(t *testing.T) {
			s := newSizedStore(t, newNode(t), smallQuota)
			if c.prepare != nil {
				c.prepare(s)
			}
			c.run(s.start())

			time.Sleep(5 * time.Minute)
			if compacted := s.store.CompactRevision(); compacted > 0 || s.usedPercent() < 80 {
				t.Errorf("%s: compacted at revision %d, and %d %% of the quota are in use", name, compacted, s.usedPercent())
			}
		})
	}
}

// overflow fills the store with history, and raises the alarm.
func overflow(s *sizedStore) {
	s.overwrite(100)
	s.raise(self)
}

func TestHistoryNeverFillsTheFile(t *testing.T) {
	for _, current := range []int{0, 50, 80} {
		synctest.Test(t, func(t *testing.T) {
			s := newSizedStore(t, newNode(t), smallQuota).start()
			s.fill(current)
			for i := range 300 {
				if s.overwrite(1); s.usedPercent() > 97 {
					t.Fatalf("with %d %% of current keys, the store is full after %d writes", current, i)
				}
			}
			if used := s.usedPercent(); used < 60 {
				t.Errorf("with %d %% of current keys, only %d %% of the quota are left in use", current, used)
			}
		})
	}
}

// TestLevelStoreKeepsItsRetention writes as much as expires.
func TestLevelStoreKeepsItsRetention(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newSizedStore(t, newNode(t), smallQuota)
		setRetention(t, s.fakeNode, 100*time.Second)
		s.start().fill(70)
		for range 50 {
			s.overwrite(1)
			time.Sleep(10 * time.Second)
		}

		if kept := s.store.Revision() - s.store.CompactRevision(); kept < 9 {
			t.Errorf("the history has %d writes of the last 10", kept)
		}
	})
}

// TestDeletionOutlastsOlderHistory deletes keys in a store that compacts early all the time.
func TestDeletionOutlastsOlderHistory(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newSizedStore(t, newNode(t), smallQuota).start()
		s.fill(30)
		s.overwrite(100)
		source, before := s.store.Revision(), s.store.CompactRevision()
		s.deletePrefix("/data/")
		s.overwrite(25)

		if compacted := s.store.CompactRevision(); compacted <= before || compacted > source {
			t.Errorf("compacted at revision %d, want more than %d and at most %d", compacted, before, source)
		}
	})
}

// TestUndoGetsTheRoomOfOlderHistory undoes a deletion in a store that early compactions keep nearly full.
func TestUndoGetsTheRoomOfOlderHistory(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newSizedStore(t, newNode(t), smallQuota).start()
		s.fill(25)
		s.overwrite(53)
		source := s.store.Revision()
		s.deletePrefix("/data/")
		s.undo(source, 22)
		s.raise(self)

		time.Sleep(10 * time.Second)
		if compacted := s.store.CompactRevision(); compacted > source || s.usedPercent() >= 90 {
			t.Errorf("compacted at revision %d, the source is %d, and %d %% of the quota are in use", compacted, source, s.usedPercent())
		}
	})
}

func TestStoreThatExpiredKeysHaveFilledGetsRoom(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const lease = 7
		s := newSizedStore(t, newNode(t), smallQuota).start()
		s.write(&pb.LeaseGrantRequest{ID: lease, TTL: 60})
		for i := range 100 {
			put := putOf(i)
			put.Lease = lease
			s.write(put)
		}
		s.raise(self)
		s.write(&pb.LeaseRevokeRequest{ID: lease})

		if time.Sleep(2 * time.Minute); s.usedPercent() >= 90 {
			t.Errorf("%d %% of the quota are in use", s.usedPercent())
		}
	})
}

func TestStoreThatIsFullOfHistoryGetsRoom(t *testing.T) {
	for _, current := range []int{0, 84} {
		synctest.Test(t, func(t *testing.T) {
			s := newSizedStore(t, newNode(t), smallQuota)
			s.fill(current)
			s.overwrite(100 - current)
			s.raise(2)

			s.start()
			time.Sleep(10 * time.Second)
			if used := s.usedPercent(); used >= 90 || used < 50 {
				t.Errorf("with %d %% of current keys, %d %% of the quota are in use", current, used)
			}
		})
	}
}

func TestAlarmTakesNoHistoryIfADefragmentationEndsIt(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newSizedStore(t, newNode(t), DefaultQuotaBytes)
		for range 70 {
			s.mustApply(t, &pb.PutRequest{Key: []byte("a"), Value: make([]byte, 1<<20)})
		}
		s.raise(self)

		for inUse, want := range map[int64]bool{85: false, 89: true} {
			size := historySize{Member: s.member(), quotaBytes: DefaultQuotaBytes, now: fileSize{inUse: DefaultQuotaBytes / 100 * inUse}}
			if compacts := size.excess() > 0; compacts != want {
				t.Errorf("with %d %% in use, the leader compacts: %t", inUse, compacts)
			}
		}
	})
}

func TestFlagsKeepTheirPartOfALargeHistory(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newSizedStore(t, newNode(t), smallQuota)
		s.setFlags("5m")
		s.start().overwrite(50)
		old := s.store.Revision()
		time.Sleep(6 * time.Minute)

		s.overwrite(100)
		if compacted := s.store.CompactRevision(); compacted != old {
			t.Errorf("compacted at revision %d, want %d", compacted, old)
		}
	})
}

// churn writes and deletes keys that take this many MiB of memory, and returns the revision after that.
func (s *sizedStore) churn(mebibytes int) int64 {
	const keyBytes = 4 << 10
	for range mebibytes {
		txn := new(pb.TxnRequest)
		for i := range 1 << 20 / keyBytes {
			key := fmt.Appendf(nil, "/locks/%d/%0*d", s.store.Revision(), keyBytes, i)
			txn.Success = append(txn.Success, &pb.RequestOp{Request: &pb.RequestOp_RequestPut{RequestPut: &pb.PutRequest{Key: key}}})
		}
		s.write(txn)
		s.deletePrefix("/locks/")
	}
	return s.store.Revision()
}

func TestHistoryKeepsToItsMemory(t *testing.T) {
	for _, quota := range []int64{DefaultQuotaBytes, -1} {
		synctest.Test(t, func(t *testing.T) {
			s := newSizedStore(t, newNode(t), quota).start()
			s.churn(30)
			if time.Sleep(5 * time.Minute); s.store.CompactRevision() > 0 {
				t.Errorf("quota %d: a history of 30 MiB is compacted", quota)
			}

			for range 50 {
				kept := (s.churn(1) - max(s.store.CompactRevision(), 1)) / 2
				if kept < 22 || kept > 42 {
					t.Fatalf("quota %d: the history takes %d MiB", quota, kept)
				}
			}
		})
	}
}

// TestInterruptedUndoKeepsItsSource undoes the creation of so many keys that their old versions exceed the limit of memory.
func TestInterruptedUndoKeepsItsSource(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newSizedStore(t, newNode(t), DefaultQuotaBytes).start()
		for i := range 40 {
			s.write(&pb.PutRequest{Key: fmt.Appendf(nil, "/mistake/%0*d", 1<<19, i)})
			s.write(&pb.PutRequest{Key: fmt.Appendf(nil, "/mistake/%0*d/", 1<<19, i)})
		}
		undo := must.Get(coordpb.OnBehalf("", 0, &pb.DeleteRangeRequest{Key: []byte("/mistake/"), RangeEnd: []byte("/mistake0")}))
		undo.UndoSource = 1
		time.Sleep(time.Second)
		s.write(undo)

		if s.overwrite(100); s.store.CompactRevision() > 1 {
			t.Errorf("after 16 MiB of other puts: compacted at revision %d", s.store.CompactRevision())
		}
		if s.overwrite(400); s.store.CompactRevision() <= 1 {
			t.Error("nothing is compacted after 80 MiB of other puts")
		}
	})
}

// TestSkippedRevisionsAreNoHistory opens a store whose revision a restore has raised.
func TestSkippedRevisionsAreNoHistory(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		file := backend.NewMemory()
		old := newSizedStore(t, nodeOn(t, file), smallQuota)
		old.overwrite(50)
		last := old.store.Revision()
		must.Get(old.store.Flush())
		must.Succeed(kvcore.Rebase(file, kvcore.Origin{Index: 1, Term: 1, ConfState: new(raftpb.ConfState), BumpRevision: 1_000_000_000}))

		s := newSizedStore(t, nodeOn(t, file), smallQuota).start()
		s.overwrite(20)
		if time.Sleep(5 * time.Minute); s.store.CompactRevision() > 0 {
			t.Fatalf("compacted at revision %d", s.store.CompactRevision())
		}

		// The oldest part of a full file is still that of the backup.
		s.overwrite(16)
		if compacted := s.store.CompactRevision(); compacted <= 0 || compacted >= last {
			t.Fatalf("compacted at revision %d, want one before %d", compacted, last)
		}
		if _, err := s.store.Range(t.Context(), &pb.RangeRequest{Key: putOf(99).Key, Revision: last}); err != nil {
			t.Errorf("the source of an undo: %v", err)
		}
		watch := s.store.Watch(kvcore.WatchOptions{Key: putOf(99).Key, StartRevision: last + 1}, func() {})
		defer watch.Close()
		if events, _, err := watch.Next(1 << 30); len(events) != 36 || err != nil {
			t.Errorf("a watch from the backup's next revision has %d events, %v; want 36", len(events), err)
		}
	})
}

// TestPolicyCountsNoSkippedRevisions keeps 10 revisions of a store that has 4 since its restore.
func TestPolicyCountsNoSkippedRevisions(t *testing.T) {
	file := backend.NewMemory()
	old := nodeOn(t, file)
	for range 50 {
		old.mustApply(t, &pb.PutRequest{Key: []byte("a")})
	}
	must.Get(old.store.Flush())
	must.Succeed(kvcore.Rebase(file, kvcore.Origin{Index: 1, Term: 1, ConfState: new(raftpb.ConfState), BumpRevision: 1_000_000_000}))

	n := nodeOn(t, file)
	for range 4 {
		n.mustApply(t, &pb.PutRequest{Key: []byte("a")})
	}
	if got, want := new(n.member()).oldestKept(policy(t, Revision, "10")), old.store.Revision()-6; got != want {
		t.Errorf("the policy compacts at revision %d, want %d", got, want)
	}
}

func nodeOn(t *testing.T, file backend.Backend) *fakeNode {
	n := newNode(t)
	n.store = must.Get(kvcore.Open(file, kvcore.Defaults()))
	return n
}
