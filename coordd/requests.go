package coordd

import (
	"context"
	"slices"
	"time"

	"github.com/coordd/coordd/coordd/peer"
	"github.com/coordd/coordd/kvcore"
	"github.com/coordd/coordd/proto/coordpb"
	"github.com/coordd/coordd/proto/coordv1"
)

// requests answers the requests of other members. peer.proto documents the methods.
type requests struct {
	coordpb.UnimplementedPeerServer
	server *Server
}

func (r requests) StorePosition(context.Context, *coordpb.StorePositionRequest) (*coordpb.StorePositionResponse, error) {
	return peer.Held(r.server.storage.store)
}

func (r requests) HasRun(ctx context.Context, _ *coordpb.HasRunRequest) (*coordpb.HasRunResponse, error) {
	return &coordpb.HasRunResponse{
		HasRun:        r.server.hasRun(peer.Caller(ctx)),
		ClusterHasRun: slices.ContainsFunc(r.server.storage.store.Members(), func(m *coordpb.Member) bool { return len(m.ClientUrls) > 0 }),
	}, nil
}

func (r requests) Members(_ context.Context, q *coordpb.MembersRequest) (*coordpb.MembersResponse, error) {
	if urls := q.GetPeerUrls(); len(urls) > 0 {
		r.server.told.Store(&urls)
	}
	return &coordpb.MembersResponse{ClusterId: r.server.storage.clusterID, Members: r.server.storage.store.Members()}, nil
}

func (r requests) MemberPromote(ctx context.Context, q *coordpb.MemberPromoteRequest) (*coordpb.MemberPromoteResponse, error) {
	members, err := r.server.clients.rpc.PromoteForPeer(ctx, q.GetId())
	return &coordpb.MemberPromoteResponse{Members: members}, err
}

func (r requests) MemberRemove(ctx context.Context, _ *coordpb.MemberRemoveRequest) (*coordpb.MemberRemoveResponse, error) {
	members, err := r.server.clients.rpc.RemoveForPeer(ctx, peer.Caller(ctx))
	return &coordpb.MemberRemoveResponse{Members: members}, err
}

func (r requests) MemberReplace(ctx context.Context, q *coordpb.MemberReplaceRequest) (*coordpb.MemberReplaceResponse, error) {
	id, members, err := r.server.clients.rpc.Replace(ctx, q.GetId(), q.GetPeerUrls())
	return &coordpb.MemberReplaceResponse{Id: id, Members: members}, err
}

func (r requests) LeaseRenew(ctx context.Context, q *coordpb.LeaseRenewRequest) (*coordpb.LeaseRenewResponse, error) {
	ttl, err := r.server.clients.rpc.LeaderLeases().Renew(ctx, q.GetId())
	return &coordpb.LeaseRenewResponse{TtlSeconds: ttl}, err
}

func (r requests) LeaseTimeToLive(ctx context.Context, q *coordpb.LeaseTimeToLiveRequest) (*coordpb.LeaseTimeToLiveResponse, error) {
	remaining, granted, err := r.server.clients.rpc.LeaderLeases().TimeToLive(ctx, q.GetId())
	return &coordpb.LeaseTimeToLiveResponse{RemainingTtlSeconds: remaining, GrantedTtlSeconds: granted}, err
}

func (r requests) HashKV(ctx context.Context, q *coordpb.HashKVRequest) (*coordpb.HashKVResponse, error) {
	h, err := r.server.hashKV(ctx, q.GetRevision())
	return &coordpb.HashKVResponse{Hash: h.Hash, CompactRevision: h.CompactRevision}, err
}

// hashKV returns the hash of this member's revisions, once it has reached the revision.
func (s *Server) hashKV(ctx context.Context, revision int64) (kvcore.Hash, error) {
	if s.storage.store.Revision() < revision {
		if err := s.node.ReadIndex(ctx); err != nil {
			return kvcore.Hash{}, err
		}
	}
	return s.storage.store.HashKV(revision)
}

func (r requests) Link(ctx context.Context, q *coordpb.LinkRequest) (*coordpb.LinkResponse, error) {
	if err := r.server.reach(ctx, q.GetIndex()); err != nil {
		return nil, err
	}
	l, err := r.server.storage.store.LinkAt(q.GetIndex())
	return &coordpb.LinkResponse{Chain: l.Chain, First: l.First, TimeMillis: time.Now().UnixMilli()}, err
}

// reach waits until this member has applied an entry that the cluster has committed.
func (s *Server) reach(ctx context.Context, index uint64) error {
	if s.applied() >= index {
		return nil
	}
	return s.node.ReadIndex(ctx)
}

func (r requests) State(ctx context.Context, q *coordpb.StateRequest) (*coordv1.MemberState, error) {
	if q.GetId() != 0 {
		return r.server.transport.Member(q.GetId()).State(ctx, &coordpb.StateRequest{})
	}
	return r.server.clients.rpc.State(), nil
}

func (r requests) MoveLeader(ctx context.Context, q *coordpb.MoveLeaderRequest) (*coordpb.MoveLeaderResponse, error) {
	return &coordpb.MoveLeaderResponse{}, r.server.clients.rpc.MoveLeaderForPeer(ctx, q)
}

func (r requests) Defragment(ctx context.Context, q *coordpb.DefragmentRequest) (*coordpb.DefragmentResponse, error) {
	return &coordpb.DefragmentResponse{}, r.server.clients.rpc.DefragmentForPeer(ctx, q)
}
