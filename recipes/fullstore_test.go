package recipes

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"strings"
	"testing"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/coordd/coordd/e2e/testenv"
	"github.com/coordd/coordd/proto/coordv1"
	"github.com/coordd/coordd/proto/reserved"
	"github.com/coordd/coordd/recipes/internal/keys"
)

// These tests check that a full store and a limit refuse the beginning of work, never its end.

// fill raises the alarm NOSPACE, until free.
func (f *fixture) fill() (free func()) {
	f.Helper()
	alarm := func(action pb.AlarmRequest_AlarmAction) {
		f.Helper()
		status, err := f.client.Status(f.Context(), f.client.Endpoints()[0])
		if err != nil {
			f.Fatal(err)
		}
		request := &pb.AlarmRequest{Action: action, Alarm: pb.AlarmType_NOSPACE, MemberID: status.Header.MemberId}
		if _, err := pb.NewMaintenanceClient(f.client.ActiveConnection()).Alarm(f.Context(), request); err != nil {
			f.Fatal(err)
		}
	}
	testenv.KeepAlarms(f.T, f.client.ActiveConnection())
	alarm(pb.AlarmRequest_ACTIVATE)
	return func() { alarm(pb.AlarmRequest_DEACTIVATE) }
}

// limitedFixture has a coordd of its own, in which the prefix of all recipes has a limit.
func limitedFixture(t *testing.T, keys, bytes int64) *fixture {
	t.Helper()
	f := realCoordd.ownFixture(t)
	limit := &coordv1.LimitRequest{Prefix: []byte(reserved.Recipes), MaxKeys: &keys, MaxBytes: &bytes}
	if _, err := coordv1.NewSpaceClient(f.client.ActiveConnection()).Limit(t.Context(), limit); err != nil {
		t.Fatal(err)
	}
	return f
}

// The store becomes full while a job runs. The run is recorded, so the host that has waited does not run it again, neither
// now nor when there is space again. The next job does not begin.
func TestRunIsRecordedInAFullStore(t *testing.T) {
	onEachOwnStore(t, func(f *fixture) {
		job, due, runs := f.mutex(f.session, "nightly"), time.Now(), 0
		count := func(context.Context, *Hold) error { runs++; return nil }
		var waiting <-chan error
		var free func()
		ran, err := job.RunOnce(f.Context(), due, func(context.Context, *Hold) error {
			waiting = later(func() error { return second(job.RunOnce(f.Context(), due, count)) })
			f.awaitQueue(job, 2)
			free = f.fill()
			return nil
		})
		if !ran || err != nil {
			f.Errorf("RunOnce = %t, %v", ran, err)
		}
		if err := <-waiting; err != nil {
			f.Errorf("the host that waited: %v", err)
		}
		free()

		h := f.lock(job)
		free = f.fill()
		next := func(ctx context.Context) error { return count(ctx, h) }
		if _, err := h.RunOnce(f.Context(), due.Add(time.Minute), 0, next); !errors.Is(err, rpctypes.ErrNoSpace) {
			f.Errorf("a run in a full store: %v, want no space", err)
		}
		free()

		// A later run that is interrupted must not take the record of the first one with it.
		stopping, stop := context.WithCancel(f.Context())
		_, err = h.RunOnce(stopping, due.Add(time.Minute), 0, func(context.Context) error { stop(); return nil })
		if !errors.Is(err, ErrInterrupted) {
			f.Errorf("an interrupted run: %v", err)
		}
		if last, err := h.LastRun(f.Context()); err != nil || !last.Equal(due) {
			f.Errorf("LastRun = %v, %v, want %v", last, err, due)
		}
		if runs != 0 {
			f.Errorf("the job ran %d more times", runs)
		}
	})
}

func TestHoldsEndInAFullStore(t *testing.T) {
	onEachOwnStore(t, func(f *fixture) {
		ctx := f.Context()
		named := f.lock(NewMutex(f.session, "named", &MutexOptions{Attempt: keys.NewAttempt()}))
		broken := f.lock(NewMutex(f.session, "broken", &MutexOptions{BothLayouts: true}))
		released := f.lock(NewMutex(f.session, "released", nil))
		queue := NewQueue(f.session, "mails", &QueueOptions{RetryDelay: time.Hour})
		f.put(queue, "done", "given back")
		done, givenBack := f.claim(queue), f.claim(queue)
		f.fill()

		held, err := f.claimOf(released.Token(), "").Release(ctx)
		if !held || err != nil {
			f.Errorf("Release = %t, %v", held, err)
		}
		for what, err := range map[string]error{
			"Unlock of a named attempt": named.Unlock(ctx),
			"Break":                     Tools.Break(ctx, f.client, broken.Key(), broken.entry.revision, Holder{}),
			"Ack":                       done.Ack(ctx),
			"Unlock of an item":         givenBack.Unlock(ctx),
		} {
			if err != nil {
				f.Errorf("%s: %v", what, err)
			}
		}
		for _, h := range []*Hold{named, broken, released, done.Hold, givenBack.Hold} {
			f.empty(h.entry.path, keys.QueueDir, keys.HoldersDir)
		}
		f.empty("broken", "/")
		if items, err := queue.Len(ctx); items != 1 || err != nil {
			f.Errorf("the queue has %d items, want 1: %v", items, err)
		}
	})
}

