package maintenance

import (
	"context"
	"fmt"
	"maps"
	"math"
	"slices"
	"strings"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/raft/v3/raftpb"

	"github.com/coordd/coordd/coordd/internal/cluster/autopilot"
	"github.com/coordd/coordd/coordd/internal/cluster/member"
	"github.com/coordd/coordd/coordd/internal/cluster/roster"
	"github.com/coordd/coordd/proto/coordpb"
	"github.com/coordd/coordd/proto/coordv1"
)

// clusterView is the cluster as the leader sees it in one check.
type clusterView struct {
	autopilot.State
	term       uint64
	confState  *raftpb.ConfState
	roster     roster.Roster
	rebooting  map[uint64]bool
	observers  map[uint64]*coordv1.Observer // that were started with --join and are no members
	candidates int64                        // observers that could replace a lost voter

	// For the plan.
	members       []*coordv1.PlannedMember
	unknownSlots  []string
	unreachable   []uint64
	quotaTooSmall []uint64
}

func (v *Voters) observe(ctx context.Context, policy *coordv1.VoterPolicy) (*clusterView, error) {
	holders, err := v.Slots.read(ctx, v.Store)
	if err != nil {
		return nil, err
	}
	term := v.Node.Status().Term
	progress, err := v.Node.Progress(ctx)
	if err != nil {
		return nil, err
	}
	confState, view, members := v.Store.ConfState(), v.Observe(), v.Store.Members()
	v.takeOver(view, term)
	v.note(ctx, view)
	seen := &clusterView{term: term, confState: confState, roster: roster.New(members, view.GetObservers()), observers: map[uint64]*coordv1.Observer{}}
	seen.Settings = autopilot.Settings{
		Voters: int(policy.GetVoters()), Wait: time.Duration(policy.GetWaitSeconds()) * time.Second, Paused: policy.GetPaused(),
	}
	seen.findRebooting(holders)
	smallest := v.smallestQuota(view, policy)
	var running []string // peer URLs of observers
	for _, o := range view.GetObservers() {
		id := o.GetId()
		if member.ByID(members, id) != nil || !o.GetMayVote() {
			continue
		}
		seen.observers[id], running = o, append(running, o.GetPeerUrls()...)
		one := autopilot.Machine{
			ID: id, Zone: o.GetZone(), StableFor: v.contacts.StableFor(id), Rebooting: seen.rebooting[id],
			Barred: roster.Barred(policy, id, o.GetName()), Unreachable: v.contacts.Unreachable(id),
		}
		if v.isTooSmall(o.GetQuotaBytes(), smallest) {
			one.Barred, seen.quotaTooSmall = true, append(seen.quotaTooSmall, id)
		}
		if o.GetDisk().GetFull() && !v.HasDiskAlarm() { // a cluster whose disks are all full must still replace its voters
			one.Barred = true
		}
		seen.Machines = append(seen.Machines, one)
		if one.Unreachable {
			seen.unreachable = append(seen.unreachable, id)
		} else if !one.Barred && !seen.Paused {
			seen.candidates++
		}
	}
	for _, m := range members {
		one := autopilot.Machine{
			ID: m.Id, Role: autopilot.Voter, Zone: v.zones[m.Id], Leads: m.Id == v.Node.Status().ID, Rebooting: seen.rebooting[m.Id],
			Downtime: v.contacts.Downtime(m.Id), StableFor: v.contacts.StableFor(m.Id), Leaving: roster.Barred(policy, m.Id, m.Name),
			Current: v.committed > 0 && progress[m.Id].Match >= v.committed && !v.Store.HasAlarm(pb.AlarmType_CORRUPT, m.Id),
		}
		if m.IsLearner {
			one.Role, one.Barred = autopilot.Learner, !m.Kept
		}
		one.Erased = one.StableFor == 0 && slices.ContainsFunc(m.PeerUrls, func(url string) bool { return slices.Contains(running, url) })
		seen.Machines = append(seen.Machines, one)
		seen.members = append(seen.members, &coordv1.PlannedMember{
			Id: m.Id, Name: m.Name, IsLearner: m.IsLearner, Leads: one.Leads, Zone: one.Zone,
			SilentSeconds: uint32(one.Downtime / time.Second), Answers: one.StableFor > 0, Rebooting: one.Rebooting, Erased: one.Erased,
		})
	}
	slices.SortFunc(seen.members, func(a, b *coordv1.PlannedMember) int {
		return strings.Compare(seen.roster.Label(a.GetId()), seen.roster.Label(b.GetId()))
	})
	v.committed = v.Node.Status().Committed
	return seen, nil
}

// smallestQuota returns the smallest quota of the leader and of the members that answer and stay.
func (v *Voters) smallestQuota(view *coordv1.ObserveMembersResponse, policy *coordv1.VoterPolicy) int64 {
	smallest := int64(math.MaxInt64)
	for _, m := range view.GetMembers() {
		counts := m.GetId() == v.Node.Status().ID || !roster.Barred(policy, m.GetId(), m.GetName())
		if quota := m.GetState().GetStatus().GetDbSizeQuota(); counts && quota > 0 {
			smallest = min(smallest, quota)
		}
	}
	return smallest
}

// isTooSmall reports whether a member with this quota would have no room for the store, and so stop the writes of all.
// The smallest quota of the members is never too small: a full cluster must still replace its voters.
func (v *Voters) isTooSmall(quota, smallest int64) bool {
	_, inUse := v.Store.Size()
	return quota > 0 && quota < smallest && inUse+quota/roomDivisor >= quota
}

// findRebooting finds the machine of each reboot slot. A slot that fits several machines counts for none: in a fleet with
// one host name, no voter could be replaced while any machine reboots.
func (s *clusterView) findRebooting(holders []RebootHolder) {
	s.rebooting = map[uint64]bool{}
	for _, h := range holders {
		fit := s.roster.Where(func(m roster.Machine) bool {
			return (m.IsMember || !h.IsMember) && (m.Name != "" && h.Runs(m.Name) || h.Runs(fmt.Sprintf("%x", m.IDs[0])))
		})
		switch {
		case len(fit) == 1:
			for _, id := range fit[0].IDs {
				s.rebooting[id] = true
			}
		case len(fit) > 1 || h.Vague:
			s.unknownSlots = append(s.unknownSlots, h.Machine)
		}
	}
}

// learner returns the record that an observer gets as a member.
func (s *clusterView) learner(id uint64) *coordpb.Member {
	o := s.observers[id]
	return &coordpb.Member{Id: id, Name: o.GetName(), PeerUrls: o.GetPeerUrls(), IsLearner: true, Kept: true}
}

// plan describes a step in the words of 'coordctl member', and the state that it is for.
func (s *clusterView) plan(step autopilot.Step) *coordv1.VoterPlan {
	plan := &coordv1.VoterPlan{
		Reason: step.Why, Members: s.members, UnknownSlots: s.unknownSlots, Unreachable: s.unreachable, QuotaTooSmall: s.quotaTooSmall,
	}
	if step.Do != autopilot.None {
		plan.Step = fmt.Sprintf(string(step.Do), s.roster.Label(step.ID))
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
