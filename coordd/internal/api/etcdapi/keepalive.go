package etcdapi

import (
	"context"
	"errors"
	"io"
	"sync/atomic"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc/metadata"
	"google.golang.org/protobuf/proto"

	"github.com/coordd/coordd/coordd/internal/api/rpc"
	"github.com/coordd/coordd/coordd/internal/cluster/raftnode"
	"github.com/coordd/coordd/coordd/internal/transport/grpcserver"
	"github.com/coordd/coordd/proto/coordpb"
	"github.com/coordd/coordd/proto/coordv1"
)

// LeaseKeepAlive renews leases, and answers in the order of the requests. If no earlier request waits and the renewal
// needs no other member, the goroutine that reads the connection answers at once. Other requests go to the member's
// Renewer without waiting for those before them: one after another, a client's thousandth lease would wait for a
// thousand proofs that the leader leads.
func (s *Services) LeaseKeepAlive(stream pb.Lease_LeaseKeepAliveServer) error {
	ctx := stream.Context()
	if err := stream.SetHeader(metadata.Pairs(coordv1.ServerHeader, rpc.Version)); err != nil {
		return err
	}
	var waits atomic.Int64 // requests without an answer yet
	var failed error       // of Recv; set before renewals is closed
	renewals := newRenewalWindow()
	go func() { // ends with the stream, which ends with this call
		defer renewals.close()
		for {
			r, err := stream.Recv()
			if err != nil {
				if !errors.Is(err, io.EOF) {
					failed = err
				}
				return
			}
			waits.Add(1)
			if !renewals.add(ctx, s.startKeepAlive(ctx, r)) {
				return
			}
		}
	}()
	count := s.ExchangeCounter(pb.Lease_LeaseKeepAlive_FullMethodName)
	grpcserver.ReplyOf(ctx).SetFastReceiver(func(message []byte) proto.Message {
		if waits.Load() > 0 {
			return nil
		}
		response := s.keepAliveNow(ctx, message)
		if response != nil {
			count()
		}
		return response
	})
	for {
		select {
		case _, ok := <-renewals.ready:
			if !ok {
				if failed != nil {
					return failed
				}
				return ctx.Err()
			}
			response, err := s.awaitKeepAlive(ctx, renewals.take())
			if err == nil {
				err = stream.Send(response)
			}
			if err != nil {
				return err
			}
			waits.Add(-1)
		case <-ctx.Done():
			return ctx.Err()
		}
	}
}

// KeepAlive renews a lease once. If the lease does not exist, the TTL is 0.
func (s *Services) KeepAlive(ctx context.Context, r *pb.LeaseKeepAliveRequest) (*pb.LeaseKeepAliveResponse, error) {
	ctx, cancel := context.WithCancel(ctx) // withdraws the renewal after a timeout
	defer cancel()
	return s.awaitKeepAlive(ctx, s.startKeepAlive(ctx, r))
}

// keepAlive is a client's request that has no answer yet.
type keepAlive struct {
	refusal  error // if not nil, the other fields are unset
	renewal  *Renewal
	header   *pb.ResponseHeader
	deadline time.Time
}

// startKeepAlive begins to renew a lease, and does not wait.
func (s *Services) startKeepAlive(ctx context.Context, r *pb.LeaseKeepAliveRequest) *keepAlive {
	if _, _, err := s.Authorize(ctx, r); err != nil {
		return &keepAlive{refusal: err}
	}

	// Read the revision before the renewal: a revision read later could be one at which the lease is already deleted.
	header := s.Header(s.Store.Revision())
	return &keepAlive{renewal: s.renewer.Start(ctx, r.GetID()), header: header, deadline: time.Now().Add(s.RequestTimeout)}
}

// awaitKeepAlive returns the answer to a request. The request's timeout includes its time in the Renewer's queues.
func (s *Services) awaitKeepAlive(ctx context.Context, k *keepAlive) (*pb.LeaseKeepAliveResponse, error) {
	if k.refusal != nil {
		return nil, k.refusal
	}

	select {
	case <-k.renewal.Done: // as most requests of a batch are, so they need no timer
	default:
		select {
		case <-k.renewal.Done:
		case <-ctx.Done():
			return nil, context.Cause(ctx)
		case <-time.After(time.Until(k.deadline)):
			return nil, timeoutError(s.Node.Status().Leader)
		}
	}
	return &pb.LeaseKeepAliveResponse{Header: k.header, ID: k.renewal.id, TTL: k.renewal.TTLSeconds}, k.renewal.Err
}

// goRenew runs a task of the Renewer. The task ends when no renewal waits for it, or when the server stops.
func (s *Services) goRenew(task func(AskLeader)) { go task(s.askLeaderToRenew) }

// askLeaderToRenew is the AskLeader of a real member.
func (s *Services) askLeaderToRenew(request func() *coordpb.LeaseRenewRequest) (response *coordpb.LeaseRenewResponse, err error) {
	err = s.askLeader(s.Stopping, func(ctx context.Context, leader uint64) (err error) {
		switch r := request(); {
		case r == nil:
		case leader == s.MemberID:
			response, err = s.leaderLeases().Renew(ctx, r)
		default:
			response, err = s.Member(leader).LeaseRenew(ctx, r)
		}
		return err
	})
	if err != nil && s.Stopping.Err() != nil {
		return nil, raftnode.ErrStopped
	}
	return response, err
}

// keepAliveNow renews a lease if this member leads, is the only voter, and the log holds no shortened TTL for the
// lease. Otherwise it returns nil, and the caller must use KeepAlive.
func (s *Services) keepAliveNow(ctx context.Context, message []byte) proto.Message {
	r := new(pb.LeaseKeepAliveRequest)
	if !s.Node.KnowsAll() || proto.Unmarshal(message, r) != nil {
		return nil
	}
	if _, _, err := s.Authorize(ctx, r); err != nil {
		return nil
	}

	header := s.Header(s.Store.Revision())
	ttls, err := s.leaderLeases().renewAll(ctx, []int64{r.GetID()}, false)
	if err != nil || ttls[0] == undecided {
		return nil
	}
	return &pb.LeaseKeepAliveResponse{Header: header, ID: r.GetID(), TTL: ttls[0]}
}
