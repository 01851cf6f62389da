package slots

import (
	"fmt"
	"time"

	"github.com/coordd/coordd/locksmith/line"
)

// Rules decide on the grants in a group. They do not read the store.
type Rules struct {
	Cluster         Policy
	ClusterStanding Standing
	Group           Policy
	Standing        Standing
}

// Refuses returns why want gets no slot while all holders have theirs, as a [*RefusedError],
// or nil if it gets one. It checks in this order: pauses of the cluster and of the group;
// other members of the store that hold a slot; the limits of the group and of the cluster;
// their zone limits. Machines without a zone share one zone without a name.
func (r *Rules) Refuses(holders []Record, want Record) error {
	return r.refuses(newHolderCounts(holders), &want)
}

func (r *Rules) refuses(down *holderCounts, want *Record) error {
	what, pause := "the cluster", r.ClusterStanding.Pause
	if pause == nil {
		what, pause = "the group", r.Standing.Pause
	}
	if pause != nil {
		return refuse(RefusedPaused, "%s is paused by %s since %s: %s", what, pause.By, pause.Since.UTC().Format(time.RFC3339), pause.Reason)
	}
	if err := refusesMember(down.members, want); err != nil {
		return err
	}
	own, all := down.of(want.Group), down.of("")
	if limit := r.Group.MaxOr(DefaultMax); len(own.names) >= limit {
		why := "every slot is taken: by " + own.names.String()
		if limit == 0 {
			why = "the group's limit is 0"
		}
		return &RefusedError{Kind: RefusedFull, Why: why, Holders: own.records, Max: limit}
	}
	if limit := r.Cluster.MaxOr(MaxSlots); len(all.names) >= limit {
		return refuse(RefusedCluster, "%d machines of all groups hold a slot, at most %d may: %s", len(all.names), limit, all.names)
	}
	if err := r.Group.refusesZone("group", own, want.Zone); err != nil {
		return err
	}
	return r.Cluster.refusesZone("cluster", all, want.Zone)
}

// refusesMember prevents two members of the store from being down at once. The same member on
// the same machine does not count: it may restart while its machine holds a slot to reboot.
func refusesMember(holders []*Record, want *Record) error {
	if want.Member == "" {
		return nil
	}
	for _, h := range holders {
		isSame := h.Member == want.Member && (h.ID == want.ID || h.Hostname != "" && SameHost(h.Hostname, want.Hostname))
		if h.Member != "" && !isSame {
			return refuse(RefusedMember, "%s also runs a member of the store and holds a slot", h.Name())
		}
	}
	return nil
}

// refusesZone applies the zone limits of a group or of the cluster.
func (p *Policy) refusesZone(what string, down *usage, zone string) error {
	in, zones := down.zones[zone], len(down.zones)
	switch {
	case p.PerZone > 0 && len(in) >= p.PerZone:
		return refuse(RefusedZone, "%d machines of the %s hold a slot in zone %q, at most %d may: %s",
			len(in), what, zone, p.PerZone, in)
	case p.Zones > 0 && len(in) == 0 && zones >= p.Zones:
		return refuse(RefusedZone, "machines of the %s hold slots in %d other zones, at most %d may be down at once: %s",
			what, zones, p.Zones, down.names)
	}
	return nil
}

// Turn returns why it is not want's turn, or nil if it is. It applies [Rules.Refuses] to the
// holders and to those machines ahead in the queue that could get a slot now. While another
// machine ahead waits for its zone, machines of other zones pass it.
//
// So a machine can wait although slots become free: see "Why does a machine not reboot?" in
// docs/REBOOTS.md.
func (r *Rules) Turn(holders, ahead []Record, want Record, now time.Time) error {
	t := r.Turns(holders, now)
	for i := range ahead {
		if ahead[i].machine() != want.machine() { // the machine's own old entry does not count
			_, _ = t.Next(&ahead[i])
		}
	}
	_, refused := t.Next(&want)
	return refused
}

// nameList has the names of machines.
type nameList []string

const maxNamesShown = 5

func (c nameList) String() string { return line.Few(c, ", ", maxNamesShown) }

// usage has the machines that hold slots, all and by zone.
type usage struct {
	records []*Record
	names   nameList
	zones   map[string]nameList
}