func TestRunForeverWaitsForSpace(t *testing.T) {
	onEachOwnStore(t, func(f *fixture) {
		free, enough := f.fill(), errors.New("it has led")
		ended := later(func() error {
			return NewElection(f.session, "scheduler", nil).RunForever(f.Context(), "v", func(context.Context, *Leadership) error { return enough })
		})
		select {
		case err := <-ended:
			f.Fatalf("in a full store, RunForever returns %v", err)
		case <-time.After(restartDelay / 2):
		}
		if free(); !errors.Is(<-ended, enough) {
			f.Error("the candidate does not lead when there is room again")
		}
	})
}

func TestTombstonesAreNotListed(t *testing.T) {
	f := newFixture(t)
	m := NewMutex(f.session, "marked", &MutexOptions{Prefix: "/" + keys.NewAttempt(), Attempt: keys.NewAttempt()})
	f.unlock(f.lock(m))
	prefix := m.path[:strings.LastIndex(m.path, "/")]
	f.awaitKeys(prefix+"/", 1)
	if all, err := Tools.ListNames(t.Context(), f.client, []Kind{{"lock", prefix}}, nil); err != nil || len(all[0].Listings) > 0 {
		t.Errorf("a free lock is listed as %v: %v", all, err)
	}
}

// A party that gives up in a full store leaves the round.
func TestPartyLeavesAFullStore(t *testing.T) {
	onEachOwnStore(t, func(f *fixture) {
		b := NewDoubleBarrier(f.session, "step", 2, nil)
		ctx, giveUp := context.WithCancel(f.Context())
		entered := later(func() error { return second(b.Enter(ctx)) })
		f.awaitMembers(b, 1)
		f.fill()
		giveUp()
		if err := <-entered; !errors.Is(err, context.Canceled) {
			f.Errorf("Enter: %v", err)
		}
		if members := f.members(b); len(members) > 0 {
			f.Errorf("the round still has %q", members)
		}
	})
}

// A round whose parties have all entered opens with coordd's reserve.
func TestFullRoundOpensInAFullStore(t *testing.T) {
	t.Parallel()
	f := realCoordd.ownFixture(t)
	b := f.double(f.session, 2)
	crashed := f.crashWhileWaiting(2)
	other := enterLater(t.Context(), b)
	f.awaitConfirmed(b, 1)

	f.fill()
	resumed := enterLater(t.Context(), f.double(f.restart(crashed), 2))
	f.left(f.entered(resumed), f.entered(other))
}

// On coordd, brakes and the last steps of work pass although they write.
func TestBrakesWorkInAFullStore(t *testing.T) {
	t.Parallel()
	f := realCoordd.ownFixture(t)
	ctx := t.Context()
	if err := errors.Join(NewLatch(f.session, "index", nil).Set(ctx, 1), NewSemaphore(f.session, "builders", nil).SetLimit(ctx, 3)); err != nil {
		t.Fatal(err)
	}
	f.fill()
	s := openSession(t, f.client, 60)
	for what, err := range map[string]error{
		"CountDown":     NewLatch(s, "index", nil).CountDown(ctx, "shard"),
		"Barrier.Hold":  NewBarrier(s, "schema", nil).Hold(ctx),
		"a lower limit": NewSemaphore(s, "builders", nil).SetLimit(ctx, 0),
	} {
		if err != nil {
			t.Errorf("%s: %v", what, err)
		}
	}
	for what, err := range map[string]error{
		"Lock":           second(NewMutex(s, "one", nil).Lock(ctx)),
		"Campaign":       second(NewElection(s, "one", nil).Campaign(ctx, "me")),
		"Put":            second(NewQueue(s, "one", nil).Put(ctx, nil)),
		"a higher limit": NewSemaphore(s, "builders", nil).SetLimit(ctx, 5),
	} {
		if !errors.Is(err, rpctypes.ErrNoSpace) {
			t.Errorf("%s: %v, want no space", what, err)
		}
	}
}

