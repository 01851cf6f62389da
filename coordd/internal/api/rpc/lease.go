package rpc

import (
	"context"
	"errors"
	"math/rand/v2"
	"time"

	"github.com/coordd/coordd/coordd/internal/cluster/raftnode"
	"github.com/coordd/coordd/kvcore"
	"github.com/coordd/coordd/kvcore/lease"
	"github.com/coordd/coordd/proto/coordpb"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/protobuf/proto"
)

// leaseStatusBytes is the approximate size of a lease in a list of leases.
const leaseStatusBytes = 96

// leaderRetryInterval is the time before a request that no leader answered is sent again.
const leaderRetryInterval = 50 * time.Millisecond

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

// Await implements LeaderLeases.Await for callers that may block their goroutine.
func Await(ctx context.Context, done <-chan struct{}) error {
	select {
	case <-done:
		return nil
	case <-ctx.Done():
		return ctx.Err()
	}
}

// Renew restarts the TTL of a lease and returns the TTL in seconds, or 0 if the lease does not exist. After an error,
// this member may not be the leader: the cluster does not count the lease as renewed.
func (l LeaderLeases) Renew(ctx context.Context, id int64) (ttlSeconds int64, err error) {
	// A missing lease may be granted but not yet applied here. asLeader waits until it is applied, so the second look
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

func (s *etcdServer) LeaseGrant(ctx context.Context, r *pb.LeaseGrantRequest) (*pb.LeaseGrantResponse, error) {
	for r.ID == 0 {
		r.ID = rand.Int64()
	}
	r.TTL = max(r.TTL, s.MinLeaseTTLSeconds)
	whose := s.ShareOf(ctx)
	if !s.grants.reserve(whose) {
		return nil, errTooManyLeases
	}
	defer s.grants.granted(r.ID, whose)
	return propose[*pb.LeaseGrantResponse](ctx, s.Server, r)
}

func (s *etcdServer) LeaseRevoke(ctx context.Context, r *pb.LeaseRevokeRequest) (*pb.LeaseRevokeResponse, error) {
	return propose[*pb.LeaseRevokeResponse](ctx, s.Server, r)
}

// leaderLeases answers requests about leases if this member leads.
func (s *Server) leaderLeases() LeaderLeases {
	return LeaderLeases{Node: s.Node, Table: s.Store.Leases(), Now: s.Now, Await: Await}
}

// askLeader calls ask with the leader's id until ask succeeds, ctx ends, or the request timeout is over. When the leader
// changes, it cancels the call and asks the next one.
func (s *Server) askLeader(ctx context.Context, ask func(ctx context.Context, leader uint64) error) error {
	if s.Node.Status().IsLeader() { // it answers in time, and a timeout would cost as much as the answer
		if _, err := s.askLeaderOnce(ctx, ask); err == nil || errors.Is(err, raftnode.ErrStopped) {
			return err
		}
	}
	ctx, cancel := context.WithTimeoutCause(ctx, s.RequestTimeout, raftnode.ErrTimeout)
	defer cancel()
	for {
		changed := s.Node.Changed()
		leader, err := s.askLeaderOnce(ctx, ask)
		if err == nil || errors.Is(err, raftnode.ErrStopped) {
			return err
		}
		select {
		case <-changed:
		case <-time.After(leaderRetryInterval):
		case <-ctx.Done():
			if cause := context.Cause(ctx); !errors.Is(cause, raftnode.ErrTimeout) || leader != 0 {
				return cause
			}
			return raftnode.ErrNoLeader
		}
	}
}

// askLeaderOnce calls ask with the present leader, and with a context that ends when the leader changes.
func (s *Server) askLeaderOnce(ctx context.Context, ask func(ctx context.Context, leader uint64) error) (leader uint64, err error) {
	ctx, cancel := s.Node.UntilChanged(ctx)
	defer cancel()
	if leader = s.Node.Status().Leader; leader == 0 {
		return 0, raftnode.ErrNoLeader
	}
	return leader, ask(ctx, leader)
}

func (s *etcdServer) LeaseTimeToLive(ctx context.Context, r *pb.LeaseTimeToLiveRequest) (*pb.LeaseTimeToLiveResponse, error) {
	if _, err := s.prepare(ctx, r, false); err != nil {
		return nil, err
	}
	response := &pb.LeaseTimeToLiveResponse{Header: s.header(s.Store.Revision()), ID: r.GetID()}
	err := s.askLeader(ctx, func(ctx context.Context, leader uint64) (err error) {
		if leader == s.MemberID {
			response.TTL, response.GrantedTTL, err = s.leaderLeases().TimeToLive(ctx, r.GetID())
		} else {
			var theirs *coordpb.LeaseTimeToLiveResponse
			theirs, err = s.Member(leader).LeaseTimeToLive(ctx, &coordpb.LeaseTimeToLiveRequest{Id: r.GetID()})
			response.TTL, response.GrantedTTL = theirs.GetRemainingTtlSeconds(), theirs.GetGrantedTtlSeconds()
		}
		return err
	})
	if err != nil || !r.GetKeys() {
		return response, err
	}
	// The keys of the lease may have changed while the leader answered.
	return response, s.read(ctx, r, true, func() error {
		response.Keys = keysOf(s.Store.Leases(), r.GetID())
		return nil
	})
}

func (s *etcdServer) LeaseLeases(ctx context.Context, r *pb.LeaseLeasesRequest) (*pb.LeaseLeasesResponse, error) {
	return query(ctx, s.Server, r, false, func(options kvcore.ReadOptions) (*pb.LeaseLeasesResponse, error) {
		header, ids := s.header(s.Store.Revision()), s.Store.Leases().List()
		if err := options.Budget.Spend(len(ids) * leaseStatusBytes); err != nil {
			return nil, err
		}
		return &pb.LeaseLeasesResponse{Header: header, Leases: statuses(ids)}, nil
	})
}

func keysOf(leases *lease.Table, id int64) (keys [][]byte) {
	for _, key := range leases.Keys(lease.ID(id)) {
		keys = append(keys, []byte(key))
	}
	return keys
}

func statuses(ids []lease.ID) (all []*pb.LeaseStatus) {
	for _, id := range ids {
		all = append(all, &pb.LeaseStatus{ID: int64(id)})
	}
	return all
}
