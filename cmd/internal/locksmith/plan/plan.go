// Package plan says what the machines of a fleet do next, what happened to one of them,
// and what all would do under other policies.
package plan

import (
	"cmp"
	"context"
	"crypto/sha256"
	"encoding/json"
	"errors"
	"slices"
	"strings"
	"time"

	"github.com/coordd/coordd/cmd/internal/locksmith/unitname"
	"github.com/coordd/coordd/locksmith/slots"
)

// Progress is how far a machine is in its reboot.
type Progress string

// The values of [Progress].
const (
	Holds   Progress = "holds"   // has a slot
	Next    Progress = "next"    // may get a slot now
	Waits   Progress = "waits"   // is in the queue
	Kept    Progress = "kept"    // needs a reboot, but its window or a blocker keeps it from the queue
	Settled Progress = "settled" // needs no reboot
	Silent  Progress = "silent"  // is listed, and its agent does not respond; that may be due to the store
	Missing Progress = "missing" // is listed, and its agent does not respond although the store does
	Absent  Progress = "absent"  // is known only from the history
)

// Machine is one machine of a plan.
type Machine struct {
	ID       string        `json:"id"`
	Hostname string        `json:"hostname,omitempty"`
	Zone     string        `json:"zone,omitempty"`
	Stage    int           `json:"stage"`
	Priority int           `json:"priority"`
	Standing Progress      `json:"standing"`
	Phase    slots.Phase   `json:"phase,omitempty"` // of a machine that holds a slot or waits
	State    string        `json:"state,omitempty"` // of its agent, "" if the agent is not alive
	Since    time.Time     `json:"since,omitzero"`  // of the phase, or else of the state
	Wanted   string        `json:"wanted,omitempty"`
	Why      []string      `json:"why,omitempty"`    // why it does not continue, for operators
	Opens    time.Time     `json:"opens,omitzero"`   // when its window opens, if it waits for that
	Holder   *slots.Record `json:"record,omitempty"` // of a machine that holds a slot; that of a restart is of another group

	Hold *slots.MachineHold `json:"hold,omitempty"` // of a machine that is on hold

	Down         bool      `json:"down,omitempty"`      // the limits count it
	Failed       bool      `json:"failed,omitempty"`    // it is not healthy after its reboot, although it has no slot
	Undecided    bool      `json:"undecided,omitempty"` // its agent does not know whether it needs a reboot
	LastSeen     time.Time `json:"last_seen,omitzero"`  // of a missing machine
	Rebooted     time.Time `json:"rebooted,omitzero"`   // when it was first seen after its last reboot
	Kernel       string    `json:"kernel,omitempty"`
	OS           string    `json:"os,omitempty"`
	KernelBefore string    `json:"kernel_before,omitempty"` // before the last reboot
	OSBefore     string    `json:"os_before,omitempty"`

	spent bool // it has had its reboot for Wanted
}

// IsAbsent reports whether the machine is silent or missing.
func (m *Machine) IsAbsent() bool { return m.Standing == Silent || m.Standing == Missing }

// Name returns the host name or, without one, the id.
func (m *Machine) Name() string { return cmp.Or(m.Hostname, m.ID) }

// Plan says what the machines of a group do next. In JSON, it is the output of
// 'locksmithctl plan -o json' and of package webapi.
type Plan struct {
	Group string `json:"group"`
	slots.Terms
	Cluster  slots.Terms           `json:"cluster"`
	Machines []Machine             `json:"machines"` // in the order in which they reboot
	Damaged  []*slots.DamagedError `json:"damaged,omitempty"`
	Revision int64                 `json:"revision"`

	// CanaryWarnings names the machines that boot a kernel for which the group has no canary.
	CanaryWarnings []string `json:"canary_warnings,omitempty"`
	// Outdated names the machines whose agents are of an earlier release, and may not follow this plan.
	Outdated []string `json:"outdated,omitempty"`
	// Unscheduled names the machines whose agents are of an earlier release, and ignore the schedule of the group.
	Unscheduled []string `json:"unscheduled,omitempty"`
	// SharedMembers covers all groups.
	SharedMembers SharedMembers `json:"shared_members,omitempty"`
	// Closed says why the windows and blackouts of the group forbid reboots now, and until when.
	Closed string `json:"closed,omitempty"`
	// PausedUnits has the pauses of the groups in which restarts take turns, by the name of the group.
	PausedUnits map[string]*slots.Pause `json:"paused_units,omitempty"`
}

