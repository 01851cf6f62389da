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
	"time"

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
	Absent  Progress = "absent"  // its agent does not respond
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
	Holder   *slots.Record `json:"record,omitempty"` // of a machine that holds a slot
}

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

// Of returns the plan of a group. It lists the machines that hold a slot, the queue, those
// that a window or a blocker holds back, and the others. It is empty for a group that the
// store does not know.
func Of(s *slots.Snapshot, group string, now time.Time) *Plan {
	p := &Plan{Group: group, Cluster: s.Terms, Machines: []Machine{}, Damaged: s.Damaged, Revision: s.Revision}
	g := s.Groups[group]
	if g == nil {
		return p
	}
	p.Terms = g.Terms
	agents := map[string][]*slots.Status{} // by machine id, which cloned machines may share
	for i := range g.Agents {
		agents[g.Agents[i].ID] = append(agents[g.Agents[i].ID], &g.Agents[i])
	}
	taken := map[*slots.Status]bool{}
	agentOf := func(r slots.Record) *slots.Status { // nil: it does not respond
		for _, a := range agents[r.ID] {
			if !taken[a] && (a.Hostname == "" || r.Hostname == "" || slots.SameHost(a.Hostname, r.Hostname)) {
				taken[a] = true
				return a
			}
		}
		return nil
	}
	for _, r := range g.Holders {
		p.Machines = append(p.Machines, holder(r, agentOf(r)))
	}
	turns, damaged := s.Turns(group, now), s.Stops(group)
	for i := range g.Queue {
		leftOver, refused := turns.Next(&g.Queue[i])
		if leftOver {
			continue
		}
		if damaged != nil {
			refused = damaged
		}
		p.Machines = append(p.Machines, waiting(g.Queue[i], agentOf(g.Queue[i]), refused))
	}
	for _, standing := range []Progress{Kept, Settled} {
		for i, a := range g.Agents {
			if !taken[&g.Agents[i]] && (a.Wanted != "") == (standing == Kept) {
				p.Machines = append(p.Machines, alive(a, standing))
			}
		}
	}
	return p
}

func holder(r slots.Record, a *slots.Status) Machine {
	m := of(r, Holds)
	m.Holder, m.Wanted = &r, r.Reason
	if r.Failed != "" {
		m.Why = append(m.Why, "not healthy after its reboot: "+r.Failed)
	}
	if a != nil {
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
