package etcdapi

import (
	"context"
	"os"
	"slices"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"

	"github.com/coordd/coordd/coordd/internal/api/rpc"
	"github.com/coordd/coordd/coordd/internal/cluster/member"
	"github.com/coordd/coordd/coordd/internal/cluster/raftnode"
	"github.com/coordd/coordd/proto/coordpb"
	"github.com/coordd/coordd/proto/storeerr"
)

func (s *Services) MemberList(ctx context.Context, r *pb.MemberListRequest) (*pb.MemberListResponse, error) {
	if r.GetLinearizable() {
		if err := s.ReadIndex(ctx); err != nil {
			return nil, err
		}
	}
	members := coordpb.EtcdMembers(s.Store.Members())
	if s.ProxyURL != "" {
		host, _ := os.Hostname() // the name is for operators only
		members = []*pb.Member{{Name: host, ClientURLs: []string{s.ProxyURL}}}
	}
	return &pb.MemberListResponse{Header: s.Header(0), Members: s.AdvertiseMembers(ctx, members)}, nil // as in etcd, without a revision
}

func (s *Services) MemberAdd(ctx context.Context, r *pb.MemberAddRequest) (*pb.MemberAddResponse, error) {
	urls, err := peerURLs(r.GetPeerURLs())
	if err != nil {
		return nil, err
	}
	if err := s.mayAdd(r.GetIsLearner()); err != nil {
		return nil, err
	}
	if _, err := s.Prepare(ctx, r, false); err != nil {
		return nil, err
	}
	added, err := s.addMember(ctx, urls, r.GetIsLearner())
	return &pb.MemberAddResponse{Header: s.Header(0), Member: added.GetMember(), Members: s.AdvertiseMembers(ctx, added.GetMembers())}, err
}

// peerURLs returns URLs in the form that the store keeps.
func peerURLs(urls []string) ([]string, error) {
	normal, err := member.Normalize(urls)
	if err != nil || len(normal) == 0 {
		return nil, rpctypes.ErrGRPCMemberBadURLs
	}
	return normal, nil
}

func (s *Services) MemberRemove(ctx context.Context, r *pb.MemberRemoveRequest) (*pb.MemberRemoveResponse, error) {
	if err := s.mayRemove(r.GetID()); err != nil {
		return nil, err
	}
	if _, err := s.Prepare(ctx, r, false); err != nil {
		return nil, err
	}
	if err := s.barRemoved(ctx, r.GetID()); err != nil {
		return nil, err
	}
	members, err := s.removeMember(ctx, r.GetID())
	return &pb.MemberRemoveResponse{Header: s.Header(0), Members: s.AdvertiseMembers(ctx, coordpb.EtcdMembers(members))}, err
}

// removeMember asks another voter to remove this member. The removed member may be switched off once the removal is
// acknowledged. So a remaining member must have the removal on disk: otherwise it would still need the vote of the
// removed one. A leader transfers leadership first. Raft would let it commit its own removal and step down. But the others
// might not know that the removal is committed, and in a cluster of two the remaining member could never lead.
func (s *Services) removeMember(ctx context.Context, id uint64) ([]*coordpb.Member, error) {
	if id != s.MemberID || slices.Equal(s.Store.ConfState().GetVoters(), []uint64{id}) {
		err := s.dropMember(ctx, id)
		return s.Store.Members(), err
	}
	to := s.Node.Status().Leader
	if to == s.MemberID {
		var err error
		if to, err = Successor(ctx, s.Node, s.ActiveSince); err != nil {
			return nil, err
		}
	}
	if to == 0 {
		return nil, raftnode.ErrNoLeader
	}
	response, err := s.Member(to).MemberRemove(ctx, &coordpb.MemberRemoveRequest{})
	return response.GetMembers(), err
}

func (s *Services) MemberUpdate(ctx context.Context, r *pb.MemberUpdateRequest) (*pb.MemberUpdateResponse, error) {
	urls, err := peerURLs(r.GetPeerURLs())
	if err != nil {
		return nil, err
	}
	response, err := s.Node.ProposeTimed(ctx, &pb.MemberUpdateRequest{ID: r.GetID(), PeerURLs: urls}, rpc.TimesOf(ctx))
	updated, _ := response.(*pb.MemberUpdateResponse)
	return &pb.MemberUpdateResponse{Header: s.Header(0), Members: s.AdvertiseMembers(ctx, updated.GetMembers())}, err
}

// MemberPromote asks the leader, which decides.
func (s *Services) MemberPromote(ctx context.Context, r *pb.MemberPromoteRequest) (*pb.MemberPromoteResponse, error) {
	var members []*coordpb.Member
	var refusal error
	err := s.askLeader(ctx, func(ctx context.Context, leader uint64) (err error) {
		if leader == s.MemberID {
			err = s.Promote(ctx, r.GetID())
			members = s.Store.Members()
		} else {
			var response *coordpb.MemberPromoteResponse
			response, err = s.Member(leader).MemberPromote(ctx, &coordpb.MemberPromoteRequest{Id: r.GetID()})
			members = response.GetMembers()
		}
		if storeerr.IsPermanent(rpc.WireError(err)) { // the next leader would give the same error
			refusal, err = err, nil
		}
		return err
	})
	if err != nil {
		return nil, err
	}
	if refusal != nil {
		return nil, refusal
	}
	return &pb.MemberPromoteResponse{Header: s.Header(0), Members: s.AdvertiseMembers(ctx, coordpb.EtcdMembers(members))}, nil
}

// Successor returns the connected voter that is to take over from this member. It fails if this member does not lead or no
// other voter is connected.
func Successor(ctx context.Context, node *raftnode.Node, activeSince func(id uint64) time.Time) (uint64, error) {
	all, err := node.Progress(ctx)
	if err != nil {
		return 0, err
	}
	if to := raftnode.Successor(all, node.Status().ID, func(id uint64) bool { return !activeSince(id).IsZero() }); to != 0 {
		return to, nil
	}
	return 0, rpc.ErrNoSuccessor
}