// Digest returns the same value for plans that differ only in their revision.
func (p Plan) Digest() string {
	p.Revision = 0
	sum := sha256.New()
	_ = json.NewEncoder(sum).Encode(p) // every plan can be encoded
	return string(sum.Sum(nil))
}

// Read returns the plan of a group as it is in the store now.
func Read(ctx context.Context, g *slots.Group) (*Plan, error) {
	s, err := g.Snapshot(ctx)
	if err != nil {
		return nil, err
	}
	return Of(s, g.Name(), time.Now()), nil
}

// Of returns the plan of a group. It lists the machines that hold a slot, the queue, those that a window or a blocker holds
// back, those that do not respond, and the others. It is empty for a group that the store does not know.
func Of(s *slots.Snapshot, group string, now time.Time) *Plan {
	p := &Plan{Group: group, Cluster: s.Terms, Machines: []Machine{}, Damaged: s.Damaged, Revision: s.Revision}
	p.PausedUnits = pausedUnits(s, group)
	p.SharedMembers = SharedMembersOf(s)
	g := s.Groups[group]
	if g == nil {
		return p
	}
	p.Terms = g.Terms
	b := newBuilder(g)
	for _, r := range g.Holders {
		m := holder(r, b.agentOf(r))
		if why := interruption(s.Groups[r.Home], &r); why != "" {
			m.Why = []string{why}
		}
		b.add(m)
	}
	for _, r := range s.Down() {
		if r.Home == group && r.Group != group {
			b.addRestart(r)
		}
	}
	b.addQueue(s.Turns(group, now), s.Stops(group))
	b.addAlive(Kept)
	for _, a := range s.Absent(group) {
		b.add(absent(a, g.Policy.CountMissing))
	}
	b.addAlive(Settled)
	p.Machines = b.machines
	p.CanaryWarnings = s.CanaryWarnings(group)
	for _, a := range g.Agents {
		if !a.Listing && (a.Stage > 0 || g.Policy.CountMissing) {
			p.Outdated = append(p.Outdated, cmp.Or(a.Hostname, a.ID))
		}
	}
	p.addSchedule(g, now)
	return p
}

// pausedUnits returns the pauses of all groups of units but one. They have no machines, so no other plan would show them.
func pausedUnits(s *slots.Snapshot, except string) map[string]*slots.Pause {
	pauses := map[string]*slots.Pause{}
	for name, g := range s.Groups {
		if name != except && unitname.IsGroup(name) && g.Standing.Pause != nil {
			pauses[name] = g.Standing.Pause
		}
	}
	if len(pauses) == 0 {
		return nil // as in a plan that was decoded
	}
	return pauses
}

// builder collects the machines of a plan, each once.
type builder struct {
	group    *slots.GroupView
	agents   map[string][]*slots.Status  // by machine id, which cloned machines may share
	entries  map[string][]*slots.Machine // likewise
	taken    map[*slots.Status]bool
	machines []Machine
}

func newBuilder(g *slots.GroupView) *builder {
	b := &builder{
		group: g, agents: map[string][]*slots.Status{}, entries: map[string][]*slots.Machine{},
		taken: map[*slots.Status]bool{}, machines: []Machine{},
	}
	for i, a := range g.Agents {
		b.agents[a.ID] = append(b.agents[a.ID], &g.Agents[i])
	}
	for i, a := range g.Agents { // the status of a machine that has rebooted into another name remains until its lease ends
		follows := func(next *slots.Status) bool { return a.BootID != "" && next.PreviousBoot == a.BootID }
		b.taken[&g.Agents[i]] = a.State == "gone" && slices.ContainsFunc(b.agents[a.ID], follows)
	}
	for i, m := range g.Machines {
		b.entries[m.ID] = append(b.entries[m.ID], &g.Machines[i])
	}
	return b
}

