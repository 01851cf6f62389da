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

// undecided stands in place of the TTL of a lease that is neither renewed nor known to be gone.
const undecided = -1

// errUndecided is the error of a single renewal that is undecided. A lease that has expired but is not revoked yet may
// survive: if the leader fails, its revocation may be lost.
var errUndecided = errors.New("rpc: the lease cannot be renewed right now")

// Renew answers a request of the method LeaseRenew, which peer.proto documents. After an error, this member may not be
// the leader: the cluster counts no lease of the request as renewed.
func (l LeaderLeases) Renew(ctx context.Context, r *coordpb.LeaseRenewRequest) (*coordpb.LeaseRenewResponse, error) {
	if len(r.GetIds()) > 0 {
		ttls, err := l.renewAll(ctx, r.GetIds(), r.GetMayWrite())
		return &coordpb.LeaseRenewResponse{TtlsSeconds: ttls}, err
	}

	ttls, err := l.renewAll(ctx, []int64{r.GetId()}, true)
	if err != nil {
		return nil, err
	}
	if ttls[0] == undecided {
		return nil, errUndecided
	}
	return &coordpb.LeaseRenewResponse{TtlSeconds: ttls[0]}, nil
}

// renewAll restarts the TTLs of leases under one proof that this member leads. For each lease, it returns the TTL in
// seconds, 0 if the lease does not exist, or undecided. Without mayWrite it never waits for a log entry, and the leases
// that have a checkpoint are undecided.
func (l LeaderLeases) renewAll(ctx context.Context, ids []int64, mayWrite bool) (ttlsSeconds []int64, err error) {
	ttlsSeconds = make([]int64, len(ids))
	err = l.asLeader(ctx, func(term uint64) error {
		now, renewed := l.Now(), make([]lease.ID, 0, len(ids))
		for i, id := range ids {
			ttl, err := l.Table.Renew(lease.ID(id), now)
			if errors.Is(err, lease.ErrNotFound) {
				continue
			}
			if err != nil {
				return err
			}
			ttlsSeconds[i], renewed = ttl, append(renewed, lease.ID(id))
		}

		if mayWrite {
			if err := l.restore(ctx, renewed, term); err != nil {
				return err
			}
		}
		l.withholdShortened(ids, ttlsSeconds)
		return nil
	})
	if err != nil {
		return nil, err
	}
	l.withholdShortened(ids, ttlsSeconds) // another leader's checkpoint may have been applied meanwhile

	// The proof has waited until all earlier grants and revocations were applied here. So a lease that is missing now does
	// not exist, even if the table still had it for the renewal.
	for i, id := range ids {
		switch current, exists := l.Table.Lookup(lease.ID(id)); {
		case !exists:
			ttlsSeconds[i] = 0
		case ttlsSeconds[i] != current.TTLSeconds: // it has just been granted, or has expired and waits for its revocation
			ttlsSeconds[i] = undecided
		}
	}
	return ttlsSeconds, nil
}

// withholdShortened makes the renewals of leases undecided for which the log may hold less than the full TTL: the next
// leader starts from the TTL in the log.
func (l LeaderLeases) withholdShortened(ids, ttlsSeconds []int64) {
	for i, id := range ids {
		if _, shortened, _ := l.Table.Shortened(lease.ID(id)); shortened {
			ttlsSeconds[i] = undecided
		}
	}
}

// restore proposes one entry that gives the full TTL back to all renewed leases for which the log may hold a shorter one.
func (l LeaderLeases) restore(ctx context.Context, renewed []lease.ID, term uint64) error {
	request := &coordpb.LeaseCheckpointRequest{Term: term}
	numbers := map[lease.ID]uint64{} // of the checkpoints that the request undoes
	for _, id := range renewed {
		number, shortened, proposing := l.Table.Shortened(id)
		for proposing != nil { // the request must follow the checkpoint in the log
			if err := l.Await(ctx, proposing); err != nil {
				return err
			}
			number, shortened, proposing = l.Table.Shortened(id)
		}
		if shortened {
			numbers[id] = number
			request.Checkpoints = append(request.Checkpoints, &coordpb.LeaseCheckpoint{Id: int64(id)})
		}
	}
	if len(numbers) == 0 {
		return nil
	}

	// The entry has no effect in another term, and then asLeader fails.
	if _, err := l.Node.Propose(ctx, request); err != nil {
		return err
	}
	for id, number := range numbers {
		l.Table.Restored(id, number)
	}
	return nil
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
