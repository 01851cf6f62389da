package rpc

import (
	"context"
	"errors"
	"slices"
	"sync"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"

	"github.com/coordd/coordd/coordd/internal/cluster/roster"
	"github.com/coordd/coordd/coordd/internal/retry"
	"github.com/coordd/coordd/proto/coordpb"
	"github.com/coordd/coordd/proto/coordv1"
)

// Keep proposes the change as a command of its own, not within a UserRequest: members of an earlier release would refuse
// that one and continue, with another policy than the others.
func (s *coordServer) Keep(ctx context.Context, r *coordv1.KeepRequest) (*coordv1.KeepResponse, error) {
	if _, err := s.prepare(ctx, r, false); err != nil {
		return nil, err
	}
	r, err := s.resolveMachines(r)
	if err != nil {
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

// roster returns the members and the observers that run.
func (s *Server) roster() roster.Roster {
	return roster.New(s.Store.Members(), s.Members().GetObservers())
}

// resolveMachines returns a request that has its machines as the policy stores them.
func (s *Server) resolveMachines(r *coordv1.KeepRequest) (_ *coordv1.KeepRequest, err error) {
	if len(r.GetBar())+len(r.GetAllow()) == 0 {
		return r, nil
	}
	all, policy := s.roster(), s.Store.VoterPolicy()
	resolved := proto.CloneOf(r)
	for i, word := range r.GetBar() {
		if resolved.Bar[i], err = all.Bar(policy, word); err != nil {
			return nil, machineError(err)
		}
	}
	resolved.Allow = nil
	for _, word := range r.GetAllow() {
		entries, err := all.Allow(policy, word)
		if err != nil {
			return nil, machineError(err)
		}
		resolved.Allow = append(resolved.Allow, entries...)
	}
	return resolved, nil
}

func machineError(err error) error {
	if errors.Is(err, roster.ErrNoMachine) {
		return status.Error(codes.NotFound, "coordd: "+err.Error())
	}
	return status.Error(codes.InvalidArgument, "coordd: "+err.Error())
}

func (s *coordServer) Plan(ctx context.Context, r *coordv1.PlanRequest) (_ *coordv1.PlanResponse, err error) {
	if r.GetUser() != "" {
		if ctx, err = s.LogIn(ctx, r.GetUser(), r.GetPassword()); err != nil {
			return nil, err
		}
	}
	if _, _, err := s.authorize(ctx, &pb.StatusRequest{}); err != nil {
		return nil, err
	}
	now := s.plannedView(ctx)
	response := &coordv1.PlanResponse{
		Policy: s.Store.VoterPolicy(), Plan: roster.Plan(now), AtRisk: roster.AtRisk(now, s.listedIfFew()), OtherClusters: now.GetOtherClusters(),
	}
	for _, o := range roster.Candidates(now, nil) {
		if roster.Barred(response.Policy, o.GetId(), o.GetName()) {
			response.BarredObservers = append(response.BarredObservers, o)
		} else {
			response.Candidates = append(response.Candidates, o)
		}
	}
	if roster.MajorityLost(now) {
		response.Plan, response.Recovery = roster.Recovery(now, s.Store.Members(), s.Survey(ctx))
	}
	return response, nil
}

// planTimeout is how long a change takes to show: the leader plans every two seconds, and the view is up to one second old.
const planTimeout = 2*time.Second + viewInterval

// plannedView returns the state of all members. Just after a change, it waits for the leader's next plan.
func (s *Server) plannedView(ctx context.Context) *coordv1.ObserveMembersResponse {
	ctx, cancel := context.WithTimeout(ctx, planTimeout)
	defer cancel()
	retry.Until(ctx, viewInterval/4, func() bool { return !roster.PlanIsStale(s.Members(), s.Store.Members()) })
	return s.Members()
}

// listedIfFew returns how many machines --join lists, if that can matter. It may ask DNS.
func (s *Server) listedIfFew() int {
	if s.Listed == nil || len(s.Store.ConfState().GetVoters()) > 2 {
		return 0
	}
	return s.Listed()
}

// barRemoved keeps the machine of a member that a client removes from voting again, unless it does not answer: the
// cluster would give it back its vote.
func (s *Server) barRemoved(ctx context.Context, id uint64) error {
	started := s.record(id).GetName() != ""
	if s.Store.VoterPolicy() == nil || !started || id != s.MemberID && s.ActiveSince(id).IsZero() {
		return nil
	}
	_, err := s.Node.ProposeTimed(ctx, &coordv1.KeepRequest{Bar: []string{s.roster().Entry(id)}}, timesOf(ctx))
	return err
}

// Reach fails unless this member can call an observer, and so can most of the voters that answer. call is for this member.
func (s *Server) Reach(ctx context.Context, observer *coordpb.Member, call func(context.Context, *coordpb.Member) error) error {
	if err := call(ctx, observer); err != nil {
		return err
	}
	ctx, cancel := context.WithTimeout(ctx, ReachTimeout+viewInterval)
	defer cancel()
	var mu sync.Mutex
	var failures []string
	reached := 1
	var asking sync.WaitGroup
	for _, id := range s.Store.ConfState().GetVoters() {
		if id == s.MemberID || s.ActiveSince(id).IsZero() {
			continue
		}
		asking.Go(func() {
			response, err := s.Member(id).Reach(ctx, &coordpb.ReachRequest{Observer: observer})
			mu.Lock()
			defer mu.Unlock()
			switch {
			case err != nil: // it is silent, or runs an earlier release
			case response.GetError() == "":
				reached++
			default:
				failures = append(failures, "from "+s.record(id).GetName()+": "+response.GetError())
			}
		})
	}
	asking.Wait()
	if len(failures) >= reached {
		return errors.New(slices.Min(failures))
	}
	return nil
}

// ReachTimeout limits one call to an observer.
const ReachTimeout = 2 * time.Second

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