// agentOf returns the status of a machine once, or nil if its agent does not respond. The machine may have been renamed.
func (b *builder) agentOf(r slots.Record) *slots.Status {
	hasName := func(a *slots.Status) bool { return slots.MayBeSameHost(a.Hostname, r.Hostname) }
	hasBoot := func(a *slots.Status) bool { return r.BootID != "" && a.BootID == r.BootID }
	for _, fits := range []func(*slots.Status) bool{hasName, hasBoot} {
		for _, a := range b.agents[r.ID] {
			if !b.taken[a] && fits(a) {
				b.taken[a] = true
				return a
			}
		}
	}
	return nil
}

// add adds a machine, with what the list says about it.
func (b *builder) add(m Machine) {
	for _, e := range b.entries[m.ID] {
		if slots.MayBeSameHost(e.Hostname, m.Hostname) {
			m.Kernel, m.OS, m.KernelBefore, m.OSBefore, m.Rebooted = e.Kernel, e.OS, e.KernelBefore, e.OSBefore, e.Rebooted
		}
	}
	m.Why = withoutRepeats(m.Why)
	b.machines = append(b.machines, m)
}

// withoutRepeats leaves out the reasons that an earlier one contains. An agent may give one both as a blocker and as a note.
func withoutRepeats(reasons []string) (kept []string) {
	for _, why := range reasons {
		if !slices.ContainsFunc(kept, func(earlier string) bool { return strings.Contains(earlier, why) }) {
			kept = append(kept, why)
		}
	}
	return kept
}

// holding returns the machine of r if it is in the plan with a slot, or nil.
func (b *builder) holding(r slots.Record) *Machine {
	for i := 0; i < len(b.machines) && b.machines[i].Holder != nil; i++ {
		if m := &b.machines[i]; m.ID == r.ID && slots.MayBeSameHost(m.Hostname, r.Hostname) {
			return m
		}
	}
	return nil
}

// addRestart adds a machine of the group that restarts a unit with a slot of another group.
func (b *builder) addRestart(r slots.Record) {
	why := r.Reason + ", with a slot of group " + r.Group
	if r.Failed != "" {
		why = "the " + r.Reason + " has failed: " + r.Failed + "; " + r.HowToRelease()
	} else if broken := interruption(b.group, &r); broken != "" {
		why = broken
	}
	if m := b.holding(r); m != nil {
		m.Why = append(m.Why, why)
		return
	}
	m := of(r, Holds)
	m.Holder, m.Down, m.Why = &r, true, []string{why}
	if a := b.agentOf(r); a != nil {
		m.Stage, m.Priority, m.State, m.Wanted, m.Why = a.Stage, a.Priority, a.State, a.Wanted, append(m.Why, a.Notes...)
	}
	b.add(m)
}

// interruption says why a restart does not seem to run, and what to do. It returns "" if its machine's group shows no such sign.
func interruption(home *slots.GroupView, r *slots.Record) string {
	if home == nil || r.Failed != "" {
		return ""
	}
	remedy := ": run the restart there again or, " + r.HowToRelease()
	for _, a := range home.Agents {
		if a.ID != r.ID || !slots.MayBeSameHost(a.Hostname, r.Hostname) {
			continue
		}
		// An agent appends its count of soft reboots to the boot id. An older status may be left from the boot before the restart.
		if a.BootID != "" && !strings.HasPrefix(a.BootID, r.BootID) && a.Since.After(r.PhaseSince) {
			return "a new boot has interrupted the " + r.Reason + remedy
		}
		return ""
	}
	if slices.ContainsFunc(home.Machines, func(m slots.Machine) bool { return m.ID == r.ID }) {
		return "its agent does not respond, so the " + r.Reason + " may never end" + remedy
	}
	return ""
}

func (b *builder) addQueue(turns *slots.Turns, damaged *slots.DamagedError) {
	for i, r := range b.group.Queue {
		leftOver, refused := turns.Next(&b.group.Queue[i])
		if leftOver || b.holding(r) != nil {
			continue
		}
		if damaged != nil {
			refused = damaged
		}
		b.add(waiting(r, b.agentOf(r), refused))
	}
}

// addAlive adds the remaining machines with an agent that are Kept, or those that are Settled.
func (b *builder) addAlive(standing Progress) {
	for i, a := range b.group.Agents {
		if !b.taken[&b.group.Agents[i]] && (a.Wanted != "") == (standing == Kept) {
			b.add(alive(a, standing))
		}
	}
}

