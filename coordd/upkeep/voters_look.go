package upkeep

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/raft/v3/raftpb"

	"github.com/coordd/coordd/coordd/seats"
	"github.com/coordd/coordd/proto/coordpb"
	"github.com/coordd/coordd/proto/coordv1"
)

// sight is the cluster as the leader sees it in one check.
type sight struct {
	seats.State
	confState    *raftpb.ConfState
	observers    map[uint64]*coordv1.Observer // that were started with --join and are no members
	members      []*coordv1.PlannedMember
	unknownSlots []string
}

func (v *Voters) look(ctx context.Context, policy *coordv1.VoterPolicy) (*sight, error) {
	slots, err := v.Slots.read(ctx, v.Store)
	if err != nil {
		return nil, err
	}
	progress, err := v.Node.Progress(ctx)
	if err != nil {
		return nil, err
	}
	confState, view, members := v.Store.ConfState(), v.Observe(), v.Store.Members()
	v.note(ctx, view)
	seen := &sight{confState: confState, observers: map[uint64]*coordv1.Observer{}}
	seen.Settings = seats.Settings{
		Voters: int(policy.GetVoters()), Wait: time.Duration(policy.GetWaitSeconds()) * time.Second, Paused: policy.GetPaused(),
	}
	barred := func(name string) bool { return slices.Contains(policy.GetBarred(), name) }
	running := map[string]bool{} // peer URLs of observers
	for _, o := range view.GetObservers() {
		isMember := slices.ContainsFunc(members, func(m *coordpb.Member) bool { return m.Id == o.GetId() })
		if isMember || !o.GetMayVote() {
			continue
		}
		seen.observers[o.GetId()] = o
		for _, url := range o.GetPeerUrls() {
			running[url] = true
		}
		seen.Machines = append(seen.Machines, seats.Machine{
			ID: o.GetId(), Zone: o.GetZone(), Steady: v.contacts.Steady(o.GetId()),
			Rebooting: slots.include(o.GetName()), Barred: barred(o.GetName()),
		})
	}
	for _, m := range members {
		one := seats.Machine{
			ID: m.Id, Role: seats.Voter, Zone: v.zones[m.Id], Leads: m.Id == v.Node.Status().ID,
			Silent: v.contacts.Silent(m.Id), Steady: v.contacts.Steady(m.Id),
			Current:   v.committed > 0 && progress[m.Id].Match >= v.committed && !v.Store.HasAlarm(pb.AlarmType_CORRUPT, m.Id),
			Rebooting: slots.include(m.Name), Leaving: barred(m.Name),
		}
		if m.IsLearner {
			one.Role, one.Barred = seats.Learner, !m.Kept
		}
		one.Erased = one.Steady == 0 && slices.ContainsFunc(m.PeerUrls, func(url string) bool { return running[url] })
		seen.add(m, one)
	}
	slices.SortFunc(seen.members, func(a, b *coordv1.PlannedMember) int { return strings.Compare(nameOf(a), nameOf(b)) })
	seen.unknownSlots = slots.unknown()
	v.committed = v.Node.Status().Committed
	return seen, nil
}

func (s *sight) add(m *coordpb.Member, as seats.Machine) {
	s.Machines = append(s.Machines, as)
	s.members = append(s.members, &coordv1.PlannedMember{
		Id: m.Id, Name: m.Name, IsLearner: m.IsLearner, Leads: as.Leads, Zone: as.Zone,
		SilentSeconds: uint32(as.Silent / time.Second), Answers: as.Steady > 0, Rebooting: as.Rebooting, Erased: as.Erased,
	})
}

// note counts who answers. If the leader alone does not hear a member, the member is not silent.
func (v *Voters) note(ctx context.Context, view *coordv1.ObserveMembersResponse) {
	answers := map[uint64]bool{}
	for _, o := range view.GetObservers() {
		answers[o.GetId()], v.zones[o.GetId()] = true, o.GetZone()
	}
	var silent []uint64
	for _, m := range view.GetMembers() {
		id := m.GetId()
		if m.GetState() != nil {
			v.zones[id] = m.GetState().GetZone()
		}
		answers[id] = m.GetAnswered() || answers[id]
		if !answers[id] {
			silent = append(silent, id)
		}
	}
	if len(silent) > 0 {
		maps.Copy(answers, v.Heard(ctx, silent))
	}
	v.contacts.Note(v.Now(), answers)
}

// describe returns a step in the words of 'coordctl member', or "" if there is none.
func (s *sight) describe(step seats.Step) string {
	name := s.name(step.ID)
	switch step.Do {
	case seats.Admit:
		return "add " + name + " as a learner"
	case seats.Promote:
		return "promote " + name
	case seats.Remove:
		return "remove " + name
	case seats.HandOver:
		return "make " + name + " the leader"
	}
	return ""
}

func (s *sight) name(id uint64) string {
	if o := s.observers[id]; o != nil {
		return o.GetName()
	}
	at := slices.IndexFunc(s.members, func(m *coordv1.PlannedMember) bool { return m.GetId() == id })
	if at < 0 {
		return ""
	}
	return nameOf(s.members[at])
}

func nameOf(m *coordv1.PlannedMember) string {
	if m.GetName() == "" { // it has never started
		return fmt.Sprintf("%x", m.GetId())
	}
	return m.GetName()
}

// candidates returns how many observers could replace a lost voter.
func (s *sight) candidates() (n int) {
	for _, m := range s.Machines {
		if m.Role == seats.Observer && !m.Barred && !s.Paused {
			n++
		}
	}
	return n
}
