package etcdapi

import (
	"context"
	"fmt"
	"slices"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"

	"github.com/coordd/coordd/coordd/internal/cluster/member"
	"github.com/coordd/coordd/kvcore"
	"github.com/coordd/coordd/proto/coordpb"
)

// Replacer answers the call MemberReplace of another machine. Its first fields are those of [Config].
type Replacer struct {
	Store       *kvcore.Store
	MemberID    uint64
	MaxLearners int
	ActiveSince func(member uint64) time.Time
	Now         func() time.Time

	ReadIndex         func(context.Context) error
	ProposeConfChange func(context.Context, proto.Message) (proto.Message, error)
	Add               func(ctx context.Context, learner *coordpb.Member, maxLearners int) error // 0: no limit
}

func (s *Services) replacer() Replacer {
	return Replacer{
		Store: s.Store, MemberID: s.MemberID, MaxLearners: s.MaxLearners, ActiveSince: s.ActiveSince, Now: s.Now,
		ReadIndex: s.ReadIndex, ProposeConfChange: s.Node.ProposeConfChange,
		Add: func(ctx context.Context, learner *coordpb.Member, maxLearners int) error {
			_, err := s.add(ctx, learner, maxLearners)
			return err
		},
	}
}

// Replace removes the member lost, which has lost its data and must not run, and adds a learner at urls. These are two
// separate changes. If only the first succeeds, call Replace again, here or on another member: it continues from there.
// If urls already belong to a learner that has never run, it returns that learner.
//
// Before any change, it refuses if the voters without the lost one are no quorum as this member sees it, or the
// learner could not be added.
//
// If moved, the learner is the machine of the lost member at another address. It stays the same machine, and no limit applies.
func (r Replacer) Replace(ctx context.Context, lost uint64, urls []string, moved bool) (id uint64, err error) {
	if urls, err = peerURLs(urls); err != nil {
		return 0, err
	}
	if err := r.ReadIndex(ctx); err != nil { // after this, the member knows the newest state of the cluster
		return 0, err
	}
	present, added, err := r.checkReplacement(lost, urls, moved)
	if err != nil || added != 0 && !present {
		return added, err
	}
	if !r.ActiveSince(lost).IsZero() {
		return 0, status.Error(codes.FailedPrecondition, "coordd: the member to replace is still running and connected to this one")
	}
	if left, _, healthy := countVoters(r.Store.Members(), r.MemberID, lost, r.ActiveSince, r.Now()); healthy < quorum(left) {
		return 0, status.Error(codes.FailedPrecondition, "coordd: no quorum without the member to replace: "+
			"too few of the other voters have been connected to this member for five seconds")
	}
	record := member.ByID(r.Store.Members(), lost)
	if present {
		if _, err := r.ProposeConfChange(ctx, &pb.MemberRemoveRequest{ID: lost}); err != nil {
			return 0, fmt.Errorf("remove member %x: %w", lost, err)
		}
	}
	if moved {
		kept := !record.GetIsLearner() || record.GetKept()
		successor := &coordpb.Member{Id: member.NextID(lost), Name: record.GetName(), PeerUrls: urls, IsLearner: true, Kept: kept}
		return successor.Id, r.Add(ctx, successor, 0)
	}
	learner := newMember(urls, true, r.Now())
	return learner.Id, r.Add(ctx, learner, r.MaxLearners)
}

// checkReplacement returns whether the lost member is still in the cluster, and the learner that has already replaced
// it, or 0. It refuses a replacement that could not be completed.
func (r Replacer) checkReplacement(lost uint64, urls []string, moved bool) (present bool, added uint64, err error) {
	learners := 0
	for _, m := range r.Store.Members() {
		switch {
		case m.Id == lost:
			present = true
		case slices.Equal(m.PeerUrls, urls) && m.IsLearner && len(m.ClientUrls) == 0:
			added = m.Id
		case slices.ContainsFunc(m.PeerUrls, func(u string) bool { return slices.Contains(urls, u) }):
			return false, 0, kvcore.ErrPeerURLExists
		case m.IsLearner:
			learners++
		}
	}
	switch {
	case !present && !r.Store.Removed(lost):
		err = kvcore.ErrMemberNotFound
	case added == 0 && !moved && learners >= r.MaxLearners:
		err = kvcore.ErrTooManyLearners
	}
	return present, added, err
}
