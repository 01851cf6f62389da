package main

import (
	"context"
	"fmt"
	"os"
	"slices"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/coordd/coordd/e2e/cluster"
	"github.com/coordd/coordd/e2e/network"
	"github.com/coordd/coordd/proto/coordv1"
)

const (
	// fleetWaitSeconds is how long a voter of a fleet may be silent. Slow faults last longer.
	fleetWaitSeconds = 5
	// replacement limits the time until a fleet has all its voters again.
	replacement = 3 * time.Minute
)

// fleetFaults returns the faults that a fleet must repair by itself. A second fault could take its quorum for good.
func fleetFaults() []Fault {
	return []Fault{
		{Kind: "lost machine", Name: "lost machine", begin: loseMachine, Alone: true},
		{Kind: wiped, Name: wiped, begin: wipeMachine, Alone: true},
	}
}

// keepVoters sets the policy of a fleet, and waits until it has its voters.
func (l *Lab) keepVoters(ctx context.Context) error {
	voters := coordv1.NewVotersClient(l.admins[l.first[0].Name].ActiveConnection())
	err := insist(ctx, func(ctx context.Context) error {
		_, err := voters.Keep(ctx, &coordv1.KeepRequest{Voters: new(uint32(l.Members)), WaitSeconds: new(uint32(fleetWaitSeconds))})
		return err
	})
	if err == nil {
		_, err = l.awaitVoters(0)
	}
	return err
}

// loseMachine ends the machine of a voter without a word to anybody. The spare must get its vote. Only then does a new
// machine come to that address, as the next spare.
func loseMachine(ctx context.Context, l *Lab) (string, func()) {
	m, id := l.voter(ctx)
	connect := l.Net.Impose(func(from, to *network.Host) network.Link {
		return network.Link{Cut: from.Name == m.Name || to.Name == m.Name}
	})
	l.takeDown(m)
	l.check(os.RemoveAll(m.DataDir))
	return m.Name, func() {
		_, err := l.awaitVoters(id)
		l.check(err)
		connect()
		l.bringUp(m)
	}
}

// wipeMachine deletes the data of a voter and starts its machine again. Its member must leave.
func wipeMachine(ctx context.Context, l *Lab) (string, func()) {
	m, id := l.voter(ctx)
	l.takeDown(m)
	l.check(os.RemoveAll(m.DataDir))
	l.bringUp(m)
	return m.Name, func() {
		_, err := l.awaitVoters(id)
		l.check(err)
	}
}

// voter waits until the fleet has its voters, and returns one with its ID: the leader, or any.
func (l *Lab) voter(ctx context.Context) (*cluster.Member, uint64) {
	voters, err := l.awaitVoters(0)
	if err != nil {
		l.check(err)
		return l.anyMember(), 0
	}
	v := voters[l.random.IntN(len(voters))]
	if leader := l.leader(ctx); l.random.IntN(2) == 0 {
		v = voters[max(0, slices.IndexFunc(voters, func(v *pb.Member) bool { return v.Name == leader.Name }))]
	}
	return l.first[slices.IndexFunc(l.first, func(m *cluster.Member) bool { return m.Name == v.Name })], v.ID
}

// awaitVoters waits until the fleet has the wanted voters, without the member lost, and each of them knows that.
func (l *Lab) awaitVoters(lost uint64) (voters []*pb.Member, err error) {
	ctx, cancel := context.WithTimeout(context.Background(), replacement)
	defer cancel()
	turn := 0
	err = insist(ctx, func(ctx context.Context) error {
		turn++
		list, err := l.admins[l.first[turn%len(l.first)].Name].MemberList(ctx)
		if err != nil {
			return err
		}
		voters = list.Members
		if len(voters) != l.Members || slices.ContainsFunc(voters, func(m *pb.Member) bool { return m.IsLearner || m.ID == lost }) {
			return fmt.Errorf("the fleet does not have %d voters without %x, but %v", l.Members, lost, voters)
		}
		for _, v := range voters {
			if _, err := l.admins[v.Name].MemberList(ctx); err != nil {
				return err
			}
		}
		return nil
	})
	return voters, err
}
