package slots

import (
	"cmp"
	"time"

	"github.com/coordd/coordd/locksmith/line"
	"github.com/coordd/coordd/recipes/human"
)

// Rules decide on the grants in a group. They do not read the store.
type Rules struct {
	Cluster         Policy
	ClusterStanding Standing
	Group           Policy
	Standing        Standing
	Schedule        Schedule

	homes map[string]*GroupView // for restarts and default locks: the groups of their machines
}

// Refuses returns why want gets no slot while these machines are down, as a [*RefusedError], or nil if it gets one: see
// [Snapshot.Down]. It knows no time, and so no schedule. It checks in this order: pauses; a restart and a reboot of the same
// machine; other members of the store that are down; the limits of the group and of the cluster; their zone limits. Machines
// without a zone share one zone without a name. A further machine that is down never ends a refusal. For a repair, see
// [Group.IsRepair].
func (r *Rules) Refuses(holders []Record, want Record) error {
	return r.refuses(newDownCounts(holders), &want)
}

func (r *Rules) refuses(down *downCounts, want *Record) error {
	if down.isFailing(want) {
		down = down.forFailing[down.verdictOn(want)]
	}
	r = r.applyingTo(down, want)
	if err := r.refusesPaused(want); err != nil {
		return err
	}
	if err := refusesBusy(down.slots[want.ID], want); err != nil {
		return err
	}
	if err := refusesMember(down.members, want); err != nil {
		return err
	}
	return r.refusesLimits(down, want)
}

// refusesLimits applies the limits of the groups, the cluster and their zones.
func (r *Rules) refusesLimits(down *downCounts, want *Record) error {
	own, all := down.of(want.Group).without(want), down.of("").without(want)
	if err := r.Group.refusesFull("", own, want); err != nil {
		return err
	}
	if err := r.refusesHome(down, want); err != nil {
		return err
	}
	if limit := r.Cluster.MaxOr(MaxSlots); len(all.names) >= limit {
		return refuse(RefusedCluster, "%d machines of all groups hold a slot, at most %d may: %s%s",
			len(all.names), limit, all.names, all.toForget.howToForget())
	}
	if err := r.Group.refusesZone("group", own, want.Zone); err != nil {
		return err
	}
	return r.Cluster.refusesZone("cluster", all, want.Zone)
}

// home returns the terms of the group in which a restart also counts.
func (r *Rules) home(want *Record) *Terms { return r.termsOf(want.Home) }

func (r *Rules) termsOf(group string) *Terms {
	if g := r.homes[group]; g != nil {
		return &g.Terms
	}
	return &Terms{}
}

func (r *Rules) refusesPaused(want *Record) error {
	what, pause := "the cluster", r.ClusterStanding.Pause
	if pause == nil {
		what, pause = "the group", r.Standing.Pause
		if want.isRestart() { // it has two groups
			what = "group " + want.Group
		}
	}
	if pause == nil && want.Home != "" {
		what, pause = "group "+want.Home, r.home(want).Standing.Pause
	}
	if pause == nil {
		return nil
	}
	return pause.Refusal(what)
}

// Refusal returns the refusal of a slot during the pause. what names what is paused, such as "the cluster".
func (p *Pause) Refusal(what string) *RefusedError {
	return refuse(RefusedPaused, "%s is paused by %s since %s: %s", what, p.By, human.Time(p.Since.UTC()), p.Reason)
}

// refusesHome applies the limits of its machine's group to a restart, and to a default lock.
func (r *Rules) refusesHome(down *downCounts, want *Record) error {
	groups := want.otherGroups()
	if want.hasStandIn() {
		groups = []string{want.Home}
	}

	for _, group := range groups {
		policy, others := &r.termsOf(group).Policy, down.of(group).without(want)
		if err := policy.refusesFull("in group "+group+", ", others, want); err != nil {
			return err
		}
		if err := policy.refusesZone("group "+group, others, want.Zone); err != nil {
			return err
		}
	}
	return nil
}

// refusesBusy keeps a restart and a reboot of one machine apart, given the slots with its id. A machine that is back from its
// reboot, or has failed, may restart units, which may repair it. So may one whose slot an operator has taken.
func refusesBusy(slots []*Record, want *Record) error {
	for _, h := range slots {
		switch {
		case !h.mayShareHost(want) || h.isRestart() == want.isRestart():
		case h.isRestart() && h.Failed != "":
			return refuse(RefusedBusy, "the %s on this machine has failed: %s; restart it again or, %s",
				cmp.Or(h.Reason, "restart"), h.Failed, h.HowToRelease())
		case h.isRestart():
			return refuse(RefusedBusy, "the %s on this machine is not over", cmp.Or(h.Reason, "restart"))
		case h.isGoingDown() && h.TakenBy != TakenByOperator:
			return refuse(RefusedBusy, "this machine is about to reboot: it holds a slot of group %s", h.Group)
		}
	}
	return nil
}