// holderCounts counts the machines that hold slots, as the limits need it.
type holderCounts struct {
	groups  map[string]*usage // "" for all groups together
	members []*Record         // machines that are members of the store
}

func newHolderCounts(holders []Record) *holderCounts {
	c := &holderCounts{groups: map[string]*usage{}}
	for i := range holders {
		c.add(&holders[i])
	}
	return c
}

func (c *holderCounts) of(group string) *usage {
	if c.groups[group] == nil {
		c.groups[group] = &usage{zones: map[string]nameList{}}
	}
	return c.groups[group]
}

func (c *holderCounts) add(h *Record) {
	for _, u := range []*usage{c.of(""), c.of(h.Group)} {
		u.records = append(u.records, h)
		u.names, u.zones[h.Zone] = append(u.names, h.Name()), append(u.zones[h.Zone], h.Name())
	}
	if h.Member != "" {
		c.members = append(c.members, h)
	}
}

// Turns applies [Rules.Turn] to the machines of a group's queue, in queue order. The time
// for each machine does not depend on the length of the queue.
type Turns struct {
	rules    *Rules
	now      time.Time
	holders  *holderCounts
	then     *holderCounts      // the holders, and the machines ahead that could get a slot now
	first    nameList           // the machines ahead that could get a slot now
	earliest map[string]*Record // by group: a machine of the earliest stage among holders and machines ahead
	known    map[machine]bool   // the holders and the machines ahead
}

// Turns starts at the front of a queue, with the holders of all groups.
func (r *Rules) Turns(holders []Record, now time.Time) *Turns {
	t := &Turns{
		rules: r, now: now, holders: newHolderCounts(holders), then: newHolderCounts(holders),
		earliest: map[string]*Record{}, known: map[machine]bool{},
	}
	for i := range holders {
		t.pass(&holders[i])
	}
	return t
}

// Next decides on the next machine of the queue. leftOver is true if the machine holds a
// slot or was in the queue before: such an entry is not checked and holds up nobody.
func (t *Turns) Next(want *Record) (leftOver bool, refused error) {
	if t.known[want.machine()] {
		return true, nil
	}
	refused = t.rules.refuses(t.holders, want)
	if refused == nil {
		refused = t.refusesStage(want)
	}
	switch {
	case refused != nil:
	case len(t.first) > 0 && t.Refuses(want) != nil:
		refused = refuse(RefusedQueue, "next is %s", t.first)
	default:
		t.then.add(want)
		t.first = append(t.first, want.Name())
	}
	t.pass(want)
	return false, refused
}

// Refuses is [Rules.Refuses] with the holders and the machines ahead that could get a
// slot now.
func (t *Turns) Refuses(want *Record) error { return t.rules.refuses(t.then, want) }

func (t *Turns) pass(r *Record) {
	t.known[r.machine()] = true
	if e := t.earliest[r.Group]; e == nil || r.Stage < e.Stage {
		t.earliest[r.Group] = r
	}
}

// refusesStage lets the canaries go first. A machine waits while a machine of an earlier
// stage is in the queue or holds a slot, and for the soak time after the last return in
// an earlier stage. It also waits for the soak time after its own request, because a
// canary may learn of the reboot later.
func (t *Turns) refusesStage(want *Record) error {
	if want.Stage == 0 {
		return nil
	}
	if e := t.earliest[want.Group]; e != nil && e.Stage < want.Stage {
		return refuse(RefusedStage, "%s of stage %d comes before stage %d", e.Name(), e.Stage, want.Stage)
	}
	begin, why := want.Since, "after this machine's request"
	for stage, at := range t.rules.Standing.Returned {
		if stage < want.Stage && at.After(begin) {
			begin, why = at, fmt.Sprintf("after the last return in stage %d", stage)
		}
	}
	if begin.After(t.now) { // a clock was ahead
		begin = t.now
	}
	if soak := time.Duration(t.rules.Group.SoakSeconds) * time.Second; t.now.Before(begin.Add(soak)) {
		return refuse(RefusedStage, "stage %d waits %v %s, until %s",
			want.Stage, soak, why, begin.Add(soak).UTC().Format(time.RFC3339))
	}
	return nil
}

// machine identifies the machine of a record in a fleet.
type machine struct{ group, id string }

func (r *Record) machine() machine { return machine{r.Group, r.ID} }
