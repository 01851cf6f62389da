package recipes

import (
	"context"
	"errors"
	"testing"

	"github.com/coordd/coordd/recipes/fence"
)

func (f *fixture) rw(s *Session, name string) *RWMutex { return NewRWMutex(s, name, f.options) }

// mustHold returns a hold or fails the test.
func (f *fixture) mustHold(h *Hold, err error) *Hold {
	f.Helper()
	if err != nil {
		f.Fatal(err)
	}
	return h
}

// later acquires on another goroutine and delivers the outcome.
func (f *fixture) later(acquire func(context.Context) (*Hold, error)) <-chan outcome {
	done := make(chan outcome, 1)
	go func() {
		h, err := acquire(f.Context())
		done <- outcome{h, err}
	}()
	return done
}

func (f *fixture) await(later <-chan outcome) *Hold {
	f.Helper()
	o := <-later
	return f.mustHold(o.hold, o.err)
}

func (f *fixture) waits(later <-chan outcome) {
	f.Helper()
	select {
	case o := <-later:
		f.Fatalf("the call did not wait, it returned %v, %v", o.hold, o.err)
	default:
	}
}

func TestReadersShareAndWritersExclude(t *testing.T) {
	onEachStore(t, func(f *fixture) {
		rw, other := f.rw(f.session, "one"), f.rw(openSession(f.T, f.client, 60), "one")
		ctx := f.Context()
		first, second := f.mustHold(rw.RLock(ctx)), f.mustHold(other.RLock(ctx))
		if _, err := rw.TryLock(ctx); !errors.Is(err, ErrLocked) {
			f.Fatalf("TryLock with two readers: %v, want ErrLocked", err)
		}
		writer := f.later(rw.Lock)
		f.awaitQueue(f.mutex(f.session, "one"), 4) // a writer has two keys
		if _, err := other.TryRLock(ctx); !errors.Is(err, ErrLocked) {
			f.Fatalf("TryRLock behind a waiting writer: %v", err)
		}
		third := f.later(other.RLock)
		f.awaitQueue(f.mutex(f.session, "one"), 5)
		f.unlock(first)
		f.waits(writer)
		f.unlock(second)
		w := f.await(writer)
		f.waits(third)
		if w.Token().Fields().Mode != fence.Exclusive {
			f.Errorf("the writer's token is %s", w.Token())
		}
		f.unlock(w)
		r := f.await(third)
		if mode := r.Token().Fields().Mode; mode != fence.Shared || r.Token().Revision() <= w.Token().Revision() {
			f.Errorf("the reader's token is %s after %s", r.Token(), w.Token())
		}
		f.unlock(r)
		if left := f.queue(f.mutex(f.session, "one")); len(left) != 0 {
			f.Errorf("the queue still has keys: %v", left)
		}
	})
}

func TestMutexAndRWMutexOfANameExclude(t *testing.T) {
	f := newFixture(t)
	m, rw := f.mutex(f.session, "one"), f.rw(f.session, "one")
	h := f.lock(m)
	for what, try := range map[string]func(context.Context) (*Hold, error){"TryLock": rw.TryLock, "TryRLock": rw.TryRLock} {
		if _, err := try(t.Context()); !errors.Is(err, ErrLocked) {
			t.Errorf("%s while the mutex is held: %v, want ErrLocked", what, err)
		}
	}
	f.unlock(h)
	r := f.mustHold(rw.RLock(t.Context()))
	if _, err := m.TryLock(t.Context()); !errors.Is(err, ErrLocked) {
		t.Errorf("TryLock of the mutex with a reader: %v, want ErrLocked", err)
	}
	f.unlock(r)
}

