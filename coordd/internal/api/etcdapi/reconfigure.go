package etcdapi

import (
	"context"
	"slices"
	"strconv"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"

	"github.com/coordd/coordd/coordd/internal/api/rpc"
	"github.com/coordd/coordd/coordd/internal/cluster/member"
	"github.com/coordd/coordd/kvcore"
	"github.com/coordd/coordd/proto/coordpb"
	"github.com/coordd/coordd/proto/coordv1"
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
func (s *Services) voters(except uint64) (all, started, healthy int) {
	return countVoters(s.Store.Members(), s.MemberID, except, s.ActiveSince, s.Now())
}

func countVoters(members []*coordpb.Member, self, except uint64, activeSince func(uint64) time.Time, now time.Time) (all, started, healthy int) {
	for _, m := range members {
		if m.GetIsLearner() || m.GetId() == except {
			continue
		}
		all++
		if m.GetName() != "" {
			started++
		}
		if since := activeSince(m.GetId()); m.GetId() == self || !since.IsZero() && since.Before(now.Add(-healthInterval)) {
			healthy++
		}
	}
	return all, started, healthy
}

func quorum(voters int) int { return voters/2 + 1 }

// mayAdd refuses a new member if the started voters would be no quorum with it, because it has not started yet. A
// single member may always get a second one.
func (s *Services) mayAdd(learner bool) error {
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
func (s *Services) mayRemove(id uint64) error {
	if !s.StrictReconfigCheck || s.MemberRecord(id).GetIsLearner() {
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

// addMember adds a member that has not started yet.
func (s *Services) addMember(ctx context.Context, urls []string, learner bool) (*pb.MemberAddResponse, error) {
	return s.add(ctx, newMember(urls, learner, s.Now()), s.MaxLearners)
}

// newMember returns a member whose id comes from the URLs and the time, as in etcd.
func newMember(urls []string, learner bool, now time.Time) *coordpb.Member {
	return &coordpb.Member{Id: member.ID(urls, strconv.FormatInt(now.UnixNano(), 10)), PeerUrls: urls, IsLearner: learner}
}

// Admit adds an observer as a learner. There is no limit: the learners of an operator must not prevent that a lost voter is
// replaced.
func (s *Services) Admit(ctx context.Context, observer *coordpb.Member) error {
	_, err := s.add(ctx, observer, 0)
	return err
}

func (s *Services) add(ctx context.Context, m *coordpb.Member, maxLearners int) (*pb.MemberAddResponse, error) {
	if err := s.Quota.RaiseEpoch(ctx); err != nil {
		return nil, err // the new member would not know that a raise is due
	}
	response, err := s.Node.ProposeConfChange(ctx, &coordpb.MemberAddRequest{Member: m, MaxLearners: uint32(maxLearners)})
	added, _ := response.(*pb.MemberAddResponse)
	return added, err
}

// Promote makes a learner a voter. It must run on the leader. It refuses a learner whose log is too far behind the
// leader's: as a voter it would count for the quorum but could not acknowledge new entries yet.
func (s *Services) Promote(ctx context.Context, id uint64) error {
	if err := s.ReadIndex(ctx); err != nil {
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
	case !s.MemberRecord(id).GetIsLearner():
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
func (s *Services) Remove(ctx context.Context, id uint64) error {
	err := s.mayRemove(id)
	if err == nil {
		err = s.dropMember(ctx, id)
	}
	return rpc.WireError(err)
}

// dropMember removes a member. If that member leads, another one first takes over the
// leadership: otherwise the others would have no leader after the removal.
func (s *Services) dropMember(ctx context.Context, id uint64) error {
	if transferee := s.transferee(id); id != s.MemberID && s.Node.Status().Leader == id && transferee != 0 {
		_ = s.Node.TransferLeader(ctx, transferee) // if the transfer fails, the others elect a leader
	}
	_, err := s.Node.ProposeConfChange(ctx, &pb.MemberRemoveRequest{ID: id})
	return err
}

// transferee returns the voter that takes over from a leader: this member or, if it is no voter, one that is connected. It
// returns 0 if there is none.
func (s *Services) transferee(leader uint64) uint64 {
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

// barRemoved keeps the machine of a member that a client removes from voting again, unless it does not answer: the
// cluster would give it back its vote.
func (s *Services) barRemoved(ctx context.Context, id uint64) error {
	started := s.MemberRecord(id).GetName() != ""
	if s.Store.VoterPolicy() == nil || !started || id != s.MemberID && s.ActiveSince(id).IsZero() {
		return nil
	}
	_, err := s.Node.ProposeTimed(ctx, &coordv1.KeepRequest{Bar: []string{s.Roster().Entry(id)}}, rpc.TimesOf(ctx))
	return err
}
