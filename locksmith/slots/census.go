package slots

import (
	"cmp"
	"maps"
	"slices"
	"strings"

	"github.com/coordd/coordd/locksmith/internal/pipeline/health"
)

// census is an index of a [Snapshot] that tells which machines are down, and which ones later stages wait for. It compares three
// sources: the list of machines (GroupView.Machines), the statuses of the live agents (GroupView.Agents), and the slots. Its
// answers are the obstacles in the [Facts].
type census struct {
	groups  map[string]*GroupView
	names   []string              // of the groups, sorted
	holders []Record              // of all groups
	unheard map[string][]*Absence // by group: the listed machines that have no status

	byID   map[string][]*Status // the statuses of all groups, by machine id
	byBoot map[string][]*Status // the same, by present and by previous boot id
}

// Absence is a listed machine whose agent has no status.
type Absence struct {
	Machine
	// Missing says that the monitor has confirmed the absence: see [Group.Monitor]. Until then the machine is only silent,
	// as all are after an outage of the store.
	Missing bool

	needsID bool // a command must name the machine by its id: see noteNamesakes
}

// Obstacle returns the machine as the rules see it if it counts as down.
func (a *Absence) Obstacle() *Obstacle {
	o := a.obstacle(Silent)
	o.Since, o.changed, o.needsID, o.waits = a.Seen, a.Changed(), a.needsID, forTurn
	if a.Missing {
		o.Cause = Missing
	}
	return o
}

// Absent returns the silent and the missing machines of a group that have neither a slot nor a place in the queue, in key order.
func (s *Snapshot) Absent(group string) []Absence { return s.census().absent(group) }

// Unheard returns all listed machines of a group whose agents do not respond, also those with a slot or a place in the queue.
func (s *Snapshot) Unheard(group string) []*Absence { return s.census().unheard[group] }

// Down returns the machines that the limits count: the holders of all groups and, unless the policy opts out, the absent and the
// unhealthy machines. A silent machine may well be up, but counts because a doubt must not allow a reboot.
func (s *Snapshot) Down() []*Obstacle { return s.census().down() }

// census indexes the statuses, finds the listed machines that have none, and looks up the home of each restart that names none.
func (s *Snapshot) census() *census {
	c := &census{
		groups: s.Groups, names: slices.Sorted(maps.Keys(s.Groups)), holders: s.Holders(), unheard: map[string][]*Absence{},
		byID: map[string][]*Status{}, byBoot: map[string][]*Status{},
	}

	for _, name := range c.names {
		for i := range s.Groups[name].Agents {
			a := &s.Groups[name].Agents[i]
			c.byID[a.ID] = append(c.byID[a.ID], a)
			for _, boot := range []string{a.BootID, a.PreviousBoot} {
				if boot != "" {
					c.byBoot[boot] = append(c.byBoot[boot], a)
				}
			}
		}
	}

	for name, g := range s.Groups {
		c.unheard[name] = c.findUnheard(g)
	}
	for i := range c.holders {
		if r := &c.holders[i]; r.lacksHome() {
			r.Home = c.homeOf(r)
		}
	}
	return c
}

// findUnheard returns the listed machines of a group that have no status. Those with a mark of the monitor are missing.
func (c *census) findUnheard(g *GroupView) (found []*Absence) {
	for i := range g.Machines {
		m := &g.Machines[i]
		if c.isAlive(m) || c.isSuperseded(m) {
			continue
		}

		a := &Absence{Machine: *m}
		if mark, ok := g.marks[m.path()]; ok {
			a.Missing, a.Seen = true, mark.Seen
		}
		found = append(found, a)
	}

	noteNamesakes(found)
	return found
}

// noteNamesakes sets needsID for the machines that 'locksmithctl forget' can find only by their id, because they share a name. For
// example, a machine that was reinstalled twice has left two entries with one name and different ids. Clones share their id too, so
// the name remains the better choice for them.
func noteNamesakes(machines []*Absence) {
	shortName := func(a *Absence) string { // without the domain, as commands accept it
		name, _, _ := strings.Cut(strings.ToLower(a.Name()), ".")
		return name
	}

	names, ids := map[string]int{}, map[string]int{}
	for _, a := range machines {
		names[shortName(a)]++
		ids[a.ID]++
	}
	for _, a := range machines {
		a.needsID = names[shortName(a)] > 1 && ids[a.ID] == 1
	}
}

// homeOf returns the group whose agent runs on the machine of a slot, or "".
func (c *census) homeOf(r *Record) string {
	for _, a := range c.byID[r.ID] {
		if a.Identity().Is(r.Identity()) {
			return a.Group
		}
	}

	for _, name := range c.names {
		if slices.ContainsFunc(c.groups[name].Machines, func(m Machine) bool { return m.Identity().Is(r.Identity()) }) {
			return name
		}
	}
	return ""
}

