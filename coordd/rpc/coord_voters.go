package rpc

import (
	"context"
	"slices"
	"sync"

	"github.com/coordd/coordd/proto/coordpb"
	"github.com/coordd/coordd/proto/coordv1"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
)

// Keep proposes the change as a command of its own, not within a UserRequest: members of an earlier release would refuse
// that one and continue, with another policy than the others.
func (s *coordServer) Keep(ctx context.Context, r *coordv1.KeepRequest) (*coordv1.KeepResponse, error) {
	if _, err := s.prepare(ctx, r, false); err != nil {
		return nil, err
	}
	if err := s.Store.CheckKeep(r); err != nil {
		return nil, err
	}
	if s.Store.VoterPolicy() == nil {
		if err := s.requireFormat(policyFormat, "wanted voters"); err != nil {
			return nil, err
		}
	}
	response, err := s.Node.ProposeTimed(ctx, r, timesOf(ctx))
	kept, _ := response.(*coordv1.KeepResponse)
	return kept, err
}

func (s *coordServer) Plan(ctx context.Context, _ *coordv1.PlanRequest) (*coordv1.PlanResponse, error) {
	if _, _, err := s.authorize(ctx, &pb.StatusRequest{}); err != nil {
		return nil, err
	}
	now := s.Members()
	response := &coordv1.PlanResponse{Policy: s.Store.VoterPolicy()}
	for _, m := range now.GetMembers() {
		if plan := m.GetState().GetPlan(); plan != nil {
			response.Plan = plan
		}
	}
	for _, o := range now.GetObservers() {
		isMember := slices.ContainsFunc(now.GetMembers(), func(m *coordv1.MemberView) bool { return m.GetId() == o.GetId() })
		if o.GetMayVote() && !isMember && !slices.Contains(response.Policy.GetBarred(), o.GetName()) {
			response.Candidates = append(response.Candidates, o)
		}
	}
	return response, nil
}

// barRemoved keeps the machine of a member that a client removes from voting again, unless it does not answer: the
// cluster would give it back its vote.
func (s *Server) barRemoved(ctx context.Context, id uint64) error {
	name := s.record(id).GetName() // a member that has never started has none
	if s.Store.VoterPolicy() == nil || name == "" || id != s.MemberID && s.ActiveSince(id).IsZero() {
		return nil
	}
	_, err := s.Node.ProposeTimed(ctx, &coordv1.KeepRequest{Bar: []string{name}}, timesOf(ctx))
	return err
}

// Heard returns which members answer another voter, of some that do not answer this one.
func (s *Server) Heard(ctx context.Context, silent []uint64) map[uint64]bool {
	ctx, cancel := context.WithTimeout(ctx, viewInterval)
	defer cancel()
	var mu sync.Mutex
	heard := map[uint64]bool{}
	var asking sync.WaitGroup
	for _, id := range silent {
		for _, other := range s.Store.ConfState().GetVoters() {
			if other == s.MemberID || slices.Contains(silent, other) {
				continue
			}
			asking.Go(func() {
				state, err := s.Member(other).State(ctx, &coordpb.StateRequest{Id: id})
				if err == nil && state.GetStatus().GetHeader().GetMemberId() == id {
					mu.Lock()
					defer mu.Unlock()
					heard[id] = true
				}
			})
		}
	}
	asking.Wait()
	return heard
}
