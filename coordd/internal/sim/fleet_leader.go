package sim

import (
	"context"
	"errors"
	"slices"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/coordd/coordd/coordd/internal/cluster/maintenance"
	"github.com/coordd/coordd/coordd/internal/cluster/raftnode"
	"github.com/coordd/coordd/proto/coordpb"
	"github.com/coordd/coordd/proto/coordv1"
)

// keepVoters runs the task of coordd that changes the members. Simulated calls replace those of package rpc.
func (m *machine) keepVoters(p *process) {
	n, f := m.nodeFor(p), m.world.fleet
	voters := &maintenance.Voters{
		Member:  n.member(func(context.Context) bool { return !f.rests }),
		Observe: n.view,
		Heard:   n.heardByOthers,
		Reach:   n.reach,
		Add: func(_ context.Context, learner *coordpb.Member) error {
			return n.reconfigure(&coordpb.MemberAddRequest{Member: learner}).Err
		},
		Promote: func(_ context.Context, id uint64) error {
			f.voting[id] = true
			return n.reconfigure(&pb.MemberPromoteRequest{ID: id}).Err
		},
		Remove: func(_ context.Context, id uint64) error {
			f.leaving[id] = f.replaces(id)
			return n.reconfigure(&pb.MemberRemoveRequest{ID: id}).Err
		},
	}
	m.voters = voters
	voters.Run(context.Background())
}

// answers reports whether a member answers the calls of this machine.
func (m *machine) answers(id uint64) bool {
	return id == m.id || m.talksTo(m.world.machine(id))
}

// view asks all members for their state. It waits a second for those that are silent, so the result may be out of date.
func (n taskNode) view() *coordv1.ObserveMembersResponse {
	m, w := n.machine, n.machine.world
	view, took := &coordv1.ObserveMembersResponse{}, w.network.delay()
	for _, r := range m.store.Members() {
		one := &coordv1.MemberView{Id: r.Id, Answered: m.answers(r.Id)}
		view.Members = append(view.Members, one)
		if !one.Answered {
			if m.node.Status().IsLeader() {
				w.fleet.downtimes[r.Id] = downtime{w.fleet.downtimes[r.Id].times + 1, w.now}
			}
			took = time.Second
			continue
		}
		source := w.machine(r.Id)
		one.State = &coordv1.MemberState{Zone: source.zone()}
		if source.voters != nil {
			one.State.Contacts = source.voters.Contacts()
		}
		for _, o := range w.machines {
			if o.follows(source) {
				r := o.record()
				view.Observers = append(view.Observers, &coordv1.Observer{Id: r.Id, Name: r.Name, PeerUrls: r.PeerUrls, Zone: o.zone(), MayVote: true})
			}
		}
	}
	n.process.sleep(took)
	return view
}

// follows reports whether this machine is an observer whose connection to source has not ended.
func (m *machine) follows(source *machine) bool {
	return m.stream != nil && m.stream.source == source && !m.stream.over()
}

// reach fails if this machine cannot call an observer.
func (n taskNode) reach(_ context.Context, observer *coordpb.Member) error {
	answers := func(o *machine) bool { return o.id == observer.Id && n.machine.talksTo(o) }
	if !slices.ContainsFunc(n.machine.world.machines, answers) {
		return errors.New("no answer")
	}
	return nil
}

// heardByOthers returns which of the silent members answer another voter.
func (n taskNode) heardByOthers(_ context.Context, silent []uint64) map[uint64]bool {
	m, heard := n.machine, map[uint64]bool{}
	for _, id := range silent {
		heard[id] = slices.ContainsFunc(m.store.ConfState().GetVoters(), func(voter uint64) bool {
			return m.answers(voter) && m.world.machine(voter).answers(id)
		})
	}
	n.process.sleep(time.Second)
	return heard
}

// Progress returns what each member that answers has committed. A real leader knows about as much.
func (n taskNode) Progress(context.Context) (map[uint64]raftnode.Progress, error) {
	m, all := n.machine, map[uint64]raftnode.Progress{}
	for _, r := range m.store.Members() {
		if m.answers(r.Id) {
			all[r.Id] = raftnode.Progress{Match: m.world.machine(r.Id).node.Status().Committed, Learner: r.IsLearner}
		}
	}
	return all, nil
}
