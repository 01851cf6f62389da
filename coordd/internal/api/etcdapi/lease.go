package etcdapi

import (
	"context"
	"errors"
	"math/rand/v2"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/coordd/coordd/coordd/internal/api/rpc"
	"github.com/coordd/coordd/coordd/internal/cluster/raftnode"
	"github.com/coordd/coordd/kvcore"
	"github.com/coordd/coordd/kvcore/lease"
	"github.com/coordd/coordd/proto/coordpb"
)

// leaseStatusBytes is the approximate size of a lease in a list of leases.
const leaseStatusBytes = 96

// leaderRetryInterval is the time before a request that no leader answered is sent again.
const leaderRetryInterval = 50 * time.Millisecond

func (s *Services) LeaseGrant(ctx context.Context, r *pb.LeaseGrantRequest) (*pb.LeaseGrantResponse, error) {
	for r.ID == 0 {
		r.ID = rand.Int64()
	}
	r.TTL = max(r.TTL, s.MinLeaseTTLSeconds)
	clientID := s.ClientID(ctx)
	if !s.leaseCounter.Reserve(clientID) {
		return nil, errTooManyLeases
	}
	defer s.leaseCounter.Granted(r.ID, clientID)
	return rpc.Propose[*pb.LeaseGrantResponse](ctx, s.Server, r)
}

func (s *Services) LeaseRevoke(ctx context.Context, r *pb.LeaseRevokeRequest) (*pb.LeaseRevokeResponse, error) {
	return rpc.Propose[*pb.LeaseRevokeResponse](ctx, s.Server, r)
}

// leaderLeases answers requests about leases if this member leads.
func (s *Services) leaderLeases() LeaderLeases {
	return LeaderLeases{Node: s.Node, Table: s.Store.Leases(), Now: s.Now, Await: rpc.Await}
}

// askLeader calls ask with the leader's id until ask succeeds, ctx ends, or the request timeout is over. When the leader
// changes, it cancels the call and asks the next one.
func (s *Services) askLeader(ctx context.Context, ask func(ctx context.Context, leader uint64) error) error {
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
			if cause := context.Cause(ctx); !errors.Is(cause, raftnode.ErrTimeout) {
				return cause
			}
			return timeoutError(leader)
		}
	}
}

// timeoutError returns the error of a request that the leader has not answered in time. leader is 0 if there is none.
func timeoutError(leader uint64) error {
	if leader == 0 {
		return raftnode.ErrNoLeader
	}
	return raftnode.ErrTimeout
}

// askLeaderOnce calls ask with the present leader, and with a context that ends when the leader changes.
func (s *Services) askLeaderOnce(ctx context.Context, ask func(ctx context.Context, leader uint64) error) (leader uint64, err error) {
	ctx, cancel := s.Node.UntilChanged(ctx)
	defer cancel()
	if leader = s.Node.Status().Leader; leader == 0 {
		return 0, raftnode.ErrNoLeader
	}
	return leader, ask(ctx, leader)
}

func (s *Services) LeaseTimeToLive(ctx context.Context, r *pb.LeaseTimeToLiveRequest) (*pb.LeaseTimeToLiveResponse, error) {
	if _, err := s.Prepare(ctx, r, false); err != nil {
		return nil, err
	}
	response := &pb.LeaseTimeToLiveResponse{Header: s.Header(s.Store.Revision()), ID: r.GetID()}
	err := s.askLeader(ctx, func(ctx context.Context, leader uint64) (err error) {
		if leader == s.MemberID {
			response.TTL, response.GrantedTTL, err = s.leaderLeases().TimeToLive(ctx, r.GetID())
		} else {
			var remote *coordpb.LeaseTimeToLiveResponse
			remote, err = s.Member(leader).LeaseTimeToLive(ctx, &coordpb.LeaseTimeToLiveRequest{Id: r.GetID()})
			response.TTL, response.GrantedTTL = remote.GetRemainingTtlSeconds(), remote.GetGrantedTtlSeconds()
		}
		return err
	})
	if err != nil || !r.GetKeys() {
		return response, err
	}
	// The keys of the lease may have changed while the leader answered.
	return response, s.Read(ctx, r, true, func() error {
		response.Keys = LeaseKeys(s.Store.Leases(), r.GetID())
		return nil
	})
}

func (s *Services) LeaseLeases(ctx context.Context, r *pb.LeaseLeasesRequest) (*pb.LeaseLeasesResponse, error) {
	return rpc.Query(ctx, s.Server, r, false, func(options kvcore.ReadOptions) (*pb.LeaseLeasesResponse, error) {
		header, ids := s.Header(s.Store.Revision()), s.Store.Leases().List()
		if err := options.Budget.Spend(len(ids) * leaseStatusBytes); err != nil {
			return nil, err
		}
		return &pb.LeaseLeasesResponse{Header: header, Leases: LeaseStatuses(ids)}, nil
	})
}

// LeaseKeys returns the keys of a lease.
func LeaseKeys(leases *lease.Table, id int64) (keys [][]byte) {
	for _, key := range leases.Keys(lease.ID(id)) {
		keys = append(keys, []byte(key))
	}
	return keys
}

// LeaseStatuses returns leases as LeaseLeases lists them.
func LeaseStatuses(ids []lease.ID) (all []*pb.LeaseStatus) {
	for _, id := range ids {
		all = append(all, &pb.LeaseStatus{ID: int64(id)})
	}
	return all
}

var errTooManyLeases = status.Error(codes.ResourceExhausted, "rpc: this client has too many leases from this member; revoke those that it does not need")
