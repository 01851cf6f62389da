package etcdapi

import (
	"context"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/protobuf/proto"

	"github.com/coordd/coordd/coordd/internal/api/rpc"
	"github.com/coordd/coordd/kvcore/auth"
	"github.com/coordd/coordd/proto/coordpb"
	"github.com/coordd/coordd/proto/coordv1"
)

// Peer answers what other members ask for their clients. peer.proto documents the methods.
type Peer struct {
	coordpb.UnimplementedPeerServer
	s *Services
}

// Peer returns the server's part of the service for other members.
func (s *Services) Peer() Peer { return Peer{s: s} }

func (p Peer) LeaseRenew(ctx context.Context, q *coordpb.LeaseRenewRequest) (*coordpb.LeaseRenewResponse, error) {
	ctx, cancel := p.s.Node.UntilChanged(ctx)
	defer cancel()
	response, err := p.s.leaderLeases().Renew(ctx, q)
	return response, rpc.WithCause(ctx, err)
}

func (p Peer) LeaseTimeToLive(ctx context.Context, q *coordpb.LeaseTimeToLiveRequest) (*coordpb.LeaseTimeToLiveResponse, error) {
	ctx, cancel := p.s.Node.UntilChanged(ctx)
	defer cancel()
	remaining, granted, err := p.s.leaderLeases().TimeToLive(ctx, q.GetId())
	return &coordpb.LeaseTimeToLiveResponse{RemainingTtlSeconds: remaining, GrantedTtlSeconds: granted}, rpc.WithCause(ctx, err)
}

func (p Peer) State(ctx context.Context, q *coordpb.StateRequest) (*coordv1.MemberState, error) {
	if q.GetId() != 0 {
		return p.s.Member(q.GetId()).State(ctx, &coordpb.StateRequest{})
	}
	return p.s.MemberState(), nil
}

func (p Peer) MemberPromote(ctx context.Context, q *coordpb.MemberPromoteRequest) (*coordpb.MemberPromoteResponse, error) {
	err := p.s.Promote(ctx, q.GetId())
	return &coordpb.MemberPromoteResponse{Members: p.s.Store.Members()}, rpc.WireError(err)
}

func (p Peer) MemberReplace(ctx context.Context, q *coordpb.MemberReplaceRequest) (*coordpb.MemberReplaceResponse, error) {
	id, err := p.s.replacer().Replace(ctx, q.GetId(), q.GetPeerUrls(), q.GetMoved())
	return &coordpb.MemberReplaceResponse{Id: id, Members: p.s.Store.Members()}, rpc.WireError(err)
}

func (p Peer) MoveLeader(ctx context.Context, q *coordpb.MoveLeaderRequest) (*coordpb.MoveLeaderResponse, error) {
	move := &pb.MoveLeaderRequest{TargetID: q.GetTargetId()}
	return &coordpb.MoveLeaderResponse{}, handleForwarded(ctx, p.s.Server, q.GetCaller(), p.s.MoveLeader, move)
}

func (p Peer) Defragment(ctx context.Context, q *coordpb.DefragmentRequest) (*coordpb.DefragmentResponse, error) {
	return &coordpb.DefragmentResponse{}, handleForwarded(ctx, p.s.Server, q.GetCaller(), p.s.Defragment, &pb.DefragmentRequest{})
}

// handleForwarded calls a handler for a caller whose identity another member has checked, if the caller may make the request.
// Its errors are in the form that clients get.
func handleForwarded[Q proto.Message, R any](ctx context.Context, s *rpc.Server, c *coordpb.Caller, handle func(context.Context, Q) (R, error), r Q) error {
	table := s.Store.Auth()
	if table.Enabled() && c.GetUser() != "" && c.GetAuthRevision() < table.Revision() {
		return rpc.WireError(auth.ErrOldRevision)
	}
	err := s.Store.Permit(table, auth.Identity{User: c.GetUser(), Revision: c.GetAuthRevision()}, r)
	if err == nil {
		_, err = handle(ctx, r)
	}
	return rpc.WireError(err)
}
