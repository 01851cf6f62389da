package recipes

import (
	"context"
	"errors"
	"testing"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	clientv3 "go.etcd.io/etcd/client/v3"
	"google.golang.org/grpc"

	"github.com/coordd/coordd/recipes/internal/keys"
	"github.com/coordd/coordd/recipes/internal/places"
)

// evict removes a place as it was listed. Unlike Break, it does not read it again.
func evict(ctx context.Context, kv clientv3.KV, p Place) error {
	return places.NewEditor(kv).Evict(ctx, places.Place{Key: p.Key, Revision: p.Revision, Lease: p.Lease, Holder: keys.Holder(p.Holder)})
}

// TestEvict checks that an evicted holder learns of it and that the next waiter gets its turn.
func TestEvict(t *testing.T) {
	onEachStore(t, func(f *fixture) {
		ctx := f.Context()
		victim := openSession(f.T, f.client, 60)
		rw, s := NewRWMutex(victim, "one", f.options), f.semaphore(victim, 1)
		for what, c := range map[string]struct {
			hold   *Hold
			next   func(context.Context) (*Hold, error)
			places func(context.Context) ([]Place, error)
		}{
			"lock":      {f.mustHold(rw.Lock(ctx)), f.mutex(f.session, "one").Lock, rw.Places},
			"semaphore": {f.mustHold(s.Acquire(ctx, 1)), acquire(f.semaphore(f.session, 1), 1), s.Places},
		} {
			next := f.later(c.next)
			places, err := c.places(ctx)
			if err != nil || places[0].State != Holding {
				f.Fatalf("%s: Places = %+v, %v, want a holder first", what, places, err)
			}
			if err := evict(ctx, f.client, places[0]); err != nil {
				f.Fatalf("%s: evict: %v", what, err)
			}
			<-c.hold.Context().Done()
			if err := context.Cause(c.hold.Context()); !errors.Is(err, ErrLost) || !errors.Is(err, ErrKeyDeleted) {
				f.Errorf("%s: the evicted hold ended with %v", what, err)
			}
			hold := f.await(next)
			if err := evict(ctx, f.client, places[0]); !errors.Is(err, ErrKeyDeleted) {
				f.Errorf("%s: second evict: %v, want ErrKeyDeleted", what, err)
			}
			if err := hold.Verify(ctx); err != nil {
				f.Errorf("%s: the next holder lost its hold: %v", what, err)
			}
			f.unlock(hold)
			if places, err = c.places(ctx); err != nil || len(places) != 0 {
				f.Errorf("%s: places remain after Unlock: %+v, %v", what, places, err)
			}
		}
		if err := victim.Valid(); err != nil {
			f.Errorf("the session of the evicted holder ended: %v", err)
		}
	})
}

// TestEvictWaiter checks that an evicted waiter learns that it lost its position in the queue.
func TestEvictWaiter(t *testing.T) {
	f := newFixture(t)
	s := f.semaphore(f.session, 1)
	hold := f.mustHold(s.Acquire(t.Context(), 1))
	result := make(chan error, 1)
	go func() {
		_, err := s.Acquire(t.Context(), 1)
		result <- err
	}()
	f.awaitWaiting(s, 1)
	places, err := s.Places(t.Context())
	f.wantPlaces(places, err, "holding 1, waiting 1")
	if err := evict(t.Context(), f.client, places[1]); err != nil {
		t.Fatal(err)
	}
	if err := <-result; !errors.Is(err, ErrKeyDeleted) {
		t.Errorf("the evicted waiter got %v, want ErrKeyDeleted", err)
	}
	f.unlock(hold)
}

// TestEvictDelayed checks that eviction ends a lock delay at once.
func TestEvictDelayed(t *testing.T) {
	f := newFixture(t)
	gone, err := NewSession(t.Context(), f.client, &SessionOptions{TTLSeconds: 60, LockDelay: time.Hour})
	if err != nil {
		t.Fatal(err)
	}
	for _, take := range []func(context.Context) (*Hold, error){
		NewRWMutex(gone, "one", f.options).Lock, acquire(f.semaphore(gone, 1), 1),
	} {
		f.mustHold(take(t.Context()))
	}
	if _, err := f.client.Revoke(t.Context(), gone.Lease()); err != nil { // as if it had crashed
		t.Fatal(err)
	}
	m, s := f.mutex(f.session, "one"), f.semaphore(f.session, 1)
	for _, c := range []struct {
		places func(context.Context) ([]Place, error)
		want   string
		take   func(context.Context) (*Hold, error)
	}{
		{m.Places, "delayed", m.TryLock},
		{s.Places, "delayed 1", func(ctx context.Context) (*Hold, error) { return s.TryAcquire(ctx, 1) }},
	} {
		places, err := c.places(t.Context())
		f.wantPlaces(places, err, c.want)
		if err := f.session.Break(t.Context(), places[0], "enough"); err != nil {
			t.Fatal(err)
		}
		f.unlock(f.mustHold(c.take(t.Context())))
	}
	gone.Close()
}

