package upkeep

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/raft/v3/raftpb"

	"github.com/coordd/coordd/coordd/member"
	"github.com/coordd/coordd/coordd/seats"
	"github.com/coordd/coordd/proto/coordv1"
)

// sight is the cluster as the leader sees it in one check.
type sight struct {
	seats.State
	confState  *raftpb.ConfState
	holders    []RebootHolder
	names      map[uint64]string            // of the Machines that have one
	observers  map[uint64]*coordv1.Observer // that were started with --join and are no members
	candidates int64                        // observers that could replace a lost voter
	members    []*coordv1.PlannedMember
}

func (v *Voters) look(ctx context.Context, policy *coordv1.VoterPolicy) (*sight, error) {
	holders, err := v.Slots.read(ctx, v.Store)
	if err != nil {
		return nil, err
	}
	progress, err := v.Node.Progress(ctx)
	if err != nil {
		return nil, err
	}
	confState, view, members := v.Store.ConfState(), v.Observe(), v.Store.Members()
	v.note(ctx, view)
	seen := &sight{confState: confState, holders: holders, names: map[uint64]string{}, observers: map[uint64]*coordv1.Observer{}}
	seen.Settings = seats.Settings{
		Voters: int(policy.GetVoters()), Wait: time.Duration(policy.GetWaitSeconds()) * time.Second, Paused: policy.GetPaused(),
	}
	barred := func(name string) bool { return slices.Contains(policy.GetBarred(), name) }
	var running []string // peer URLs of observers
	for _, o := range view.GetObservers() {
		if member.ByID(members, o.GetId()) != nil || !o.GetMayVote() {
			continue
		}
		seen.observers[o.GetId()], running = o, append(running, o.GetPeerUrls()...)
		seen.add(o.GetName(), &seats.Machine{
			ID: o.GetId(), Zone: o.GetZone(), Steady: v.contacts.Steady(o.GetId()), Barred: barred(o.GetName()),
		})
		if !barred(o.GetName()) && !seen.Paused {
			seen.candidates++
		}
	}
	for _, m := range members {
		one := &seats.Machine{
			ID: m.Id, Role: seats.Voter, Zone: v.zones[m.Id], Leads: m.Id == v.Node.Status().ID,
			Silent: v.contacts.Silent(m.Id), Steady: v.contacts.Steady(m.Id), Leaving: barred(m.Name),
			Current: v.committed > 0 && progress[m.Id].Match >= v.committed && !v.Store.HasAlarm(pb.AlarmType_CORRUPT, m.Id),
		}
		if m.IsLearner {
			one.Role, one.Barred = seats.Learner, !m.Kept
		}
		one.Erased = one.Steady == 0 && slices.ContainsFunc(m.PeerUrls, func(url string) bool { return slices.Contains(running, url) })
		seen.add(m.Name, one)
		seen.members = append(seen.members, &coordv1.PlannedMember{
			Id: m.Id, Name: m.Name, IsLearner: m.IsLearner, Leads: one.Leads, Zone: one.Zone,
			SilentSeconds: uint32(one.Silent / time.Second), Answers: one.Steady > 0, Rebooting: one.Rebooting, Erased: one.Erased,
		})
	}
	slices.SortFunc(seen.members, func(a, b *coordv1.PlannedMember) int { return strings.Compare(nameOf(a), nameOf(b)) })
	v.committed = v.Node.Status().Committed
	return seen, nil
}

// add adds a machine, and sets whether it holds a reboot slot.
func (s *sight) add(name string, m *seats.Machine) {
	if name != "" {
		s.names[m.ID] = name
		m.Rebooting = slices.ContainsFunc(s.holders, func(h RebootHolder) bool { return h.Runs(name) })
	}
	s.Machines = append(s.Machines, *m)
}

// plan describes a step in the words of 'coordctl member', and the state that it is for.
func (s *sight) plan(step seats.Step) *coordv1.VoterPlan {
	plan := &coordv1.VoterPlan{Reason: step.Why, Members: s.members}
	if step.Do != seats.None {
		plan.Step = fmt.Sprintf(string(step.Do), cmp.Or(s.names[step.ID], fmt.Sprintf("%x", step.ID)))
	}
	for _, h := range s.holders {
		if h.Vague && !slices.ContainsFunc(slices.Collect(maps.Values(s.names)), h.Runs) {
			plan.UnknownSlots = append(plan.UnknownSlots, h.Machine)
		}
	}
	return plan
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

// nameOf returns the name of a member, or its ID if it has never started.
func nameOf(m *coordv1.PlannedMember) string {
	return cmp.Or(m.GetName(), fmt.Sprintf("%x", m.GetId()))
}
