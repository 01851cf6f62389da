package recipes

import (
	"context"
	"errors"
	"sync"
	"testing"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"

	"github.com/coordd/coordd/recipes/internal/keys"
)

// borrow returns another session over the fixture's lease, as a server has for each call of its client.
func (f *fixture) borrow(o *SessionOptions) *Session {
	f.Helper()
	s, err := BorrowSession(f.Context(), f.client, f.session.Lease(), f.session.epoch.Number, o)
	if err != nil {
		f.Fatal(err)
	}
	f.Cleanup(func() { s.Close() })
	return s
}

// acquireKind acquires what has one holder, by an attempt's name or without one.
func (f *fixture) acquireKind(ctx context.Context, s *Session, kind Kind, attempt string) (*Hold, error) {
	switch kind.Name {
	case lockKind:
		return NewMutex(s, "n", &MutexOptions{Prefix: kind.Prefix, Attempt: attempt}).Lock(ctx)
	case semaphoreKind:
		return NewSemaphore(s, "n", &SemaphoreOptions{Prefix: kind.Prefix, Attempt: attempt, Limit: 1}).Acquire(ctx, 1)
	}
	l, err := NewElection(s, "n", &ElectionOptions{Prefix: kind.Prefix, Attempt: attempt}).Campaign(ctx, "v")
	if err != nil {
		return nil, err
	}
	return l.Hold(), nil
}

// leaveWaiting puts an attempt into the queue, by a borrowed session whose call ends there.
func (f *fixture) leaveWaiting(kind Kind, attempt string) {
	f.Helper()
	ctx, cancel := context.WithCancel(f.Context())
	s := f.borrow(&SessionOptions{Notify: func(Event) { cancel() }})
	if _, err := f.acquireKind(ctx, s, kind, attempt); !errors.Is(err, context.Canceled) {
		f.Fatalf("the waiter returned %v", err)
	}
	s.Close()
}

// Withdraw has read that the attempt waits, or has no key. Before its removal arrives, another process reports a grant.
func TestWithdrawRemovesNoGrant(t *testing.T) {
	for _, kind := range Tools.Kinds()[:3] {
		for _, waited := range []bool{true, false} {
			var faults faults
			f, attempt := newFixture(t, faults.option()), keys.NewAttempt()
			kind.Prefix = f.options.Prefix
			first := f.mustHold(f.acquireKind(f.Context(), f.session, kind, ""))
			if waited {
				f.leaveWaiting(kind, attempt)
			}
			var granted *Hold
			var once sync.Once
			faults.set(func(ctx context.Context, req *pb.TxnRequest, send func(context.Context) error) error {
				if isRemoval(req) {
					once.Do(func() {
						faults.set(nil)
						f.unlock(first)
						granted = f.mustHold(f.acquireKind(f.Context(), f.borrow(nil), kind, attempt))
					})
				}
				return send(ctx)
			})
			a := NewAttempt(f.borrow(nil), kind, "n", attempt)
			if holds, err := a.Withdraw(f.Context()); !holds || err != nil || granted.Verify(f.Context()) != nil {
				t.Fatalf("%s, waited %t: Withdraw returned %t, %v; the grant is %v", kind.Name, waited, holds, err, granted.Verify(f.Context()))
			}
			if existed, err := a.Release(f.Context()); !existed || err != nil {
				t.Errorf("%s: Release returned %t, %v", kind.Name, existed, err)
			}
			if _, err := f.acquireKind(f.Context(), f.borrow(nil), kind, attempt); !errors.Is(err, ErrKeyDeleted) {
				t.Errorf("%s: after the release, the attempt returned %v", kind.Name, err)
			}
		}
	}
}

// Without a tombstone, a late copy of the attempt can still be granted. The caller must not hear that it is over.
func TestWithdrawWithoutSpace(t *testing.T) {
	var faults faults
	f, attempt := newFixture(t, faults.option()), keys.NewAttempt()
	kind, m := Kind{lockKind, f.options.Prefix}, f.mutex(f.session, "n")
	f.lock(m)
	f.leaveWaiting(kind, attempt)
	f.awaitQueue(m, 2)
	faults.set(func(ctx context.Context, req *pb.TxnRequest, send func(context.Context) error) error {
		for _, op := range req.Success {
			if op.GetRequestPut() != nil {
				return rpctypes.ErrGRPCNoSpace
			}
		}
		return send(ctx)
	})
	if holds, err := NewAttempt(f.borrow(nil), kind, "n", attempt).Withdraw(f.Context()); holds || !errors.Is(err, rpctypes.ErrNoSpace) {
		t.Errorf("Withdraw returned %t, %v; want no space", holds, err)
	}
	f.awaitQueue(m, 1)
}

func TestAttemptRefusesBadArguments(t *testing.T) {
	f := newFixture(t)
	lock := Tools.Kinds()[0]
	for _, a := range []*Attempt{
		NewAttempt(f.session, lock, "n", ""), NewAttempt(f.session, lock, "n", "../x"), NewAttempt(f.session, lock, "", keys.NewAttempt()),
		NewAttempt(f.session, Tools.Kinds()[3], "n", keys.NewAttempt()), NewAttempt(f.session, Kind{}, "n", keys.NewAttempt()),
	} {
		if existed, err := a.Release(f.Context()); existed || err == nil {
			t.Errorf("Release of %s returned %t, %v", a.of.path, existed, err)
		}
	}
}
