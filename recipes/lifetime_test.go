package recipes

import (
	"context"
	"errors"
	"testing"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/coordd/coordd/recipes/fence"
	"github.com/coordd/coordd/recipes/internal/keys"
)

func TestResumedSessionKeepsItsHold(t *testing.T) {
	onEachStore(t, func(f *fixture) {
		ctx := f.Context()
		attempt := keys.NewAttempt()
		options := &MutexOptions{Prefix: f.options.Prefix, Attempt: attempt}
		first := openSession(f.T, f.client, 60)
		before := f.mustHold(NewMutex(first, "one", options).Lock(ctx))
		first.Detach()
		if err := before.Valid(); !errors.Is(err, ErrLost) {
			f.Errorf("Valid of a detached hold: %v, want ErrLost", err)
		}
		second, err := ResumeSession(ctx, f.client, first.Lease(), nil)
		if err != nil {
			f.Fatal(err)
		}
		defer second.Close()
		at := f.revision()
		after := f.mustHold(NewMutex(second, "one", options).Lock(ctx))
		if after.Token() != before.Token() || f.commitsSince(at) != 0 {
			f.Errorf("the resumed token is %s, want %s without a commit", after.Token(), before.Token())
		}
		if _, err := NewMutex(f.session, "one", options).Lock(ctx); !errors.Is(err, ErrAttemptTaken) {
			f.Errorf("Lock with another session's attempt: %v, want ErrAttemptTaken", err)
		}
		f.unlock(after)
		f.unlock(f.mustHold(f.mutex(f.session, "one").TryLock(ctx)))
	})
}

func TestResumedSemaphoreAndElection(t *testing.T) {
	f := newFixture(t)
	first := openSession(t, f.client, 60)
	s := func(session *Session, attempt string) *Semaphore {
		return NewSemaphore(session, "one", &SemaphoreOptions{Prefix: f.semaphores(), Limit: 2, Attempt: attempt})
	}
	e := func(session *Session, attempt string) *Election {
		return NewElection(session, "one", &ElectionOptions{Prefix: f.options.Prefix, Attempt: attempt})
	}
	held, waits, leads := keys.NewAttempt(), keys.NewAttempt(), keys.NewAttempt()
	before := f.mustHold(s(first, held).Acquire(t.Context(), 2))
	leader := f.campaign(e(first, leads), "a")
	waiting := f.later(acquire(s(first, waits), 2))
	f.awaitWaiting(s(first, ""), 1)
	first.Detach()
	if o := <-waiting; !errors.Is(o.err, ErrLost) {
		t.Fatalf("Acquire of a detached session: %v, want ErrLost", o.err)
	}
	second, err := ResumeSession(t.Context(), f.client, first.Lease(), nil)
	if err != nil {
		t.Fatal(err)
	}
	defer second.Close()
	after := f.mustHold(s(second, held).Acquire(t.Context(), 2))
	if after.Token() != before.Token() {
		t.Errorf("the resumed token is %s, want %s", after.Token(), before.Token())
	}
	if l := f.campaign(e(second, leads), "b"); l.Token() != leader.Token() {
		t.Errorf("the resumed token is %s, want %s", l.Token(), leader.Token())
	}
	if now, err := e(second, "").Leader(t.Context()); err != nil || string(now.KV.Value) != "b" {
		t.Errorf("the leader is %v, %v, want b", now.KV, err)
	}
	resumed := f.later(acquire(s(second, waits), 2))
	f.awaitWaiting(s(second, ""), 1)
	f.unlock(after)
	f.unlock(f.await(resumed))
}

func TestResumeOfAnUnknownLease(t *testing.T) {
	f := newFixture(t)
	if _, err := ResumeSession(t.Context(), f.client, 4711, nil); !errors.Is(err, ErrLeaseGone) {
		t.Errorf("ResumeSession of an unknown lease: %v, want ErrLeaseGone", err)
	}
}

// After a session has ended without a release, only the lease of the lock delay keeps its locks from others.
func TestLockDelay(t *testing.T) {
	onEachStore(t, func(f *fixture) {
		ctx := f.Context()
		s, err := NewSession(ctx, f.client, &SessionOptions{TTLSeconds: 60, LockDelay: time.Minute})
		if err != nil {
			f.Fatal(err)
		}
		defer s.Close()
		f.unlock(f.lock(f.mutex(s, "one"))) // released: no delay
		f.unlock(f.mustHold(f.mutex(f.session, "one").TryLock(ctx)))

		held := f.lock(f.mutex(s, "one"))
		slot := f.mustHold(f.semaphore(s, 1).Acquire(ctx, 1))
		if _, err := f.client.Revoke(ctx, s.Lease()); err != nil {
			f.Fatal(err)
		}
		<-held.Context().Done()
		<-slot.Context().Done()
		if _, err := f.mutex(f.session, "one").TryLock(ctx); !errors.Is(err, ErrLocked) {
			f.Errorf("TryLock within the delay: %v", err)
		}
		places, err := f.mutex(f.session, "one").Places(ctx)
		f.wantPlaces(places, err, "delayed")
		waiting := f.lockLater(ctx, f.mutex(f.session, "one"))
		waitingSlot := f.later(acquire(f.semaphore(f.session, 1), 1))
		f.awaitQueue(f.mutex(f.session, "one"), 2)
		f.waits(waiting)
		f.waits(waitingSlot)
		if _, err := f.client.Revoke(ctx, s.delayLease); err != nil {
			f.Fatal(err)
		}
		f.unlock(f.await(waiting))
		f.unlock(f.await(waitingSlot))
	})
}

// withoutEpochs is a watcher that reports no change of the epoch, as if its events were late.
type withoutEpochs struct{ clientv3.Watcher }

