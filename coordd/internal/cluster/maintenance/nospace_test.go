package maintenance

import (
	"context"
	"path/filepath"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/coordd/coordd/e2e/must"
	"github.com/coordd/coordd/kvcore"
	"github.com/coordd/coordd/kvcore/backend"
	"github.com/coordd/coordd/proto/coordv1"
)

func TestNoSpaceEndsWhenAllHaveRoom(t *testing.T) {
	for name, c := range map[string]struct {
		change func(n *fakeNode, other *coordv1.MemberView)
		ends   bool
	}{
		"all have room":       {func(*fakeNode, *coordv1.MemberView) {}, true},
		"no retention":        {func(n *fakeNode, _ *coordv1.MemberView) { setRetention(t, n, 0) }, false},
		"a follower":          {func(n *fakeNode, _ *coordv1.MemberView) { n.lead(2, 1) }, false},
		"one is full":         {func(_ *fakeNode, other *coordv1.MemberView) { other.State.HasRoom = false }, false},
		"one does not answer": {func(_ *fakeNode, other *coordv1.MemberView) { other.Answered, other.State = false, nil }, false},
		"one is behind":       {func(_ *fakeNode, other *coordv1.MemberView) { other.State.Alarms = other.State.Alarms[1:] }, false},
	} {
		synctest.Test(t, func(t *testing.T) {
			n := newNode(t)
			setRetention(t, n, time.Hour)
			const removed = 9
			for _, a := range []*pb.AlarmMember{{MemberID: self, Alarm: pb.AlarmType_NOSPACE}, {MemberID: removed, Alarm: pb.AlarmType_NOSPACE}, {MemberID: 2, Alarm: pb.AlarmType_CORRUPT}} {
				n.mustApply(t, &pb.AlarmRequest{Action: pb.AlarmRequest_ACTIVATE, MemberID: a.MemberID, Alarm: a.Alarm})
			}
			view := &coordv1.ObserveMembersResponse{}
			for _, id := range []uint64{self, 2} {
				view.Members = append(view.Members, &coordv1.MemberView{Id: id, Answered: true, State: &coordv1.MemberState{HasRoom: true, Alarms: n.store.Alarms()}})
			}
			c.change(n, view.Members[1])
			start(t, func(ctx context.Context) {
				new(n.member()).DisarmNoSpace(ctx, func() *coordv1.ObserveMembersResponse { return view })
			})
			time.Sleep(time.Minute)
			if ended := len(alarmsOf(n.store, pb.AlarmType_NOSPACE)) == 0; ended != c.ends || !n.store.HasAlarm(pb.AlarmType_CORRUPT, 2) {
				t.Errorf("%s: the alarms are %v; NOSPACE should end: %t", name, n.store.Alarms(), c.ends)
			}
		})
	}
}

// TestWhenAFullStoreIsDefragmented: only during the alarm and with a retention; then at first, after a failure, when a
// compaction is finished, and when the file has grown.
func TestWhenAFullStoreIsDefragmented(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := newNode(t)
		n.mustApply(t, &pb.PutRequest{Key: []byte("a"), Value: make([]byte, 1000)})
		var calls atomic.Int64
		fail := failures(1, backend.ErrNoRoom)
		start(t, func(ctx context.Context) {
			(&Quota{Member: n.member(), Bytes: 1000}).MakeRoom(ctx, func(ctx context.Context) error {
				calls.Add(1)
				return fail(ctx)
			})
		})
		expect := func(after time.Duration, want int64, when string) {
			t.Helper()
			if time.Sleep(after); calls.Load() != want {
				t.Fatalf("%s: %d defragmentations, want %d", when, calls.Load(), want)
			}
		}
		setRetention(t, n, time.Hour)
		expect(time.Hour, 0, "without the alarm")
		setRetention(t, n, 0)
		n.mustApply(t, &pb.AlarmRequest{Action: pb.AlarmRequest_ACTIVATE, MemberID: 2, Alarm: pb.AlarmType_NOSPACE})
		expect(time.Hour, 0, "without a retention")
		setRetention(t, n, time.Hour)
		expect(time.Minute/2, 1, "at first")
		expect(time.Hour, 2, "after a failure")
		n.mustApply(t, &pb.CompactionRequest{Revision: 2})
		expect(time.Hour, 2, "during a compaction")
		for more := true; more; {
			_, more = n.store.CompactStep(100)
		}
		expect(time.Hour, 3, "after a compaction")
		if _, err := n.store.Flush(); err != nil {
			t.Fatal(err)
		}
		expect(time.Hour, 4, "after the file has grown")
	})
}

// TestOversizedFileIsDefragmentedOnce needs neither an alarm nor a retention. Data in use still count meanwhile.
func TestOversizedFileIsDefragmentedOnce(t *testing.T) {
	for quota, want := range map[int64]int64{1000: 2, 1 << 20: 0, -1: 0} {
		synctest.Test(t, func(t *testing.T) {
			q, n := newQuota(t, quota)
			put := &pb.PutRequest{Key: []byte("a"), Value: make([]byte, 1000)}
			n.mustApply(t, put)
			must.Get(n.store.Flush())
			q.AcceptFile()
			if allows := q.Allows(put); allows != (want == 0) {
				t.Errorf("a quota of %d allows a second put: %t", quota, allows)
			}
			var calls atomic.Int64
			fail := failures(1, backend.ErrNoRoom)
			start(t, func(ctx context.Context) {
				q.MakeRoom(ctx, func(ctx context.Context) error {
					calls.Add(1)
					return fail(ctx)
				})
			})
			if time.Sleep(24 * time.Hour); calls.Load() != want {
				t.Errorf("a quota of %d: %d defragmentations, want %d; the first one fails", quota, calls.Load(), want)
			}
		})
	}
}

// TestAcceptedFileMustNotGrow: the quota still protects the disk while a defragmentation fails.
func TestAcceptedFileMustNotGrow(t *testing.T) {
	q, n := newQuota(t, 1<<20)
	n.store = must.Get(kvcore.Open(must.Get(backend.OpenBolt(filepath.Join(t.TempDir(), "db"))), kvcore.Defaults()))
	defer n.store.Close()
	q.Member = n.member()
	small := &pb.PutRequest{Key: []byte("a")}
	leaveFreePages := func(bytes int) {
		n.mustApply(t, &pb.PutRequest{Key: small.Key, Value: make([]byte, bytes)})
		must.Get(n.store.Flush())
		n.mustApply(t, small)
		n.mustApply(t, &pb.CompactionRequest{Revision: n.store.Revision()})
		for more := true; more; {
			_, more = n.store.CompactStep(100)
		}
		must.Get(n.store.Flush())
	}
	leaveFreePages(2 << 20)
	if q.Allows(small) {
		t.Fatal("a file beyond the quota allows a put")
	}
	if q.AcceptFile(); !q.Allows(small) {
		t.Error("the free pages of an accepted file count")
	}
	if q.HasRoom() {
		t.Error("an accepted file ends the alarm before it is defragmented")
	}
	if leaveFreePages(4 << 20); q.Allows(small) {
		t.Error("an accepted file may grow")
	}
}