func TestRefusedLocksLeaveNothing(t *testing.T) {
	t.Parallel()
	const fit = 3
	f := limitedFixture(t, fit+1, 0) // and the epoch
	var holds Holds
	for i := range 3 * fit {
		h, err := NewMutex(f.session, fmt.Sprint(i), nil).Lock(t.Context())
		if i < fit && err == nil {
			holds = append(holds, h)
		} else if i < fit || !coordv1.LacksSpace(err) {
			t.Fatalf("lock %d: %v", i, err)
		}
	}
	if err := holds.Unlock(t.Context()); err != nil {
		t.Fatal(err)
	}
	f.session.Detach() // waits for removals in the background, and leaves the lease
	if keys := f.below(reserved.Recipes); len(keys) != 1 || keys[0] != EpochKey {
		t.Errorf("nobody holds or waits, and the store has %q", keys)
	}
}

func TestFullQueueIsEmptied(t *testing.T) {
	t.Parallel()
	for what, f := range map[string]*fixture{"keys": limitedFixture(t, 10, 0), "bytes": limitedFixture(t, 0, 3000)} {
		queue, items := NewQueue(f.session, "mails", nil), 0
		for ; ; items++ {
			if _, err := queue.Put(t.Context(), []byte(strings.Repeat("m", 100))); coordv1.LacksSpace(err) {
				break
			} else if err != nil {
				t.Fatal(err)
			}
		}
		f.unlock(f.claim(queue).Hold)
		for range items {
			f.ack(f.claim(queue))
		}
		left, err := f.client.Get(t.Context(), queue.path+keys.ItemsDir, clientv3.WithPrefix(), clientv3.WithCountOnly())
		if items == 0 || err != nil || left.Count != 0 {
			t.Errorf("with a limit of %s, %v of %d items are left: %v", what, left, items, err)
		}
	}
}

// The reserve is smaller than a queue that fills the store, so a claim must not write its item again.
func TestClaimInAFullStoreLeavesItsItem(t *testing.T) {
	t.Parallel()
	f := realCoordd.ownFixture(t)
	queue := NewQueue(f.session, "mails", nil)
	f.put(queue, "mail")
	f.fill()
	d := f.claim(queue)
	item, err := f.client.Get(t.Context(), queue.path+keys.ItemsDir+d.Item)
	if err != nil || item.Kvs[0].Version != 1 || d.Claims != 1 || string(d.Value) != "mail" {
		t.Errorf("after claim %d of %q, the item is %v: %v", d.Claims, d.Value, item, err)
	}
	f.unlock(d.Hold)
	if d = f.claim(queue); d.Claims != 2 {
		t.Errorf("the item that was given back has %d claims, want 2", d.Claims)
	}
	f.ack(d)
}

// An item that has no space to move still waits for its delay. If there is no space for that either, no lease remains.
func TestItemThatCannotMove(t *testing.T) {
	for refusedDir, want := range map[string]error{keys.ItemsDir: ErrLocked, keys.ClaimsDir: nil} {
		var faults faults
		f := newFixture(t, faults.option())
		queue := NewQueue(f.session, "mails", &QueueOptions{Prefix: f.options.Prefix, RetryDelay: time.Hour})
		if _, err := queue.Put(t.Context(), []byte("mail")); err != nil {
			t.Fatal(err)
		}
		claimed, delay := f.claim(queue), clientv3.NoLease
		faults.set(func(ctx context.Context, req *pb.TxnRequest, send func(context.Context) error) error {
			refuses := false
			for _, op := range req.Success {
				refuses = refuses || strings.HasPrefix(string(op.GetRequestPut().GetKey()), queue.path+refusedDir)
				delay = cmp.Or(delay, clientv3.LeaseID(op.GetRequestPut().GetLease()))
			}
			if refuses {
				return rpctypes.ErrGRPCNoSpace
			}
			return send(ctx)
		})
		f.unlock(claimed.Hold)
		faults.set(nil)
		if _, err := queue.TryClaim(t.Context()); !errors.Is(err, want) {
			t.Errorf("without room in %s, the next claim: %v, want %v", refusedDir, err, want)
		}
		if lease, err := f.client.TimeToLive(t.Context(), delay); err != nil || (lease.TTL > 0) != (want != nil) {
			t.Errorf("without room in %s, the lease of the delay: %v, %v", refusedDir, lease, err)
		}
	}
}
