// Package autopilot decides which machines vote in a cluster that keeps itself alive. All other machines are observers.
//
// The leader calls [Next], executes the step, and asks again. No step depends on the one before, so the next
// leader continues from any state. Each step changes one member, and while a voter is silent, no step makes the failure
// of another machine fatal:
//
//   - A majority of three voters is two, and so is one of two. So from an even number, one voter more or one less is
//     always safe.
//   - From an odd number, a voter is added only while all answer, and only a silent one is removed.
//
// So a lost voter leaves just before its successor gets the vote, and a working one just after.
package autopilot

import "time"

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
	ID        uint64
	Role      Role
	Zone      string
	Leads     bool
	Downtime  time.Duration // see [Contacts.Silent]
	StableFor time.Duration // see [Contacts.Steady]; 0: the machine does not answer
	// Current says that a member has nearly all entries, and that its data are not damaged.
	Current bool
	// Rebooting says that the machine holds a reboot slot: it will return.
	Rebooting bool
	// Erased says that the machine of this member runs again without its data: the member will never return.
	Erased bool
	// Leaving says that an operator takes the machine out of service.
	Leaving bool
	// Barred says that the machine must not get a vote: it was started with --observe, its quota is too small, or an operator
	// has added the learner.
	Barred bool
	// Unreachable says that the voters could not call this observer when they last tried. It is the last choice.
	Unreachable bool
}

// State is what the leader knows.
type State struct {
	Settings
	Machines []Machine
}

// Action is a kind of step, and its description with a placeholder for the name of the machine.
type Action string

// The actions.
const (
	None               Action = ""                    // wait, or everything is as wanted
	Admit              Action = "add %s as a learner" // for an observer
	Promote            Action = "promote %s"          // a learner becomes a voter
	Remove             Action = "remove %s"           // a voter or learner becomes an observer
	TransferLeadership Action = "make %s the leader"  // for another voter
)

// Step is the next change, with its reason for operators. ID is the machine that changes its role; for [TransferLeadership], it is
// the next leader.
type Step struct {
	Do  Action
	ID  uint64
	Why string
}
