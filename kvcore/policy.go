package kvcore

import (
	"fmt"
	"slices"

	"go.etcd.io/raft/v3/raftpb"
	"google.golang.org/protobuf/proto"

	"github.com/coordd/coordd/kvcore/backend"
	"github.com/coordd/coordd/proto/coordpb"
	"github.com/coordd/coordd/proto/coordv1"
)

// policyKey, in bucket cluster, holds the policy for voters, a coordv1.VoterPolicy.
var policyKey = []byte("coorddVoterPolicy")

const (
	maxVoters = 7
	// foundersVoters and defaultWaitSeconds are the policy of a new cluster that chooses its voters.
	foundersVoters     = 3
	defaultWaitSeconds = 30 * 60
)

// VoterPolicy returns the policy for voters, or nil if the cluster has none. Do not modify it.
func (s *Store) VoterPolicy() *coordv1.VoterPolicy { return s.view.Load().cluster.policy }

// Found is Bootstrap for the founder of a cluster that chooses its voters. Its first state has only this member, and
// the policy of 3 voters and 30 minutes.
func (s *Store) Found(term, index uint64, founder *coordpb.Member) error {
	return s.begin([]*coordpb.Member{founder}, func() {
		s.beginEntry(index, term)
		s.setConfState(&raftpb.ConfState{Voters: []uint64{founder.Id}})
		s.setPolicy(&coordv1.VoterPolicy{Voters: foundersVoters, WaitSeconds: defaultWaitSeconds})
	})
}

// CheckKeep returns why a change of the policy would be refused now, or nil: ErrNoVoterPolicy, ErrNotBarred, ErrNoWait or
// ErrVoterCount.
func (s *Store) CheckKeep(r *coordv1.KeepRequest) error {
	_, err := s.view.Load().cluster.changedPolicy(r)
	return err
}

// keep changes the policy.
func (s *Store) keep(r *coordv1.KeepRequest) (*coordv1.KeepResponse, error) {
	next, err := s.current.cluster.changedPolicy(r)
	if err != nil {
		return nil, err
	}
	s.setPolicy(next)
	return &coordv1.KeepResponse{Policy: next}, nil
}

// changedPolicy returns the policy after a change.
func (c *cluster) changedPolicy(r *coordv1.KeepRequest) (*coordv1.VoterPolicy, error) {
	next := &coordv1.VoterPolicy{WaitSeconds: defaultWaitSeconds}
	if c.policy != nil {
		next = proto.CloneOf(c.policy)
	}
	if r.Voters != nil {
		next.Voters = *r.Voters
	}
	if r.WaitSeconds != nil {
		next.WaitSeconds = *r.WaitSeconds
	}
	if r.Paused != nil {
		next.Paused = *r.Paused
	}
	for _, name := range r.Allow {
		at := slices.Index(next.Barred, name)
		if at < 0 {
			return nil, ErrNotBarred
		}
		next.Barred = slices.Delete(next.Barred, at, at+1)
	}
	next.Barred = append(next.Barred, r.Bar...)
	slices.Sort(next.Barred)
	next.Barred = slices.Compact(next.Barred)
	switch {
	case r.Voters == nil && next.Voters == 0:
		return nil, ErrNoVoterPolicy
	case next.Voters%2 == 0 || next.Voters > maxVoters:
		return nil, ErrVoterCount
	case next.WaitSeconds == 0:
		return nil, ErrNoWait
	}
	return next, nil
}

func (s *Store) setPolicy(p *coordv1.VoterPolicy) {
	s.queue(backend.Cluster, policyKey, coordpb.Canonical(p))
	s.nextCluster().policy = p
}

func loadPolicy(st *loaded, r *backend.Reader) error {
	value := r.Get(backend.Cluster, policyKey)
	if value == nil {
		return nil
	}
	st.cluster.policy = new(coordv1.VoterPolicy)
	if err := proto.Unmarshal(value, st.cluster.policy); err != nil {
		return fmt.Errorf("%s: %w", policyKey, err)
	}
	return nil
}
