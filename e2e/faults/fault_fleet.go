package main

import (
	"slices"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/coordd/coordd/e2e/internal/experiment"
	"github.com/coordd/coordd/e2e/must"
	"github.com/coordd/coordd/proto/coordv1"
)

const (
	// fleetWaitSeconds is how long a voter of a fleet may be silent. Slow faults last longer.
	fleetWaitSeconds = 5
	// replacement limits the time until a fleet has all its voters again.
	replacement = 3 * time.Minute
)

// fleetFaults returns the faults that a fleet must repair by itself. A second fault could take its quorum permanently.
func fleetFaults(o Options) []Fault {
	return alone(append(identityFaults(o), simple("lost machine", ofVoter(loseMachine)), simple(wiped, ofVoter(wipeMachine)))...)
}

// loseMachine ends a machine without a word to anybody. The spare must get its vote. Only then does a new
// machine come to that address, as the next spare.
func loseMachine(s *server) func() {
	connect, restart := isolate(s), s.kill()
	s.removeData()
	return func() {
		connect()
		restart()
	}
}

// wipeMachine deletes the data of a machine and starts it again. Its member must leave.
func wipeMachine(s *server) func() {
	restart := s.kill()
	s.removeData()
	restart()
	return func() {}
}

// ofVoter returns a fault that harms a voter, often the leader. It lasts until the fleet has replaced that voter.
func ofVoter(h harm) begin {
	return func(l *Testbed) (string, func()) {
		voters := l.awaitVoters(0)
		if voters == nil {
			return "", func() {}
		}
		v := voters[l.random.IntN(len(voters))]
		if leader := l.leader(); l.random.IntN(2) == 0 {
			v = voters[max(0, slices.IndexFunc(voters, func(v *pb.Member) bool { return l.machineOf(v) == leader }))]
		}
		end := h(l.machineOf(v))
		return l.machineOf(v).Name, func() {
			l.awaitVoters(v.ID)
			end()
		}
	}
}

// machineOf returns the machine at the recorded address of a member, or nil.
func (l *Testbed) machineOf(m *pb.Member) *server {
	for _, s := range l.first {
		if slices.Contains(m.PeerURLs, s.PeerURL) {
			return s
		}
	}
	return nil
}

// keepVoters sets the policy of a fleet, and waits until it has its voters.
func (l *Testbed) keepVoters(t *experiment.T) {
	voters := coordv1.NewVotersClient(l.first[0].admin.ActiveConnection())
	policy := &coordv1.KeepRequest{Voters: new(uint32(l.Members)), WaitSeconds: new(uint32(fleetWaitSeconds))}
	t.Check(untilSuccess(t, func(t *experiment.T) { must.Get(voters.Keep(t, policy)) }))
	l.awaitVoters(0)
}

// awaitVoters waits until the fleet has the wanted voters, without the member lost, and each runs at its address. If that
// takes too long, it fails the run and returns nil.
func (l *Testbed) awaitVoters(lost uint64) (voters []*pb.Member) {
	turn := 0
	l.check(untilSuccess(lasting(replacement), func(t *experiment.T) {
		turn++
		listed := must.Get(l.first[turn%len(l.first)].admin.MemberList(t)).Members
		if len(listed) != l.Members || slices.ContainsFunc(listed, func(m *pb.Member) bool { return m.IsLearner || m.ID == lost }) {
			t.Fatalf("the fleet does not have %d voters without %x, but %v", l.Members, lost, listed)
		}
		for _, v := range listed {
			if s := l.machineOf(v); s == nil || must.Get(s.admin.MemberList(t)).Header.MemberId != v.ID {
				t.Fatalf("voter %x does not run at %v", v.ID, v.PeerURLs)
			}
		}
		voters = listed
	}))
	return voters
}
