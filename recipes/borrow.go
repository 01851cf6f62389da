package recipes

import (
	"context"
	"errors"
	"math"

	clientv3 "go.etcd.io/etcd/client/v3"
)

// BorrowSession returns a session over a lease that its owner renews, for a server that acquires on the owner's behalf;
// nil options mean defaults. epoch is that of the store when the lease was granted: after a change the error is a
// *LostError. ctx applies only to the start.
//
// Several borrowed sessions, in several processes, may continue the same named attempt at the same time, and any of them
// may have reported a grant to the owner. So an acquisition that fails leaves its keys in the store: Attempt removes
// them. Close leaves the lease as it is. Valid reports only whether the session has ended; the owner counts the time.
func BorrowSession(ctx context.Context, client *clientv3.Client, lease clientv3.LeaseID, epoch uint64, o *SessionOptions) (*Session, error) {
	s, err := prepareSession(client, o, localClock())
	if err != nil {
		return nil, err
	}
	if s.options.LockDelay != 0 {
		return nil, errors.New("recipes: a session with a lock delay cannot be borrowed")
	}
	s.lease, s.borrowed = lease, true
	s.deadline.Store(math.MaxInt64)
	s.onCoordd.Store(client.ActiveConnection() == nil)
	if err := s.untilAnswered(ctx, s.readEpoch); err != nil {
		return nil, err
	}
	if s.epoch.denied != nil {
		return nil, s.epoch.denied
	}
	if s.epoch.Number != epoch {
		s.end(ErrEpochChanged)
		return nil, context.Cause(s.ctx)
	}
	s.spawn(s.listen)
	return s, nil
}