func TestDowngradeLetsReadersInAndNoWriter(t *testing.T) {
	onEachStore(t, func(f *fixture) {
		rw, ctx := f.rw(f.session, "one"), f.Context()
		w := f.mustHold(rw.Lock(ctx))
		reader, writer := f.later(rw.RLock), (<-chan outcome)(nil)
		f.awaitQueue(f.mutex(f.session, "one"), 3)
		writer = f.later(rw.Lock)
		f.awaitQueue(f.mutex(f.session, "one"), 5)
		at := f.revision()
		r := f.mustHold(rw.Downgrade(ctx, w))
		if took := f.commitsSince(at); took != 1 {
			f.Errorf("a downgrade took %d commits, want 1", took)
		}
		if !errors.Is(w.Valid(), ErrUnlocked) {
			f.Errorf("Valid of the writer's hold after Downgrade: %v", w.Valid())
		}
		if got := r.Token(); got.Revision() != w.Token().Revision() || got.Fields().Mode != fence.Shared {
			f.Errorf("the token after Downgrade is %s, the writer's was %s", got, w.Token())
		}
		beside := f.await(reader)
		f.waits(writer)
		f.unlock(r)
		f.waits(writer)
		f.unlock(beside)
		f.unlock(f.await(writer))
	})
}

func TestTryUpgrade(t *testing.T) {
	onEachStore(t, func(f *fixture) {
		rw, ctx := f.rw(f.session, "one"), f.Context()
		a, b := f.mustHold(rw.RLock(ctx)), f.mustHold(rw.RLock(ctx))
		if _, err := rw.TryUpgrade(ctx, a); !errors.Is(err, ErrLocked) {
			f.Fatalf("TryUpgrade with another reader: %v, want ErrLocked", err)
		}
		if err := a.Verify(ctx); err != nil {
			f.Fatalf("Verify after a refused upgrade: %v", err)
		}
		f.unlock(b)
		at := f.revision()
		w := f.mustHold(rw.TryUpgrade(ctx, a))
		if took := f.commitsSince(at); took != 1 {
			f.Errorf("an upgrade took %d commits, want 1", took)
		}
		if w.Token().Revision() <= b.Token().Revision() || w.Token().Fields().Mode != fence.Exclusive {
			f.Errorf("the token after TryUpgrade is %s, the last reader's was %s", w.Token(), b.Token())
		}
		if _, err := rw.TryRLock(ctx); !errors.Is(err, ErrLocked) {
			f.Errorf("TryRLock after an upgrade: %v, want ErrLocked", err)
		}
		r := f.mustHold(rw.Downgrade(ctx, w))
		if r.Token().Revision() != w.Token().Revision() {
			f.Errorf("the token after Downgrade is %s, the writer's was %s", r.Token(), w.Token())
		}
		f.unlock(r)
		if left := f.queue(f.mutex(f.session, "one")); len(left) != 0 {
			f.Errorf("the queue still has keys: %v", left)
		}
	})
}

// If somebody deletes only the writer's key, readers get the lock, and the writer learns that it has lost it.
func TestD4WriterWhoseKeyIsDeletedHasLost(t *testing.T) {
	f := newFixture(t)
	rw := f.rw(f.session, "one")
	w := f.mustHold(rw.Lock(t.Context()))
	if _, err := f.client.Delete(t.Context(), w.Key()); err != nil {
		t.Fatal(err)
	}
	<-w.Context().Done()
	if cause := context.Cause(w.Context()); !errors.Is(cause, ErrKeyDeleted) {
		t.Errorf("the hold ended with %v", cause)
	}
	if err := w.Unlock(t.Context()); !errors.Is(err, ErrLost) {
		t.Errorf("Unlock: %v", err)
	}
	f.unlock(f.mustHold(rw.TryLock(t.Context())))
}

// A writer's session ends while it waits. When the reader ahead releases, that writer must not get the lock.
func TestD4DeadSessionsWriterIsNotLetIn(t *testing.T) {
	f := newFixture(t)
	r := f.mustHold(f.rw(f.session, "one").RLock(t.Context()))
	dead := openSession(t, f.client, 60)
	writer := f.later(f.rw(dead, "one").Lock)
	f.awaitQueue(f.mutex(f.session, "one"), 3)
	if _, err := f.client.Revoke(t.Context(), dead.Lease()); err != nil {
		t.Fatal(err)
	}
	f.unlock(r)
	if o := <-writer; !errors.Is(o.err, ErrLost) {
		t.Fatalf("Lock of an expired session returned %v, %v", o.hold, o.err)
	}
}
