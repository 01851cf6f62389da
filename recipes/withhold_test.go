package recipes

import (
	"context"
	"errors"
	"strings"
	"testing"

	clientv3 "go.etcd.io/etcd/client/v3"
	"go.etcd.io/etcd/client/v3/namespace"

	"github.com/coordd/coordd/recipes/fence"
)

func TestWithHoldPassesGuardAndToken(t *testing.T) {
	onEachStore(t, func(f *fixture) {
		semaphore := f.semaphore(f.session, 2)
		for what, with := range map[string]func(context.Context, func(context.Context, *Hold) error) error{
			"mutex":   f.mutex(f.session, "one").WithHold,
			"rwmutex": f.rw(f.session, "two").WithHold,
			"semaphore": func(ctx context.Context, f func(context.Context, *Hold) error) error {
				return semaphore.WithHold(ctx, 2, f)
			},
		} {
			err := with(f.Context(), func(ctx context.Context, h *Hold) error {
				if token, ok := fence.FromContext(ctx); !ok || token != h.Token() {
					f.Errorf("%s: the context has the token %s, want %s", what, token, h.Token())
				}
				resp, err := f.client.Txn(ctx).If(h.Guard()).Then(clientv3.OpGet("/")).Commit()
				if err == nil && !resp.Succeeded {
					err = errors.New("the guard failed")
				}
				return err
			})
			if err != nil {
				f.Errorf("%s: WithHold: %v", what, err)
			}
		}
	})
}

// A function within Do that waits for a lock that it holds would wait until its context ends.
func TestNestedLockIsAnError(t *testing.T) {
	f := newFixture(t)
	m, rw, s := f.mutex(f.session, "one"), f.rw(f.session, "one"), f.semaphore(f.session, 3)
	err := m.Do(t.Context(), func(ctx context.Context, _ fence.Token) error {
		nothing := func(context.Context, fence.Token) error { return nil }
		for what, err := range map[string]error{
			"the mutex":     m.Do(ctx, nothing),
			"as a writer":   rw.Do(ctx, nothing),
			"as a reader":   rw.RDo(ctx, nothing),
			"with LockAll":  second(LockAll(ctx, f.mutex(f.session, "two"), m)),
			"with TryLock":  second(m.TryLock(ctx)),
			"another mutex": f.mutex(f.session, "two").Do(ctx, nothing),
		} {
			want := ErrAlreadyHeld
			switch what {
			case "with TryLock":
				want = ErrLocked
			case "another mutex":
				want = nil
			}
			if !errors.Is(err, want) {
				t.Errorf("%s within Do: %v, want %v", what, err, want)
			}
		}
		return nil
	})
	if err != nil {
		t.Error(err)
	}
	err = s.Do(t.Context(), 2, func(ctx context.Context, _ fence.Token) error {
		f.unlock(f.mustHold(s.Acquire(ctx, 1)))
		_, err := s.Acquire(ctx, 2)
		return err
	})
	if !errors.Is(err, ErrAlreadyHeld) {
		t.Errorf("Acquire of 2 within Do of 2, with 3 slots: %v, want ErrAlreadyHeld", err)
	}
	if err := rw.RDo(t.Context(), func(ctx context.Context, _ fence.Token) error {
		return rw.RDo(ctx, func(context.Context, fence.Token) error { return nil })
	}); err != nil {
		t.Errorf("RDo within RDo: %v", err)
	}
}

// A lock in both layouts competes with the same name in etcd's layout.
func TestNestedLockInAnotherLayoutIsAnError(t *testing.T) {
	f := newFixture(t)
	both := NewMutex(f.session, "nested", &MutexOptions{BothLayouts: true})
	etcds := NewMutex(f.session, "nested", &MutexOptions{EtcdLayout: true})
	for _, m := range [][2]*Mutex{{both, etcds}, {etcds, both}} {
		err := m[0].Do(t.Context(), func(ctx context.Context, _ fence.Token) error {
			return m[1].Do(ctx, func(context.Context, fence.Token) error { return nil })
		})
		if !errors.Is(err, ErrAlreadyHeld) {
			t.Errorf("Do within Do = %v, want %v", err, ErrAlreadyHeld)
		}
		if _, err := LockAll(t.Context(), m[0], m[1]); err == nil {
			t.Error("LockAll locked one lock twice")
		}
	}
	below := NewMutex(f.session, "nested/below", &MutexOptions{BothLayouts: true})
	if err := below.Do(t.Context(), func(ctx context.Context, _ fence.Token) error {
		return both.Do(ctx, func(context.Context, fence.Token) error { return nil })
	}); err != nil {
		t.Errorf("Do of lock nested within Do of lock nested/below: %v", err)
	}
}

