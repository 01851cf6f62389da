package storage

import (
	"context"
	"slices"
	"strconv"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/coordd/coordd/coordd/internal/cluster/member"
	"github.com/coordd/coordd/kvcore"
	"github.com/coordd/coordd/proto/coordpb"
)

// Describe returns what this machine says about itself to the others.
func (s *Storage) Describe(hasLeader bool) *coordpb.Machine {
	applied, _ := s.Store.Applied()
	isDue := s.Store.EpochDue() // first, so that an epoch that is not due is the raised one
	m := &coordpb.Machine{
		Process: s.process, ClusterId: s.ClusterID, Id: s.MemberID, Name: s.Name, PeerUrls: s.PeerURLs,
		Applied: applied, Revision: s.Store.Revision(), Epoch: s.describedEpoch(), HasLeader: hasLeader, Waits: s.Waits,
		EpochIsDue: &isDue,
	}
	if s.Recovered != nil {
		m.LogId = s.Recovered.ID
	}
	return m
}

// Answer returns the answer to another machine's call of Members.
func (s *Storage) Answer(r *coordpb.MembersRequest, hasLeader bool) *coordpb.MembersResponse {
	caller, hasUsers := r.GetCaller(), s.Store.Auth().Enabled()
	answer := &coordpb.MembersResponse{
		ClusterId: s.ClusterID, Members: s.Store.Members(), Machine: s.Describe(hasLeader),
		Removed:  caller.GetClusterId() == s.ClusterID && s.ConfirmsRemoval(caller.GetId(), hasLeader),
		Callers:  s.callers.Exchange(time.Now(), caller),
		HasUsers: hasUsers,
	}
	if s.OpenURLs != nil {
		clients, peers := s.OpenURLs(hasUsers)
		answer.ClientClosed, answer.PeerClosed = len(clients) == 0, len(peers) == 0
	}
	return answer
}

// Callers returns the URLs of the members that have called lately.
func (s *Storage) Callers() []string { return s.callers.Exchange(time.Now(), nil) }

// ConfirmsRemoval reports whether a member may stop voting. It is not enough that an observer has the removal on its disk: after
// a power loss, the voters may need the vote of that member to commit it again.
func (s *Storage) ConfirmsRemoval(id uint64, hasLeader bool) bool {
	return s.Store.RemovedPermanently(id) && (hasLeader || s.votes())
}

func (s *Storage) votes() bool { return slices.Contains(s.Store.ConfState().GetVoters(), s.MemberID) }

// epoch returns the epoch of the fencing tokens, or 0 if the store has none that can be read.
func (s *Storage) epoch() uint64 {
	found, err := s.Store.Range(context.Background(), &pb.RangeRequest{Key: []byte(kvcore.EpochKey)})
	if err != nil || len(found.GetKvs()) == 0 {
		return 0
	}
	epoch, err := strconv.ParseUint(string(found.GetKvs()[0].GetValue()), 10, 64)
	if err != nil {
		return 0
	}
	return epoch
}

// RecordedURLs returns the URLs at which the others reach this member, from its own store.
func (s *Storage) RecordedURLs() []string {
	return member.ByID(s.Store.Members(), s.MemberID).GetPeerUrls()
}