// isAlive reports whether an entry of the list has a status.
func (c *census) isAlive(m *Machine) bool {
	return slices.ContainsFunc(c.byID[m.ID], func(a *Status) bool { return a.Group == m.Group && m.Is(a) })
}

// isSuperseded reports whether an entry without a status is only left over, because its machine reports under another name, id or
// group. That is so if a status has:
//
//   - the entry's id and group, and its host name with or without the domain; or
//   - the entry's boot id, as its present or previous one, and also the entry's id or host name.
//
// One match alone is not enough: different machines can have the same name or id, and containers share a boot id.
func (c *census) isSuperseded(m *Machine) bool {
	hasOtherDomain := func(a *Status) bool { return a.Group == m.Group && SameHost(a.Hostname, m.Hostname) }
	sharesIDOrName := func(a *Status) bool {
		sharesName := a.Hostname != "" && SameHost(a.Hostname, m.Hostname)
		return sharesName || a.ID == m.ID
	}
	return slices.ContainsFunc(c.byID[m.ID], hasOtherDomain) || slices.ContainsFunc(c.byBoot[m.BootID], sharesIDOrName)
}

// absent is [Snapshot.Absent].
func (c *census) absent(group string) (found []Absence) {
	if len(c.unheard[group]) == 0 {
		return nil
	}

	// A usage serves here as a set of machines: those that have a slot or a place in the queue.
	present := newUsage()
	for _, r := range slices.Concat(requestsOf(c.holders), c.groups[group].Queue) {
		present.add(r.InQueue())
	}
	for _, a := range c.unheard[group] {
		if !present.has(a.Obstacle()) {
			found = append(found, *a)
		}
	}
	return found
}

// down is [Snapshot.Down].
func (c *census) down() (down []*Obstacle) {
	for i := range c.holders {
		down = append(down, c.holders[i].Obstacle())
	}

	for _, name := range c.names {
		if !c.groups[name].Policy.CountsMissing() {
			continue
		}
		for _, a := range c.absent(name) {
			down = append(down, a.Obstacle())
		}
		down = append(down, c.unhealthy(name)...)
	}
	return down
}

// unhealthy returns the machines of a group that count as down because their agents report that they are not healthy. It leaves out
// the holders, which count anyway.
func (c *census) unhealthy(group string) (found []*Obstacle) {
	for i := range c.groups[group].Agents {
		a := &c.groups[group].Agents[i]
		if a.waits()&forHealth == 0 {
			continue
		}

		o := a.obstacle(Unhealthy)
		o.Member = "" // failed health checks do not mean that its member of the store is down; the quorum rule asks the member
		o.severity = max(health.MayServe, health.Verdict(a.Severity))
		if !slices.ContainsFunc(c.holders, func(r Record) bool { return r.Identity().Is(o.Identity()) }) {
			found = append(found, o)
		}
	}
	return found
}

// awaited returns the machines of a group that later stages wait for. Obstacle.waits says for what: the machine's own reboot, its
// health, or its soak. That follows from the machine's status or, if it has none, from its entry in the list.
func (c *census) awaited(group string) (found []*Obstacle) {
	for i := range c.groups[group].Agents {
		a := &c.groups[group].Agents[i]
		if a.waits() == 0 {
			continue
		}

		o := a.obstacle(NotDone)
		o.waits, o.note = a.waits(), strings.Join(a.Blocked, "; ")
		if o.waits&forHealth != 0 {
			o.Cause, o.note = Unhealthy, cmp.Or(o.note, "it is not healthy")
		}
		found = append(found, o)
	}

	// The lost machines have no status, and were healthy and wanted no reboot when they last reported. They hold up later stages
	// only if they have rebooted or updated recently. [hearing.checkSoak] relies on their order: the most recent change first.
	var lost []*Obstacle
	for _, a := range c.unheard[group] {
		o := a.Obstacle()
		if o.waits = a.waits(); o.waits == forSoak {
			lost = append(lost, o)
		} else {
			found = append(found, o)
		}
	}
	slices.SortStableFunc(lost, func(a, b *Obstacle) int { return b.changed.Compare(a.changed) })
	return append(found, lost...)
}

// obstacle returns the machine that has reported s as an obstacle.
func (s *Status) obstacle(cause Cause) *Obstacle {
	entry := Machine{}.after(s)
	o := entry.obstacle(cause)
	o.Since = s.Since
	return o
}