// refusesFull applies the limit of a group. where begins the reason.
func (p *Policy) refusesFull(where string, down *usage, want *Record) error {
	limit := p.MaxOr(DefaultMax)
	if len(down.names) < limit {
		return nil
	}
	why := "every slot is taken: by " + down.names.String() + down.toForget.howToForget()
	if limit == 0 {
		why = "the group's limit is 0"
	}
	return &RefusedError{
		Kind: RefusedFull, Why: where + why, Holders: down.records, Max: limit,
		InvolvesDefaultLock: want.listing != nil || involvesDefaultLock(down.records),
	}
}

// refusesZone applies the zone limits of a group or of the cluster.
func (p *Policy) refusesZone(what string, down *usage, zone string) error {
	in, others := down.zones[zone], len(down.zones)
	if len(in) > 0 {
		others--
	}
	switch {
	case p.PerZone > 0 && len(in) >= p.PerZone:
		return refuse(RefusedZone, "%d machines of the %s hold a slot in zone %q, at most %d may: %s%s",
			len(in), what, zone, p.PerZone, in, down.toForgetIn[zone].howToForget())
	case p.Zones > 0 && others >= p.Zones:
		return refuse(RefusedZone, "machines of the %s hold slots in %d other zones, at most %d may be down at once: %s%s",
			what, others, p.Zones, down.names, down.toForgetOutside(zone).howToForget())
	}
	return nil
}

// Turn returns why it is not want's turn, or nil if it is. It applies the [Schedule], and [Rules.Refuses] to the
// holders and to those machines ahead in the queue that could get a slot now. While another
// machine ahead waits for its zone, machines of other zones pass it.
//
// So a machine can wait although slots become free: see "Look up the reason" in
// docs/guides/no-reboot.md.
func (r *Rules) Turn(holders, ahead []Record, want Record, now time.Time) error {
	return r.Turns(holders, now).turnOf(ahead, &want)
}

func (t *Turns) turnOf(ahead []Record, want *Record) error {
	for i := range ahead {
		if ahead[i].key() != want.key() { // the machine's own old entry does not count
			_, _ = t.Next(&ahead[i])
		}
	}
	_, refused := t.Next(want)
	return refused
}

// nameList has the names of machines.
type nameList []string

const maxNamesShown = 5

func (c nameList) String() string { return line.Few(c, ", ", maxNamesShown) }

// Turns applies [Rules.Turn] to the machines of a group's queue, in queue order. The time
// for each machine does not depend on the length of the queue.
type Turns struct {
	rules   *Rules
	now     time.Time
	holders *downCounts
	then    *downCounts      // the holders, and the machines ahead that could get a slot now
	first   nameList         // the machines ahead that could get a slot now
	known   map[slotKey]bool // the holders and the machines ahead
	timing  *timing

	earliest  map[stageScope]*Record // a machine of the earliest stage among those that are down, ahead or awaited
	postponed map[stageScope]*Record // like earliest, of the machines whose reboots wait for a scheduled rollout
	unhealthy map[string]*Record     // by group: a machine of the earliest stage among those that are not healthy
	lost      map[groupStage]*Record // of the machines that do not respond, the one that has rebooted last, at PhaseSince
	canaries  canaries               // of the queue's group
}

// Turns starts at the front of a queue, with the machines of all groups that are down.
func (r *Rules) Turns(holders []Record, now time.Time) *Turns {
	t := &Turns{
		rules: r, now: now, holders: newDownCounts(holders), then: newDownCounts(holders),
		earliest: map[stageScope]*Record{}, postponed: map[stageScope]*Record{},
		unhealthy: map[string]*Record{}, lost: map[groupStage]*Record{},
		known: map[slotKey]bool{}, timing: r.at(now),
	}
	for i := range holders {
		if !holders[i].isUnhealthy() { // its status tells later stages more
			t.pass(&holders[i])
		}
	}
	return t
}

// Next decides on the next machine of the queue. leftOver is true if the machine holds a
// slot or was in the queue before: such an entry is not checked and holds up nobody.
func (t *Turns) Next(want *Record) (leftOver bool, refused error) {
	if t.known[want.key()] {
		return true, nil
	}
	refused = refusesLocked(t.holders.slots[want.ID], want)
	if refused == nil {
		refused = t.timing.refuses(t.holders, want)
	}
	if refused == nil {
		refused = t.refusesStage(want)
	}
	switch {
	case refused != nil:
	case len(t.first) > 0 && t.Refuses(want) != nil:
		refused = refuse(RefusedQueue, "next is %s", t.first)
	default:
		t.then.add(want)
		if t.then.isFailing(want) {
			for _, view := range t.then.forFailing {
				view.add(want)
			}
		}
		t.first = append(t.first, want.Name())
	}
	t.pass(want)
	return false, refused
}

// Refuses is [Rules.Refuses] with the holders and the machines ahead that could get a
// slot now.
func (t *Turns) Refuses(want *Record) error { return t.rules.refuses(t.then, want) }

func (t *Turns) pass(r *Record) {
	if !r.IsAbsent() {
		t.known[r.key()] = true
	}
	if r.Failed != "" {
		t.awaitHealth(r)
	}
	t.Await(r)
}

// slotKey names the slot that a record holds or waits for. Clones share it.
type slotKey struct{ group, id string }

func (r *Record) key() slotKey { return slotKey{r.Group, r.ID} }
