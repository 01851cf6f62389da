package recipes

import (
	"context"
	"errors"
	"math"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/coordd/coordd/recipes/internal/txn"
)

// The files server_*.go have what is exported only for coordd's own programs: the lock services of its members, coordctl
// and locksmith. These calls need the inside of a session or an entry, so they cannot be in package admin.

// errAttached refuses acquisitions in our own layout. An attached session would not look after them, and it has not read
// the epoch.
var errAttached = errors.New("recipes: an attached session acquires in etcd's layout only")

// AttachSession is for coordd's own programs. It returns a session for one call of a client that renews the lease itself.
// With clientv3.NoLease, the session can only read. It ends with ctx and by Close, and both leave the lease as it is.
//
// Valid reports only whether the session has ended, and Hold.Context does not end when the key is deleted. The session repeats a
// request at most as [Hedge] does. It acquires in etcd's layout only, where a second attempt of a lease joins the first.
func AttachSession(ctx context.Context, client *clientv3.Client, lease clientv3.LeaseID) *Session {
	s := baseSession(ctx, client, func() time.Duration { return 0 })
	s.kind, s.lease = attachedLease, lease
	s.epoch.denied = errAttached
	s.deadline.Store(math.MaxInt64)
	return s.start()
}

// BorrowSession is for coordd's own programs. It returns a session that acquires for a client that renews the lease itself.
// epoch is that of the store when the lease was granted: after a change the error is a *LostError. ctx applies only to the start.
//
// Several processes may continue the same named attempt at the same time. So an acquisition that fails leaves its keys in the
// store, until [Attempt] removes them. Close leaves the lease as it is, and Valid reports only whether the session has ended.
func BorrowSession(ctx context.Context, client *clientv3.Client, lease clientv3.LeaseID, epoch uint64, o *SessionOptions) (*Session, error) {
	s, err := prepareSession(client, o, localClock())
	if err != nil {
		return nil, err
	}
	if s.options.LockDelay != 0 {
		return nil, errors.New("recipes: a session with a lock delay cannot be borrowed")
	}
	s.kind, s.lease = borrowedLease, lease
	s.deadline.Store(math.MaxInt64)
	s.store.isCoordd.Store(client.ActiveConnection() == nil)

	if err := s.store.repeatWhileAway(ctx, s.readEpoch); err != nil {
		return nil, err
	}
	if s.epoch.denied != nil {
		return nil, s.epoch.denied
	}
	if s.epoch.Number != epoch {
		s.end(ErrEpochChanged)
		return nil, context.Cause(s.ctx)
	}
	return s.start(), nil
}

// Client is for coordd's own programs. It returns the client with which the session was opened.
func (s *Session) Client() *clientv3.Client { return s.client }

// Host is for coordd's own programs. It returns the name under which others see the session's machine.
func (s *Session) Host() string { return s.host }

// Commit is for coordd's own programs. It sends a transaction that is safe to repeat, until the store answers or ctx ends.
func (s *Session) Commit(ctx context.Context, conditions []clientv3.Cmp, ops ...clientv3.Op) (*clientv3.TxnResponse, error) {
	isChange := len(conditions) > 0 // a write without a condition would not be safe to repeat
	return s.store.commit(ctx, txn.Txn{If: conditions, Then: ops, Urgent: isChange})
}
