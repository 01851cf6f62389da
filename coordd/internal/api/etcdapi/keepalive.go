package etcdapi

import (
	"context"
	"errors"
	"io"
	"sync"
	"sync/atomic"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc/metadata"
	"google.golang.org/protobuf/proto"

	"github.com/coordd/coordd/coordd/internal/api/rpc"
	"github.com/coordd/coordd/coordd/internal/transport/grpcserver"
	"github.com/coordd/coordd/kvcore/lease"
	"github.com/coordd/coordd/proto/coordpb"
	"github.com/coordd/coordd/proto/coordv1"
)

// maxParallelRenewals bounds the leases of one stream that are renewed in parallel.
const maxParallelRenewals = 128

// LeaseKeepAlive renews leases, and answers in the order of the requests. If no earlier request waits and the renewal
// needs no other member, the goroutine that reads the connection answers at once. Requests that wait are renewed in
// parallel, so that they share one proof that this member leads: one after another, a client's thousandth lease would
// wait for a thousand proofs.
func (s *Services) LeaseKeepAlive(stream pb.Lease_LeaseKeepAliveServer) error {
	ctx := stream.Context()
	if err := stream.SetHeader(metadata.Pairs(coordv1.ServerHeader, rpc.Version)); err != nil {
		return err
	}
	var waits atomic.Int64 // requests without an answer yet
	var failed error       // of Recv; set before renewals is closed
	renewals := make(chan func() (*pb.LeaseKeepAliveResponse, error), maxParallelRenewals)
	go func() { // ends with the stream, which ends with this call
		defer close(renewals)
		for {
			r, err := stream.Recv()
			if err != nil {
				if !errors.Is(err, io.EOF) {
					failed = err
				}
				return
			}
			renew := sync.OnceValues(func() (*pb.LeaseKeepAliveResponse, error) { return s.KeepAlive(ctx, r) })
			if waits.Add(1) > 1 {
				go func() { _, _ = renew() }() // the loop below gets the result
			}
			select {
			case renewals <- renew:
			case <-ctx.Done():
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
		case renew, ok := <-renewals:
			if !ok {
				if failed != nil {
					return failed
				}
				return ctx.Err()
			}
			response, err := renew()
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
	if _, _, err := s.Authorize(ctx, r); err != nil {
		return nil, err
	}
	id := r.GetID()
	// Read the revision before the renewal: a revision read later could be one at which the lease
	// is already deleted.
	response := &pb.LeaseKeepAliveResponse{Header: s.Header(s.Store.Revision()), ID: id}
	err := s.askLeader(ctx, func(ctx context.Context, leader uint64) (err error) {
		if leader == s.MemberID {
			response.TTL, err = s.leaderLeases().Renew(ctx, id)
		} else {
			var renewed *coordpb.LeaseRenewResponse
			renewed, err = s.Member(leader).LeaseRenew(ctx, &coordpb.LeaseRenewRequest{Id: id})
			response.TTL = renewed.GetTtlSeconds()
		}
		return err
	})
	return response, err
}

// keepAliveNow renews a lease if this member leads, is the only voter, and the log holds no shortened TTL for the
// lease. Otherwise it returns nil, and the caller must use KeepAlive.
func (s *Services) keepAliveNow(ctx context.Context, message []byte) proto.Message {
	r := new(pb.LeaseKeepAliveRequest)
	if !s.Node.KnowsAll() || proto.Unmarshal(message, r) != nil {
		return nil
	}
	leases := s.leaderLeases()
	if _, shortened, _ := leases.Table.Shortened(lease.ID(r.GetID())); shortened {
		return nil
	}
	if _, _, err := s.Authorize(ctx, r); err != nil {
		return nil
	}
	response := &pb.LeaseKeepAliveResponse{Header: s.Header(s.Store.Revision()), ID: r.GetID()}
	var err error
	if response.TTL, err = leases.Renew(ctx, r.GetID()); err != nil {
		return nil
	}
	return response
}
