package rpc

import (
	"context"
	"fmt"
	"slices"
	"strconv"
	"time"

	"github.com/coordd/coordd/coordd/member"
	"github.com/coordd/coordd/kvcore"
	"github.com/coordd/coordd/proto/coordpb"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
)

const (
	// healthInterval is how long a member must have been connected to count as healthy, as in etcd.
	healthInterval = 5 * time.Second
	// A learner must have nine tenths of the leader's log to be promoted, as in etcd.
	learnerReady, learnerReadyOf = 9, 10
)

// Members may be changed by etcd's rules. They use the current state as this member sees it. The store checks permanent
// conditions again when it applies the change.

// voters counts the voters without except: all, those that have ever started, and those that are healthy.
func (s *Server) voters(except uint64) (all, started, healthy int) {
	for _, m := range s.Store.Members() {
		if m.GetIsLearner() || m.GetId() == except {
			continue
		}
		all++
		if m.GetName() != "" {
			started++
		}
		if since := s.ActiveSince(m.GetId()); m.GetId() == s.MemberID || !since.IsZero() && since.Before(s.Now().Add(-healthInterval)) {
			healthy++
		}
	}
	return all, started, healthy
}

func quorum(voters int) int { return voters/2 + 1 }

// mayAdd refuses a new member if the started voters would be no quorum with it, because it has not started yet. A
// single member may always get a second one.
func (s *Server) mayAdd(learner bool) error {
	if !s.StrictReconfigCheck {
		return nil
	}
	all, started, healthy := s.voters(0)
	switch {
	case !learner && started < quorum(all+1) && !(all == 1 && started == 1):
		return rpctypes.ErrGRPCMemberNotEnoughStarted
	case all > 1 && healthy < quorum(all+1):
		return rpctypes.ErrGRPCUnhealthy
	}
	return nil
}

// mayRemove refuses to remove a voter if the remaining started voters would be no quorum. A voter that is down may be
// removed even if others are unhealthy.
func (s *Server) mayRemove(id uint64) error {
	if !s.StrictReconfigCheck || s.record(id).GetIsLearner() {
		return nil
	}
	left, started, _ := s.voters(id)
	if started < quorum(left) {
		return rpctypes.ErrGRPCMemberNotEnoughStarted
	}
	if id != s.MemberID && s.ActiveSince(id).IsZero() {
		return nil
	}
	if all, _, healthy := s.voters(0); healthy-1 < 1+(all-1)/2 {
		return rpctypes.ErrGRPCUnhealthy
	}
	return nil
}

// record returns what the store has of a member, or nil.
func (s *Server) record(id uint64) *coordpb.Member {
	for _, m := range s.Store.Members() {
		if m.GetId() == id {
			return m
		}
	}
	return nil
}

// addMember adds a member that has not started yet. Its id comes from the URLs and the time, as in etcd.
func (s *Server) addMember(ctx context.Context, urls []string, learner bool) (*pb.MemberAddResponse, error) {
	id := member.ID(urls, strconv.FormatInt(s.Now().UnixNano(), 10))
	return s.add(ctx, &coordpb.Member{Id: id, PeerUrls: urls, IsLearner: learner}, s.MaxLearners)
}

// Admit adds an observer as a learner. There is no limit: the learners of an operator must not prevent that a lost voter is
// replaced.
func (s *Server) Admit(ctx context.Context, observer *coordpb.Member) error {
	_, err := s.add(ctx, observer, 0)
	return err
}

func (s *Server) add(ctx context.Context, m *coordpb.Member, maxLearners int) (*pb.MemberAddResponse, error) {
	if err := s.Quota.RaiseEpoch(ctx); err != nil {
		return nil, err // the new member would not know that a raise is due
	}
	response, err := s.Node.ProposeConfChange(ctx, &coordpb.MemberAddRequest{Member: m, MaxLearners: uint32(maxLearners)})
	added, _ := response.(*pb.MemberAddResponse)
	return added, err
}