func absent(a slots.Absence, counts bool) Machine {
	m := Machine{
		ID: a.ID, Hostname: a.Hostname, Zone: a.Zone, Stage: a.Stage, Priority: a.Priority, Standing: Silent, Wanted: a.Wanted,
		Down: counts, Failed: a.Failed,
		Why: []string{"its agent does not respond; no other agent has confirmed yet that it is missing"},
	}
	if a.Missing {
		m.Standing, m.Since, m.LastSeen, m.Why = Missing, a.Seen, a.Seen, []string{"its agent does not respond"}
	}
	if a.Failed {
		m.Why = append(m.Why, "it was not healthy after its reboot")
	}
	if counts {
		m.Why = append(m.Why, "it counts as down")
	}
	return m
}

func holder(r slots.Record, a *slots.Status) Machine {
	m := of(r, Holds)
	m.Holder, m.Wanted, m.Down = &r, r.Reason, true
	if r.Failed != "" && r.TakenBy == slots.TakenByRestart {
		m.Why = append(m.Why, "not healthy after its restart: "+r.Failed)
	} else if r.Failed != "" && NeverWentDown(&r) {
		m.Why = append(m.Why, "it has not rebooted, but "+r.Failed)
	} else if r.Failed != "" {
		m.Why = append(m.Why, "not healthy after its reboot: "+r.Failed)
	}
	if a != nil {
		if !slots.MayBeSameHost(a.Hostname, r.Hostname) {
			m.Hostname = a.Hostname
		}
		m.State = a.State
		m.Why = slices.Concat(m.Why, a.Blocked, a.Notes)
	} else if r.TakenBy == slots.TakenByAgent {
		m.Why = append(m.Why, "its agent does not respond")
	}
	if r.Note != "" {
		m.Why = append(m.Why, r.Note)
	}
	return m
}

// NeverWentDown reports whether the holder of a slot has not asked for its reboot. It can fail in undoing its drain.
func NeverWentDown(r *slots.Record) bool { return r.Phase == slots.Held || r.Phase == slots.Draining }

func waiting(r slots.Record, a *slots.Status, refused error) Machine {
	m := of(r, Next)
	m.Since, m.Wanted = r.Since, r.Reason
	if refused != nil {
		m.Standing, m.Why = Waits, []string{why(refused)}
	}
	if a != nil {
		m.State, m.Since, m.Why = a.State, a.Since, append(m.Why, a.Notes...)
	}
	return m
}

func of(r slots.Record, standing Progress) Machine {
	return Machine{
		ID: r.ID, Hostname: r.Hostname, Zone: r.Zone, Stage: r.Stage, Priority: r.Priority,
		Standing: standing, Phase: r.Phase, Since: r.PhaseSince,
	}
}

func alive(a slots.Status, standing Progress) Machine {
	m := of(a.Record(), standing)
	m.State, m.Since, m.Wanted, m.Why, m.Opens = a.State, a.Since, a.Wanted, slices.Concat(a.Blocked, a.Notes), a.Opens
	m.spent, m.Failed = a.Spent, a.State == "failed"
	m.Undecided = a.Undecided && a.Wanted == "" && !m.Failed
	if a.State == "gone" && standing == Kept { // the status outlasts the agent
		m.Why = append(m.Why, "it has gone down for its reboot and is not back, but has no slot anymore")
	}
	if (a.State == "idle" || a.State == "queued") && standing == Kept && len(m.Why) == 0 { // that takes seconds beside a dead member
		m.Why = []string{"its agent is still asking the blockers"}
	}
	return m
}

// why describes a refusal to people.
func why(refused error) string {
	if r, ok := errors.AsType[*slots.RefusedError](refused); ok {
		return r.Why
	}
	if d, ok := errors.AsType[*slots.DamagedError](refused); ok {
		if d.ID != "" {
			return "no machine gets a slot while this slot record is unreadable: " + d.ID + " of group " + d.Group
		}
		return "no machine gets a slot while this policy is unreadable: " + d.Key
	}
	return refused.Error()
}
