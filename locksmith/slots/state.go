package slots

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"slices"

	clientv3 "go.etcd.io/etcd/client/v3"
)

// This file sums up a group for people: how many slots are free, and under which limit. It counts the machines that are down
// in the same way as a grant does. A free slot may still be only for machines of some zones, and then the summary says so.

// Limit is the limit of a group or of the cluster, and how much of it is in use.
type Limit struct {
	Group       string `json:"group,omitempty"` // "" for the cluster
	Max         int    `json:"max"`
	Taken       int    `json:"taken"`                  // the machines that count as down. They may be more than Max
	WithoutSlot int    `json:"without_slot,omitempty"` // those of them that are silent, missing or unhealthy

	// These are the zone limits of a [Policy], while they may keep some machines from a free slot. Otherwise they are 0.
	PerZone int `json:"per_zone,omitempty"`
	Zones   int `json:"zones,omitempty"`
}

// Free returns how many further machines may go down.
func (l Limit) Free() int { return max(0, l.Max-l.Taken) }

// DependsOnZone reports whether a zone limit may keep some machines from the free slots.
func (l Limit) DependsOnZone() bool { return l.PerZone > 0 || l.Zones > 0 }

// String returns a text such as "1 of 2 slots taken in group web".
func (l Limit) String() string {
	if l.Group == "" {
		return l.describe(" in the cluster")
	}
	return l.describe(" in group " + l.Group)
}

// In is String for a summary of one group. It does not repeat the name of that group.
func (l Limit) In(group string) string {
	if l.Group == group {
		return l.describe("")
	}
	return l.String()
}

func (l Limit) describe(owner string) string {
	text := fmt.Sprintf("%d of %d slots taken%s", l.Taken, l.Max, owner)
	if l.WithoutSlot > 0 {
		text += fmt.Sprintf(" (%d down without a slot)", l.WithoutSlot)
	}
	if l.PerZone > 0 {
		text += fmt.Sprintf(" (at most %d per zone)", l.PerZone)
	}
	if l.Zones > 0 {
		text += fmt.Sprintf(" (zones at a time: at most %d)", l.Zones)
	}
	return text
}

// Limits has the limits of all groups and of the cluster.
type Limits struct {
	fleet *Snapshot
	down  *downCounts
}

// Limits returns the limits of the fleet, given [Snapshot.Down].
func (s *Snapshot) Limits(down []*Obstacle) Limits { return Limits{s, newDownCounts(down)} }

// Of returns the limit of a group or, with "", of the cluster.
func (all Limits) Of(group string) Limit {
	down := all.down.of(group).machines
	l := Limit{Group: group, Max: all.fleet.Policy.MaxOr(MaxSlots), Taken: len(down)}
	if group != "" {
		l.Max = all.fleet.Rules(group).Group.MaxOr(DefaultMax)
	}

	for _, o := range down {
		if o.Slot == nil {
			l.WithoutSlot++
		}
	}
	return l
}

// Tightest returns the limit that leaves a group the fewest free slots: its own, that of the cluster, or that of the home of a
// waiting restart. Of equal ones, it prefers the group's own.
func (all Limits) Tightest(group string) Limit {
	limits := []Limit{all.Of(group)}
	if all.fleet.Policy.Max != nil {
		limits = append(limits, all.Of(""))
	}

	// A restart in the queue also needs room in the group of its machine. That concerns only some machines of the queue, so
	// such a limit is shown only when it is reached.
	isKnown := map[string]bool{"": true}
	for _, r := range cmp.Or(all.fleet.Groups[group], &GroupView{}).Queue {
		if isKnown[r.Home] {
			continue
		}
		isKnown[r.Home] = true
		if home := all.Of(r.Home); home.Free() == 0 {
			limits = append(limits, home)
		}
	}

	tightest := slices.MinFunc(limits, func(a, b Limit) int { return cmp.Compare(a.Free(), b.Free()) })
	if tightest.Free() > 0 {
		tightest.addZoneLimits(all.fleet.Rules(group).Group, all.Of(group))
		tightest.addZoneLimits(all.fleet.Policy, all.Of(""))
	}
	return tightest
}

