package etcdapi

import (
	"context"
	"errors"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/coordd/coordd/coordd/internal/cluster/raftnode"
	"github.com/coordd/coordd/kvcore/lease"
	"github.com/coordd/coordd/proto/coordpb"
)

// LeaderLeases answers requests about leases on the leader: only the leader keeps deadlines. Its methods may be
// called concurrently.
type LeaderLeases struct {
	Node interface {
		Status() raftnode.Status
		KnowsAll() bool
		ReadIndex(ctx context.Context) error
		Propose(ctx context.Context, req proto.Message) (proto.Message, error)
	}
	Table *lease.Table
	Now   func() time.Time
	// Await returns nil once done is closed, or the context's error.
	Await func(ctx context.Context, done <-chan struct{}) error
}

// Renew restarts the TTL of a lease and returns the TTL in seconds, or 0 if the lease does not exist. After an error,
// this member may not be the leader: the cluster does not count the lease as renewed.
func (l LeaderLeases) Renew(ctx context.Context, id int64) (ttlSeconds int64, err error) {
	// A missing lease may be granted but not yet applied here. asLeader waits until it is applied, so the second lookup
	// decides.
	for range 2 {
		var found bool
		err := l.asLeader(ctx, func(term uint64) (err error) {
			ttlSeconds, err = l.Table.Renew(lease.ID(id), l.Now())
			if found = err == nil; errors.Is(err, lease.ErrNotFound) {
				return nil
			}
			if err != nil {
				return err
			}
			return l.restore(ctx, id, term)
		})
		if err != nil {
			return 0, err
		}
		if !found {
			continue
		}
		if _, shortened, _ := l.Table.Shortened(lease.ID(id)); shortened {
			return 0, raftnode.ErrNotLeader // another leader's checkpoint was applied meanwhile
		}
		return ttlSeconds, nil
	}
	if _, ok := l.Table.Lookup(lease.ID(id)); ok {
		return 0, errLeaseEnding
	}
	return 0, nil
}

// errLeaseEnding says that a lease has expired but is not revoked yet. It may survive: if the leader fails, its
// revocation may be lost.
var errLeaseEnding = errors.New("rpc: the lease is ending")

// restore proposes a checkpoint with the full TTL for a renewed lease if the log may hold a shorter one: the next
// leader starts from the TTL in the log.
func (l LeaderLeases) restore(ctx context.Context, id int64, term uint64) error {
	for {
		number, shortened, proposing := l.Table.Shortened(lease.ID(id))
		if !shortened {
			return nil
		}
		if proposing == nil {
			// The entry has no effect in another term, and then asLeader fails.
			_, err := l.Node.Propose(ctx, &coordpb.LeaseCheckpointRequest{Term: term, Checkpoints: []*coordpb.LeaseCheckpoint{{Id: id}}})
			if err == nil {
				l.Table.Restored(lease.ID(id), number)
			}
			return err
		}
		if err := l.Await(ctx, proposing); err != nil {
			return err
		}
	}
}

// TimeToLive returns the whole seconds until a lease expires and its granted TTL, or -1 and 0 if the lease does not
// exist.
func (l LeaderLeases) TimeToLive(ctx context.Context, id int64) (remainingSeconds, grantedSeconds int64, err error) {
	if err := l.asLeader(ctx, func(uint64) error { return nil }); err != nil {
		return 0, 0, err
	}
	granted, ok := l.Table.Lookup(lease.ID(id))
	remaining, err := l.Table.Remaining(lease.ID(id), l.Now())
	switch {
	case errors.Is(err, lease.ErrNotFound) || !ok:
		return -1, 0, nil
	case err != nil:
		return 0, 0, err
	}
	return int64(max(remaining, 0) / time.Second), granted.TTLSeconds, nil
}

// asLeader runs f with this member's term. Then it proves that this member led the whole time: it was the leader of
// the same term before f and after a read index round that began after f.
func (l LeaderLeases) asLeader(ctx context.Context, f func(term uint64) error) error {
	before := l.Node.Status()
	if !before.IsLeader() {
		return raftnode.ErrNotLeader
	}
	if l.Table.Term() != before.Term {
		return lease.ErrNotPromoted
	}
	if err := f(before.Term); err != nil {
		return err
	}
	if !l.Node.KnowsAll() {
		if err := l.Node.ReadIndex(ctx); err != nil {
			return err
		}
	}
	if after := l.Node.Status(); !after.IsLeader() || after.Term != before.Term {
		return raftnode.ErrNotLeader
	}
	return nil
}
