package plan

import (
	"slices"
	"time"

	"github.com/coordd/coordd/locksmith/internal/machine"
	"github.com/coordd/coordd/locksmith/internal/reason"
	"github.com/coordd/coordd/locksmith/slots"
)

// This file lists the machines of a plan. One machine may have a slot, a place in the queue, a status and an entry in the list,
// and it must appear once. A machine id alone does not identify it: clones share one, and a reboot may change its host name.

// listMachines returns the machines of a group: those that hold a slot, the queue, those that a window or a blocker holds back,
// those that do not respond, and the others. down is [slots.Snapshot.Down].
func listMachines(s *slots.Snapshot, group string, down []*slots.Obstacle, now time.Time) []Machine {
	b := newBuilder(s.Groups[group])
	for _, r := range s.Holders() {
		if r.Group == group {
			b.addHolder(r, s.Groups[r.Home])
		}
	}

	// The group's limit also counts its machines that are down without one of its slots.
	for _, o := range down {
		switch {
		case !o.IsOfGroup(group): // it is a machine of another group
		case o.Slot == nil:
			b.isDown.Set(o.Identity(), true)
		case o.Group == group: // it is listed above
		case o.Slot.IsDefaultLock():
			b.addDefaultLock(*o.Slot)
		default:
			b.addRestart(*o.Slot)
		}
	}

	for _, turn := range s.Decide(group, now) {
		if r := turn.Request; b.holding(r) == nil {
			b.add(waiting(r, b.takeStatus(r), turn.Verdict))
		}
	}
	b.addAlive(Kept)
	b.addAbsent(s.Absent(group), s.Blockades(group, down))
	b.addAlive(Settled)
	return b.machines
}

// builder collects the machines of a plan, each once.
type builder struct {
	group    *slots.GroupView
	agents   map[string][]*slots.Status  // by machine id
	entries  map[string][]*slots.Machine // by machine id
	taken    map[*slots.Status]bool      // the statuses that need no line of their own
	isDown   machine.Index[bool]         // the machines that the limits count although they have no slot
	machines []Machine
}

func newBuilder(g *slots.GroupView) *builder {
	b := &builder{
		group: g, agents: map[string][]*slots.Status{}, entries: map[string][]*slots.Machine{}, isDown: machine.Index[bool]{},
		taken: map[*slots.Status]bool{}, machines: make([]Machine, 0, max(len(g.Agents), len(g.Machines))),
	}
	for i, a := range g.Agents {
		b.agents[a.ID] = append(b.agents[a.ID], &g.Agents[i])
	}
	for i, m := range g.Machines {
		b.entries[m.ID] = append(b.entries[m.ID], &g.Machines[i])
	}

	// If a machine has rebooted into another name, its old status remains until the lease ends. Leave that one out.
	for i, a := range g.Agents {
		follows := func(next *slots.Status) bool { return a.BootID != "" && next.PreviousBoot == a.BootID }
		b.taken[&g.Agents[i]] = a.State == slots.AgentGone && slices.ContainsFunc(b.agents[a.ID], follows)
	}
	return b
}

// takeStatus returns the status of the machine that made a request, or nil if its agent does not respond. It marks the status as
// taken, so that the machine gets no second line, and never returns it again.
func (b *builder) takeStatus(r *slots.Request) *slots.Status {
	// The boot id finds a machine that was renamed. Try the name first, because containers share a boot id.
	for _, id := range []machine.Identity{{ID: r.ID, Hostname: r.Hostname}, r.Identity()} {
		for _, a := range b.agents[r.ID] {
			if !b.taken[a] && a.Identity().Is(id) {
				b.taken[a] = true
				return a
			}
		}
	}
	return nil
}

// add adds a machine, with what its entry in the list says about it.
func (b *builder) add(m Machine) {
	for _, e := range b.entries[m.ID] {
		if e.Identity().Is(m.Identity()) {
			m.Kernel, m.OS, m.KernelBefore, m.OSBefore = e.Kernel, e.OS, e.KernelBefore, e.OSBefore
			m.Rebooted, m.Updated, m.Member = e.Rebooted, e.Updated, e.Member
			m.MayVanish, m.OnProbation, m.UpToDate = e.MayVanish(), e.OnProbation, e.UpToDate
			if m.Unhealthy && e.Unhealthy {
				m.UnhealthySince = e.Seen
			}
		}
	}

	if m.IsBroken() {
		m.Down = b.isDown.Get(m.Identity())
	}
	if m.Forgotten {
		m.note("it is forgotten until it is healthy again")
	}
	b.machines = append(b.machines, m)
}