func (d withoutEpochs) Watch(ctx context.Context, key string, opts ...clientv3.OpOption) clientv3.WatchChan {
	if key == EpochKey {
		silent := make(chan clientv3.WatchResponse)
		context.AfterFunc(ctx, func() { close(silent) })
		return silent
	}
	return d.Watcher.Watch(ctx, key, opts...)
}

// After a change of the epoch, an acquisition ends the session and writes nothing, because its token would be too low.
func TestChangedEpochEndsSessions(t *testing.T) {
	f := newOwnStoreFixture(t)
	f.client = dial(t, f.client.Endpoints()[0])
	f.client.Watcher = withoutEpochs{f.client.Watcher}
	f.session = openSession(t, f.client, 60)
	hold := f.lock(f.mutex(f.session, "one"))
	if epoch, _, err := Tools.ReadEpoch(t.Context(), f.client); epoch != hold.Token().Fields().Epoch || err != nil {
		t.Errorf("the token is %s, but the store has epoch %d: %v", hold.Token(), epoch, err)
	}
	f.unlock(hold)
	raised, err := f.client.Put(t.Context(), EpochKey, "7")
	if err != nil {
		t.Fatal(err)
	}
	if _, err := f.mutex(f.session, "one").Lock(t.Context()); !errors.Is(err, ErrEpochChanged) {
		t.Fatalf("Lock after a change of the epoch: %v, want ErrEpochChanged", err)
	}
	if now, err := f.client.Get(t.Context(), EpochKey); err != nil || now.Header.Revision != raised.Header.Revision {
		t.Errorf("the session wrote after the change of the epoch: revision %d, want %d (%v)", now.Header.Revision, raised.Header.Revision, err)
	}
	later := openSession(t, f.client, 60)
	hold = f.lock(f.mutex(later, "one"))
	if epoch := hold.Token().Fields().Epoch; epoch != 7 {
		t.Errorf("the token has epoch %d, want 7", epoch)
	}
	if _, err := f.client.Put(t.Context(), EpochKey, "x"); err != nil {
		t.Fatal(err)
	}
	if s, err := NewSession(t.Context(), f.client, nil); err == nil {
		s.Close()
		t.Error("NewSession with an invalid epoch succeeded")
	}
}

func TestRunBeginsAgainAfterALostSession(t *testing.T) {
	f := newFixture(t)
	var leases []int64
	err := Run(t.Context(), f.client, nil, func(ctx context.Context, s *Session) error {
		if leases = append(leases, int64(s.Lease())); len(leases) == 3 {
			return nil
		}
		if _, err := f.client.Revoke(ctx, s.Lease()); err != nil {
			return err
		}
		_, err := f.mutex(s, "one").Lock(ctx)
		return err
	})
	if err != nil || len(leases) != 3 {
		t.Errorf("Run used the sessions %v, want 3; it returned %v", leases, err)
	}
	if err := Run(t.Context(), f.client, &SessionOptions{TTLSeconds: -1}, nil); err == nil {
		t.Error("Run with a negative TTL succeeded")
	}
}

// Run calls a function again that returned nil because its context ended with the session or the lock.
func TestRunContinuesAfterALoss(t *testing.T) {
	for what, lose := range map[string]func(f *fixture, s *Session, m *Mutex) error{
		"the session is lost": func(f *fixture, s *Session, _ *Mutex) error {
			_, err := f.client.Revoke(f.Context(), s.Lease())
			return err
		},
		"the holder is evicted": func(f *fixture, s *Session, m *Mutex) error {
			places, err := m.Places(f.Context())
			if err != nil {
				return err
			}
			return evict(f.Context(), f.client, places[0])
		},
	} {
		t.Run(what, func(t *testing.T) {
			t.Parallel()
			onEachStore(t, func(f *fixture) {
				runs := 0
				err := Run(f.Context(), f.client, &SessionOptions{TTLSeconds: 2}, func(ctx context.Context, s *Session) error {
					m := f.mutex(s, "one")
					return m.Do(ctx, func(ctx context.Context, _ fence.Token) error {
						if runs++; runs == 2 {
							return nil
						}
						if err := lose(f, s, m); err != nil {
							return err
						}
						<-ctx.Done()
						return nil
					})
				})
				if err != nil || runs != 2 {
					f.Errorf("the function ran %d times, want 2; Run returned %v", runs, err)
				}
			})
		})
	}
}

// A loss stops the function with any error: a command that its context kills fails with "signal: killed".
func TestRunIgnoresErrorsAfterALoss(t *testing.T) {
	onEachStore(t, func(f *fixture) {
		runs, killed := 0, errors.New("signal: killed")
		err := Run(f.Context(), f.client, &SessionOptions{TTLSeconds: 2}, func(ctx context.Context, s *Session) error {
			if runs++; runs == 3 {
				return nil
			}
			if runs == 2 { // the function hears of the loss by the hold
				ctx = f.lock(f.mutex(s, "one")).Context()
			}
			if _, err := f.client.Revoke(f.Context(), s.Lease()); err != nil {
				f.Error(err)
			}
			<-ctx.Done()
			return killed
		})
		if runs != 3 || err != nil {
			f.Errorf("the function ran %d times, want 3; Run returned %v", runs, err)
		}
	})
}

func TestRunEndsWithOtherErrors(t *testing.T) {
	f := newFixture(t)
	broken := errors.New("the work cannot be done")
	for what, fail := range map[string]func(*Session) error{
		"while the session lives": func(*Session) error { return broken },
		"after closing it":        func(s *Session) error { return errors.Join(broken, s.Close()) },
	} {
		err := Run(t.Context(), f.client, nil, func(_ context.Context, s *Session) error { return fail(s) })
		if !errors.Is(err, broken) {
			t.Errorf("%s: %v", what, err)
		}
	}
}