// Promote makes a learner a voter. It must run on the leader. It refuses a learner whose log is too far behind the
// leader's: as a voter it would count for the quorum but could not acknowledge new entries yet.
func (s *Server) Promote(ctx context.Context, id uint64) error {
	if err := s.readIndex(ctx); err != nil {
		return err
	}
	all, err := s.Node.Progress(ctx)
	if err != nil {
		return err
	}
	learner, known := all[id]
	voters, started, _ := s.voters(id)
	switch {
	case !known:
		return kvcore.ErrMemberNotFound
	case !s.record(id).GetIsLearner():
		return kvcore.ErrNotLearner
	case learner.Match*learnerReadyOf < all[s.MemberID].Match*learnerReady:
		return rpctypes.ErrGRPCLearnerNotReady
	case s.StrictReconfigCheck && started+1 < quorum(voters+1):
		return rpctypes.ErrGRPCMemberNotEnoughStarted
	}
	_, err = s.Node.ProposeConfChange(ctx, &pb.MemberPromoteRequest{ID: id})
	return err
}

// Remove removes another member, if the quorum allows it. Its errors are in the form that clients get.
func (s *Server) Remove(ctx context.Context, id uint64) error {
	err := s.mayRemove(id)
	if err == nil {
		err = s.dropMember(ctx, id)
	}
	return wireError(err)
}

// dropMember removes a member. If that member leads, another one first takes over the
// leadership: otherwise the others would have no leader after the removal.
func (s *Server) dropMember(ctx context.Context, id uint64) error {
	if heir := s.heir(id); id != s.MemberID && s.Node.Status().Leader == id && heir != 0 {
		_ = s.Node.TransferLeader(ctx, heir) // if the transfer fails, the others elect a leader
	}
	_, err := s.Node.ProposeConfChange(ctx, &pb.MemberRemoveRequest{ID: id})
	return err
}

// heir returns the voter that takes over from a leader: this member or, if it is no voter, one that is connected. It
// returns 0 if there is none.
func (s *Server) heir(leader uint64) uint64 {
	voters := s.Store.ConfState().GetVoters()
	if slices.Contains(voters, s.MemberID) {
		return s.MemberID
	}
	for _, id := range voters {
		if id != leader && !s.ActiveSince(id).IsZero() {
			return id
		}
	}
	return 0
}

// replace removes the member lost, which has lost its data and must not run, and adds a learner at urls. These are two
// separate changes. If only the first succeeds, call replace again, here or on another member: it continues from there.
// If urls already belong to a learner that has never run, it returns that learner.
//
// Before any change, it refuses if the voters without the lost one are no quorum as this member sees it, or the
// learner could not be added.
//
// If moved, the learner is the machine of the lost member at another address. It stays the same machine, and no limit applies.
func (s *Server) replace(ctx context.Context, lost uint64, urls []string, moved bool) (id uint64, err error) {
	if urls, err = peerURLs(urls); err != nil {
		return 0, err
	}
	if err := s.readIndex(ctx); err != nil { // after this, the member knows the newest state of the cluster
		return 0, err
	}
	present, added, err := s.checkReplacement(lost, urls, moved)
	if err != nil || added != 0 && !present {
		return added, err
	}
	if !s.ActiveSince(lost).IsZero() {
		return 0, status.Error(codes.FailedPrecondition, "coordd: the member to replace is still running and connected to this one")
	}
	if left, _, healthy := s.voters(lost); healthy < quorum(left) {
		return 0, status.Error(codes.FailedPrecondition, "coordd: no quorum without the member to replace: "+
			"too few of the other voters have been connected to this member for five seconds")
	}
	record := s.record(lost)
	if present {
		if _, err := s.Node.ProposeConfChange(ctx, &pb.MemberRemoveRequest{ID: lost}); err != nil {
			return 0, fmt.Errorf("remove member %x: %w", lost, err)
		}
	}
	if moved {
		kept := !record.GetIsLearner() || record.GetKept()
		successor := &coordpb.Member{Id: member.NextID(lost), Name: record.GetName(), PeerUrls: urls, IsLearner: true, Kept: kept}
		return successor.Id, s.Admit(ctx, successor)
	}
	response, err := s.addMember(ctx, urls, true)
	return response.GetMember().GetID(), err
}

// checkReplacement returns whether the lost member is still in the cluster, and the learner that has already replaced
// it, or 0. It refuses a replacement that could not be completed.
func (s *Server) checkReplacement(lost uint64, urls []string, moved bool) (present bool, added uint64, err error) {
	learners := 0
	for _, m := range s.Store.Members() {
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
	case !present && !s.Store.Removed(lost):
		err = kvcore.ErrMemberNotFound
	case added == 0 && !moved && learners >= s.MaxLearners:
		err = kvcore.ErrTooManyLearners
	}
	return present, added, err
}