// holding returns the machine of r if it is in the plan with a slot, or nil. Holders are added first, so the search ends at the first
// machine without a slot.
func (b *builder) holding(r *slots.Request) *Machine {
	for i := 0; i < len(b.machines) && b.machines[i].Holder != nil; i++ {
		if m := &b.machines[i]; m.Identity().Is(r.Identity()) {
			return m
		}
	}
	return nil
}

// addAlive adds machines that have an agent and no line yet: for Kept those that want a reboot, and for Settled the others.
func (b *builder) addAlive(standing Progress) {
	for i, a := range b.group.Agents {
		wantsReboot := a.Wanted != ""
		if !b.taken[&b.group.Agents[i]] && wantsReboot == (standing == Kept) {
			b.add(alive(&a, standing))
		}
	}
}

// addAbsent adds the machines whose agents do not respond.
func (b *builder) addAbsent(absences []slots.Absence, blockades machine.Index[slots.Blockade]) {
	if len(absences) == 0 {
		return
	}
	isAlive := map[string]bool{} // by host name
	for i := range b.group.Agents {
		isAlive[b.group.Agents[i].Hostname] = true
	}

	for _, a := range absences {
		m := Machine{
			ID: a.ID, Hostname: a.Hostname, Zone: a.Zone, Stage: a.Stage, Priority: a.Priority, Standing: Silent, Wanted: a.Wanted,
			Down: b.isDown.Get(a.Identity()), Failed: a.Failed, Unhealthy: a.Unhealthy,
			HasNamesake: a.Hostname != "" && isAlive[a.Hostname], Forget: a.Obstacle().ForgetCommand(),
		}
		if a.Missing {
			m.Standing, m.Since, m.LastSeen = Missing, a.Seen, a.Seen
			m.Blockade = blockades.Get(a.Identity())
			m.because(noAgent())
		} else {
			m.because(reason.New(reason.NoAgent, "its agent does not respond; no other agent has confirmed yet that it is missing"))
		}

		if a.Unhealthy {
			m.because(reason.New(reason.Unhealthy, "its health checks were failing"))
		} else if a.Failed {
			m.because(reason.New(reason.Unhealthy, "it was not healthy after its reboot or update"))
		}
		if a.OnProbation {
			m.note("it is ephemeral, but has vanished soon after its reboot or update")
		}
		if m.Down {
			m.note("it counts as down")
		}
		b.add(m)
	}
}

// asking returns the line of a machine, with only what its request for a slot tells.
func asking(r *slots.Request, standing Progress) Machine {
	return Machine{ID: r.ID, Hostname: r.Hostname, Zone: r.Zone, Stage: r.Stage, Priority: r.Priority, Standing: standing, Request: r}
}

// waiting returns a machine in the queue. a is the status of its agent, or nil if it has none.
func waiting(r *slots.Request, a *slots.Status, verdict slots.Verdict) Machine {
	m := asking(r, Next)
	m.Phase, m.Since, m.Wanted = slots.Waiting, r.Since, r.Reason
	if len(verdict) > 0 {
		m.Standing = Waits
		m.because(verdict[0].Reason())
	}
	if a == nil {
		return m
	}

	// The verdict is newer than what the agent has reported of the queue, but only the agent knows its health.
	m.State, m.Since, m.Unhealthy, m.Forgotten = a.State, a.Since, a.Unhealthy, a.Forgotten
	for _, why := range a.Reasons {
		if why.Code == reason.Unhealthy || why.Code == reason.Stabilizing {
			m.because(why)
		}
	}
	m.noteOfAgent(a.Notes)
	return m
}

// alive returns a machine that has an agent, and neither a slot nor a place in the queue.
func alive(a *slots.Status, standing Progress) Machine {
	m := Machine{
		ID: a.ID, Hostname: a.Hostname, Zone: a.Zone, Stage: a.Stage, Priority: a.Priority, Standing: standing,
		State: a.State, Since: a.Since, Wanted: a.Wanted, WantedSince: a.WantedSince, Opens: a.Opens,
		Failed: a.State == slots.AgentFailed, Unhealthy: a.Unhealthy, Forgotten: a.Forgotten,
	}
	if standing == Settled && !m.IsBroken() { // otherwise there is more to say than that its triggers give no answer
		m.Undecided = a.Undecided
	}

	if m.Unhealthy && !a.Reasons.Has(reason.Unhealthy, reason.Stabilizing) {
		m.because(reason.New(reason.Unhealthy, "its health checks fail"))
	}
	m.because(a.Reasons...)
	m.noteOfAgent(a.Notes)

	if a.State == slots.AgentGone && standing == Kept { // the status outlasts the agent
		m.because(reason.New(reason.SlotLost, "it has gone down for its reboot and is not back, but has no slot anymore"))
	}
	if m.IsJoining() && len(m.Why) == 0 { // the blockers may take seconds while a member of the store is down
		m.note("its agent is still asking the blockers")
	}
	return m
}