// A program that holds a lock can take the lock of the same name in another cluster, or in another namespace. It cannot
// take it with another session of the same cluster.
func TestNestedLocksOfSeveralStores(t *testing.T) {
	onEachOwnStore(t, func(f *fixture) {
		away, spaced := newOwnStoreFixtureOn(f.T, strings.TrimPrefix(f.Name(), "TestNestedLocksOfSeveralStores/")), dial(f.T, f.client.Endpoints()[0])
		spaced.KV = namespace.NewKV(spaced.KV, "/space")
		spaced.Watcher = namespace.NewWatcher(spaced.Watcher, "/space")
		spaced.Lease = namespace.NewLease(spaced.Lease, "/space")
		for what, c := range map[string]struct {
			other *Session
			want  error
		}{
			"the same cluster":  {openSession(f.T, f.client, 60), ErrAlreadyHeld},
			"another cluster":   {away.session, nil},
			"another namespace": {openSession(f.T, spaced, 60), nil},
		} {
			one := &SemaphoreOptions{Limit: 1}
			mutex, semaphore := NewMutex(f.session, "deploy", nil), NewSemaphore(f.session, "deploy", one)
			locked := mutex.Do(f.Context(), func(ctx context.Context, _ fence.Token) error {
				return NewMutex(c.other, "deploy", nil).Do(ctx, func(context.Context, fence.Token) error { return nil })
			})
			acquired := semaphore.Do(f.Context(), 1, func(ctx context.Context, _ fence.Token) error {
				return NewSemaphore(c.other, "deploy", one).Do(ctx, 1, func(context.Context, fence.Token) error { return nil })
			})
			holds, all := LockAll(f.Context(), NewMutex(c.other, "deploy", nil), mutex)
			if all == nil {
				all = holds.Unlock(f.Context())
			}
			for which, err := range map[string]error{"lock": locked, "semaphore": acquired, "LockAll": all} {
				if !errors.Is(err, c.want) {
					f.Errorf("%s in %s: %v, want %v", which, what, err, c.want)
				}
			}
		}
	})
}

func second[T any](_ T, err error) error { return err }

func TestResourceMatchesTheToken(t *testing.T) {
	f := newFixture(t)
	long := strings.Repeat("long ", 30)
	etcds := NewMutex(f.session, f.options.Prefix+"/etcd", &MutexOptions{EtcdLayout: true})
	for _, c := range []struct {
		resource string
		hold     *Hold
	}{
		{f.mutex(f.session, "one").Resource(), f.lock(f.mutex(f.session, "one"))},
		{f.mutex(f.session, long).Resource(), f.lock(f.mutex(f.session, long))},
		{etcds.Resource(), f.lock(etcds)},
		{f.semaphore(f.session, 1).Resource(), f.mustHold(f.semaphore(f.session, 1).Acquire(t.Context(), 1))},
		{f.election(f.session).Resource(), f.campaign(f.election(f.session), "v").Hold()},
	} {
		if got := c.hold.Token().Fields().Resource; got != c.resource {
			t.Errorf("Resource = %s, the token has %s", c.resource, got)
		}
	}
	if r := f.mutex(f.session, "").Resource(); r != "" {
		t.Errorf("Resource without a name = %q", r)
	}
}

// A writer that arrives between two nested readers waits for the outer one, so the inner one must not wait for it.
func TestNestedReaderBehindAWriter(t *testing.T) {
	f := newFixture(t)
	rw, m := f.rw(f.session, "one"), f.mutex(f.session, "one")
	var writer <-chan outcome
	err := rw.RDo(t.Context(), func(ctx context.Context, _ fence.Token) error {
		writer = f.lockLater(t.Context(), m)
		f.awaitQueue(m, 2)
		return rw.RDo(ctx, func(context.Context, fence.Token) error { return nil })
	})
	if !errors.Is(err, ErrAlreadyHeld) {
		t.Errorf("RDo within RDo, behind a writer: %v, want ErrAlreadyHeld", err)
	}
	f.unlock(f.await(writer))
}

func TestLeaderContextCarriesTheToken(t *testing.T) {
	f := newFixture(t)
	enough := errors.New("enough")
	err := f.election(f.session).RunForever(t.Context(), "me", func(ctx context.Context, l *Leadership) error {
		if token, ok := fence.FromContext(ctx); !ok || token != l.Token() {
			t.Errorf("the context has the token %s, want %s", token, l.Token())
		}
		return enough
	})
	if !errors.Is(err, enough) {
		t.Error(err)
	}
}