// addZoneLimits adds the zone limits of a policy where they are the stricter ones. They refuse nobody while no machine is down.
func (l *Limit) addZoneLimits(p Policy, used Limit) {
	if used.Taken == 0 {
		return
	}

	stricter := func(a, b int) int { return min(cmp.Or(a, b), cmp.Or(b, a)) } // 0 is no limit
	l.PerZone, l.Zones = stricter(l.PerZone, p.PerZone), stricter(l.Zones, p.Zones)
}

// State sums up the slots of a group at one revision of the store.
type State struct {
	Available int      `json:"available"` // how many slots are free, under Limit
	Group     string   `json:"group"`
	Max       int      `json:"max"`
	Limit     Limit    `json:"limit"`           // see [Limits.Tightest]
	Pause     *Pause   `json:"pause,omitempty"` // of the group or, if it is not paused, of the cluster
	Holders   []Record `json:"holders"`         // in ascending order of machine id, never nil
	Waiting   int      `json:"waiting"`         // machines in the queue
	Revision  int64    `json:"revision"`
	Schedule  Schedule `json:"schedule,omitzero"`

	// AlsoDown are the machines that take a slot without being holders of the group: restarts, default locks, and missing
	// and unhealthy machines.
	AlsoDown []*Obstacle `json:"also_down,omitempty"`
}

// States returns the states of all groups, by name.
func (s *Snapshot) States() []*State {
	all, down := []*State{}, s.Down()
	limits := s.Limits(down)
	for _, name := range slices.Sorted(maps.Keys(s.Groups)) {
		all = append(all, s.state(name, down, limits.Tightest(name)))
	}
	return all
}

// state returns the state of a group, given [Snapshot.Down].
func (s *Snapshot) state(group string, down []*Obstacle, limit Limit) *State {
	g := s.group(group)
	state := &State{
		Group: group, Max: g.Policy.MaxOr(DefaultMax), Pause: cmp.Or(g.Standing.Pause, s.Standing.Pause),
		Limit: limit, Available: limit.Free(), Holders: g.Holders, Waiting: len(g.Queue), Revision: s.Revision, Schedule: g.Schedule,
	}

	// counted recognizes a machine that is down for several causes, so that each appears only once.
	counted := newUsage()
	for i := range g.Holders {
		counted.add(g.Holders[i].Obstacle())
	}
	for _, o := range down {
		if o.IsOfGroup(group) && !counted.has(o) {
			counted.add(o)
			state.AlsoDown = append(state.AlsoDown, o)
		}
	}
	return state
}

// OtherLimit describes the limit that applies, or returns "" if Available and Max say it all.
func (s *State) OtherLimit() string {
	if s.Limit.Group == s.Group && !s.Limit.DependsOnZone() {
		return ""
	}
	return s.Limit.String()
}

// WhoElseIsDown names the machines of AlsoDown, and why they count. It may end with the command that forgets one.
func (s *State) WhoElseIsDown() string {
	down := newUsage()
	for _, o := range s.AlsoDown {
		down.add(o)
	}
	return down.String()
}

// maxQueueSummed is how many entries of a queue [Group.State] reads, to learn in which other groups its restarts count.
const maxQueueSummed = 100

// State reads the group, linearizably. A holder of another group that cannot be read is no error.
func (g *Group) State(ctx context.Context) (*State, error) {
	t, l := g.begin(ctx, "read state"), g.newLoader(Request{}, direct)
	found, revision, err := t.read(slices.Insert(l.baseReads(), 0, g.count(queues))...)
	if err != nil {
		return nil, err
	}

	s := newSnapshot(revision).add(g.prefix, found[1:]...)
	s.Damaged = slices.DeleteFunc(s.Damaged, func(d *DamagedError) bool { return d.ID != "" && d.Group != g.group })
	if damage := s.Stops(g.group); damage != nil {
		return nil, t.wrap(damage)
	}

	// Load the rest of what a grant would count: the default locks of the group's machines, and those that are down without a slot.
	if err := l.locateLocks(t, s); err != nil {
		return nil, err
	}
	if found[0].Count > 0 {
		if err := l.addQueue(t, s, clientv3.OpGet(g.keysOf(queues), clientv3.WithPrefix(), clientv3.WithLimit(maxQueueSummed))); err != nil {
			return nil, err
		}
	}
	if err := l.addList(t, s); err != nil {
		return nil, err
	}

	down := s.Down()
	state := s.state(g.group, down, s.Limits(down).Tightest(g.group))
	state.Waiting = int(found[0].Count)
	return state, nil
}