// TestEvictKeys checks that evict refuses keys that are not places.
func TestEvictKeys(t *testing.T) {
	f := newFixture(t)
	for _, key := range []string{"", "/coordd/epoch", f.options.Prefix + "/one/limit", keys.NewAttempt(), "/x/" + keys.NewAttempt()} {
		if err := evict(t.Context(), f.client, Place{Key: key}); err == nil || errors.Is(err, ErrKeyDeleted) {
			t.Errorf("evict of key %q: %v", key, err)
		}
	}
}

// TestBreak checks that a holder learns who broke its lock, and why, and that only the given place is removed.
func TestBreak(t *testing.T) {
	onEachStore(t, func(f *fixture) {
		ctx := f.Context()
		hold := f.lock(f.mutex(f.session, "one"))
		by := Holder{Host: "h", Identity: "i", Reason: "web1 burnt down"}
		place := Place{Key: hold.Key(), Revision: hold.entry.revision, Lease: f.session.Lease()}
		if err := places.NewEditor(f.client).Ask(ctx, places.Place{Key: place.Key, Revision: place.Revision, Lease: place.Lease}, keys.Holder{Reason: "upgrade"}); err != nil {
			f.Fatal(err)
		}
		<-hold.ReleaseAsked() // the holder watches its key
		if err := Tools.Break(ctx, f.client, hold.Key(), hold.entry.revision+1, by); !errors.Is(err, ErrKeyDeleted) {
			f.Errorf("Break with another revision: %v, want ErrKeyDeleted", err)
		}
		if err := Tools.Break(ctx, f.client, hold.Key(), hold.entry.revision, by); err != nil {
			f.Fatal(err)
		}
		<-hold.Context().Done()
		if got := hold.Asker(); got.Reason != by.Reason || got.Identity != by.Identity {
			f.Errorf("the holder got %+v as the asker", got)
		}
		if err := Tools.Break(ctx, f.client, hold.Key(), hold.entry.revision, by); !errors.Is(err, ErrKeyDeleted) {
			f.Errorf("second Break: %v, want ErrKeyDeleted", err)
		}
	})
}

// TestBreakThatNoWatchReports checks that a holder learns the reason although it only finds its key gone.
func TestBreakThatNoWatchReports(t *testing.T) {
	deaf := grpc.WithChainStreamInterceptor(func(ctx context.Context, desc *grpc.StreamDesc, cc *grpc.ClientConn, method string, streamer grpc.Streamer, opts ...grpc.CallOption) (grpc.ClientStream, error) {
		if method == pb.Watch_Watch_FullMethodName {
			<-ctx.Done()
		}
		return streamer(ctx, desc, cc, method, opts...)
	})
	onEachStore(t, func(f *fixture) {
		s := openSession(f, dial(f, f.client.Endpoints()[0], deaf), 60)
		for _, options := range []*MutexOptions{f.options, {BothLayouts: true}} {
			m := NewMutex(s, keys.NewAttempt(), options)
			hold := f.lock(m)
			places, err := m.Places(f.Context())
			if err != nil {
				f.Fatal(err)
			}
			if err := f.session.Break(f.Context(), places[0], "it hangs"); err != nil {
				f.Fatal(err)
			}
			if err := hold.Verify(f.Context()); !errors.Is(err, ErrKeyDeleted) || hold.Asker() == nil || hold.Asker().Reason != "it hangs" {
				f.Errorf("with %+v, the hold ends with %v and the asker %v", options, err, hold.Asker())
			}
		}
	})
}

// TestBreakBarrier checks that a broken barrier is open.
func TestBreakBarrier(t *testing.T) {
	onEachStore(t, func(f *fixture) {
		ctx := f.Context()
		prefix := f.options.Prefix + "/barriers"
		b := NewBarrier(f.session, "a/b", &BarrierOptions{Prefix: prefix, Reason: "migration"})
		if err := b.Hold(ctx); err != nil {
			f.Fatal(err)
		}
		closed, err := listKind(ctx, f.client, "barrier", prefix)
		if err != nil || len(closed) != 1 || closed[0].Name != "a/b" || closed[0].Places[0].Holder.Reason != "migration" {
			f.Fatalf("ListBarriers = %+v, %v", closed, err)
		}
		if err := f.session.Break(ctx, closed[0].Places[0], "enough"); err != nil {
			f.Fatal(err)
		}
		if err := b.Wait(ctx); err != nil {
			f.Error(err)
		}
		if closed, err := listKind(ctx, f.client, "barrier", prefix); err != nil || len(closed) != 0 {
			f.Errorf("ListBarriers after Break = %+v, %v, want none", closed, err)
		}
	})
}

// TestBreakLeavesOtherKeysAlone checks that Break deletes no other keys, whatever their names.
func TestBreakLeavesOtherKeysAlone(t *testing.T) {
	f := newFixture(t)
	for _, key := range []string{"data", "data/closed", "data/1f"} {
		put, err := f.client.Put(t.Context(), key, "v")
		if err != nil {
			t.Fatal(err)
		}
		if err := Tools.Break(t.Context(), f.client, key, put.Header.Revision, Holder{}); !errors.Is(err, ErrKeyDeleted) {
			t.Errorf("Break of %s: %v, want ErrKeyDeleted", key, err)
		}
		if got, err := f.client.Get(t.Context(), key); err != nil || len(got.Kvs) != 1 {
			t.Errorf("Break deleted %s: %v", key, err)
		}
	}
}
