// Package seats decides which machines vote in a cluster that keeps itself alive. All other machines are observers.
//
// The leader calls [Next], executes the step, and asks again. Nothing is remembered between two steps, so the next
// leader continues from any state. Each step changes one member, and while a voter is silent, no step makes the failure
// of another machine fatal:
//
//   - A majority of three voters is two, and so is one of two. So from an even number, one voter more or one less is
//     always safe.
//   - From an odd number, a voter is added only while all answer, and only a silent one is removed.
//
// So a lost voter leaves just before its successor gets the vote, and a working one just after.
package seats

import (
	"slices"
	"time"
)

// Settings are replicated. The zero value changes nothing.
type Settings struct {
	Voters int           // wanted number, odd; 0: an operator changes the members
	Wait   time.Duration // a voter that is silent for so long is replaced
	Paused bool
}

// Role is what a machine does in the cluster.
type Role int

// The roles. A learner gets the log like a voter and will become one.
const (
	Observer Role = iota
	Learner
	Voter
)

// Machine is a member or an observer, as the leader sees it.
type Machine struct {
	ID     uint64
	Role   Role
	Zone   string
	Leads  bool
	Silent time.Duration // see [Contacts.Silent]
	Steady time.Duration // see [Contacts.Steady]; 0: the machine does not answer
	// Current says that a member has nearly all entries, and that its data are not damaged.
	Current bool
	// Rebooting says that the machine holds a reboot slot: it will return.
	Rebooting bool
	// Erased says that the machine of this member runs again without its data: the member will never return.
	Erased bool
	// Leaving says that an operator takes the machine out of service.
	Leaving bool
	// Barred says that the machine must not get a vote: it was started with --observe, or an operator has added the learner.
	Barred bool
}

// State is what the leader knows.
type State struct {
	Settings
	Machines []Machine
}

// Action is a kind of step.
type Action int

// The actions.
const (
	None     Action = iota // wait, or everything is as wanted
	Admit                  // make an observer a learner
	Promote                // make a learner a voter
	Remove                 // make a voter or learner an observer
	HandOver               // make another voter the leader
)

func (a Action) String() string {
	return [...]string{"none", "admit", "promote", "remove", "hand over"}[a]
}

// Step is the next change, with its reason for operators. ID is the machine that changes its role; for [HandOver], it is
// the next leader.
type Step struct {
	Do  Action
	ID  uint64
	Why string
}

// Next returns the next step towards the wanted voters, or [None] with the reason to wait.
func Next(s State) Step {
	c := count(s)
	switch {
	case s.Voters == 0:
		return Step{Why: "an operator changes the members"}
	case s.Paused:
		return Step{Why: "an operator has paused the changes"}
	case c.up <= len(c.voters)/2:
		return Step{Why: "there is no quorum"}
	case c.heir() != nil:
		return Step{HandOver, c.heir().ID, "the machine of the leader reboots or leaves"}
	case len(c.voters) > s.Voters:
		return c.shrink()
	}
	return c.fill()
}

// shrink removes one voter of too many.
func (c *choice) shrink() Step {
	out := c.out()
	for _, m := range c.voters {
		if m.Steady == 0 && m.Silent >= blip && !m.Rebooting {
			out = m
		}
	}
	switch {
	case c.up < len(c.voters) && out.Steady > 0:
		return Step{Why: "there is one voter too many, but one of them does not answer: which one leaves is not clear yet"}
	case slices.ContainsFunc(c.voters, func(m *Machine) bool { return m.Leads && m.Steady < trusted }):
		return Step{Why: "there is one voter too many, but the leader is new: the one before may still be removing another voter"}
	}
	return Step{Remove, out.ID, "there is one voter too many"}
}

// fill replaces a voter, or adds one that is missing.
func (c *choice) fill() Step {
	out, in := c.out(), c.in()
	missing, lost, odd := len(c.voters) < c.Voters, c.lost(out), len(c.voters)%2 == 1
	why := ""
	switch {
	case out.Leaving:
		why = "it replaces a voter that leaves"
	case c.gone(out):
		why = "it replaces a voter that is lost"
	case missing:
		why = "a voter is missing"
	case in != nil && c.votes[out.Zone]-c.votes[in.Zone] >= 2:
		why = "its zone has fewer votes than another one"
	default:
		in = nil
	}
	for _, m := range c.Machines {
		if m.Role == Learner && !m.Barred && (in == nil || m.ID != in.ID) {
			return Step{Remove, m.ID, "this learner does not answer, or its vote is not needed"}
		}
	}
	switch {
	case in == nil && why != "":
		return Step{Why: "a voter is lost or missing, and no other machine can get its vote"}
	case in == nil && c.up < len(c.voters):
		return Step{Why: "a voter does not answer, but it may return"}
	case in == nil:
		return Step{Why: "all voters answer"}
	case lost && out.Erased: // before its machine can get a vote again, because two members cannot share peer URLs
		return Step{Remove, out.ID, "its machine has lost its data"}
	case missing && odd && !lost && len(c.candidates) == 1:
		return Step{Why: "an even number of voters is no safer: one more machine is needed"}
	case !missing && !lost && !out.Leaving && !c.calm():
		return Step{Why: "a vote moves only when all voters have answered for some time"}
	case in.Role == Observer:
		return Step{Admit, in.ID, why}
	case !in.Current || in.Steady < trusted:
		return Step{Why: "the learner is catching up"}
	case odd && lost:
		return Step{Remove, out.ID, "it is lost, and its successor is ready"}
	case odd && c.up < len(c.voters):
		return Step{Why: "the learner gets its vote when all voters answer"}
	}
	return Step{Promote, in.ID, why}
}
