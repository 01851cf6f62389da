package agent

import (
	"cmp"
	"slices"

	"github.com/coordd/coordd/locksmith/slots"
)

// This file has the states of the agent, and the transitions between them. [Agent.transition] allows no other.

// State is a state of the agent.
type State int

// The states, from the request for a reboot to the return. A test compares their comments with docs/reference/agent.md.
const (
	// Starting: the agent looks for a slot of this machine.
	Starting State = iota
	// Idle: no reboot is requested.
	Idle
	// Closed: a reboot is requested; the window is closed, the jitter is not over, a rollout begins later, or a job is running.
	Closed
	// Blocked: a blocker, a paused rollout or the policy forbids the reboot, an update is not prepared yet, or the agent has stopped trying.
	Blocked
	// Queued: the machine waits for a slot.
	Queued
	// Holding: the machine has a slot; logged-in users get their warning.
	Holding
	// Rechecking: the package manager checks that the prepared update can still be installed.
	Rechecking
	// Draining: the hooks before the reboot run.
	Draining
	// Drained: the hooks have run, and do not run again while the store gives no answer.
	Drained
	// Updating: the agent checks everything again, runs the update to its end, and asks whether it needs a reboot.
	Updating
	// ClearedToUpdate: the last check has passed; only the brakes can stop the update.
	ClearedToUpdate
	// Installing: the update has begun; the journal says how far it is.
	Installing
	// Rebooting: the agent checks everything again and asks logind to reboot.
	Rebooting
	// ClearedToReboot: the last check has passed; only the brakes can stop the reboot.
	ClearedToReboot
	// Asked: logind gave no clear answer; the machine may still go down.
	Asked
	// Gone: the machine shuts down.
	Gone
	// ShuttingDown: logind has confirmed the shutdown, so the agent can notice a cancellation.
	ShuttingDown
	// Verifying: the machine is back or updated; health checks and the hooks after the reboot run.
	Verifying
	// Failed: the machine was not healthy in time, runs the old kernel, or its update has failed; it keeps its slot.
	Failed
	// GivingUp: the reboot was cancelled; the hooks after the reboot run, and the slot is released once the machine is healthy.
	GivingUp
	// BackingOff: the reboot failed; the agent waits before it tries again.
	BackingOff
)

// states is the table of the state machine. A test compares it with the package comment.
var states = [...]struct {
	name   slots.AgentState // that of a substate never reaches the store
	partOf State            // of a substate: the state that operators see instead
	next   []State
}{
	Starting:        {name: slots.AgentStarting, next: []State{Idle, Holding, Draining, Updating, Installing, Rebooting, Verifying, Failed, GivingUp}},
	Idle:            {name: slots.AgentIdle, next: []State{Closed, Blocked, Queued, Holding, Verifying}},
	Closed:          {name: slots.AgentClosed, next: []State{Idle, Blocked, Queued, Holding, Verifying}},
	Blocked:         {name: slots.AgentBlocked, next: []State{Idle, Closed, Queued, Holding, Verifying}},
	Queued:          {name: slots.AgentQueued, next: []State{Idle, Closed, Blocked, Holding, Verifying}},
	Holding:         {name: slots.AgentHolding, next: []State{Rechecking, Draining, GivingUp}},
	Rechecking:      {name: "rechecking", partOf: Holding, next: []State{Holding}},
	Draining:        {name: slots.AgentDraining, next: []State{Drained, GivingUp}},
	Drained:         {name: "drained", partOf: Draining, next: []State{Updating, Rebooting, GivingUp}},
	Updating:        {name: slots.AgentUpdating, next: []State{ClearedToUpdate, GivingUp}},
	ClearedToUpdate: {name: "cleared to update", partOf: Updating, next: []State{Installing, Updating, Rebooting, GivingUp}},
	Installing:      {name: "installing", partOf: Updating, next: []State{Rebooting, Verifying, GivingUp}},
	Rebooting:       {name: slots.AgentRebooting, next: []State{ClearedToReboot, GivingUp}},
	ClearedToReboot: {name: "cleared to reboot", partOf: Rebooting, next: []State{Gone, Asked, Rebooting, GivingUp}},
	Asked:           {name: slots.AgentAsked, next: []State{GivingUp}},
	Gone:            {name: slots.AgentGone, next: []State{ShuttingDown}},
	ShuttingDown:    {name: "shutting down", partOf: Gone, next: []State{GivingUp}},
	Verifying:       {name: slots.AgentVerifying, next: []State{Idle, Failed}},
	Failed:          {name: slots.AgentFailed, next: []State{Idle, Holding}},
	GivingUp:        {name: slots.AgentGivingUp, next: []State{Idle, BackingOff, Holding, Verifying}},
	BackingOff:      {name: slots.AgentBackingOff, next: []State{Idle, Verifying}},
}

func (s State) String() string { return string(states[s].name) }

// published returns the state that the status, the log and the metrics show for s.
func (s State) published() State { return cmp.Or(states[s].partOf, s) }

// publishedStates returns all states but the substates.
func publishedStates() (all []State) {
	for s := range State(len(states)) {
		if s.published() == s {
			all = append(all, s)
		}
	}
	return all
}

func (s State) isOneOf(some ...State) bool { return slices.Contains(some, s) }

// isWithoutSlot reports whether a machine in this state is in service, and only waits.
func (s State) isWithoutSlot() bool { return s.isOneOf(Idle, Closed, Blocked, Queued, BackingOff) }

// isCleared reports whether the next step begins the update or the reboot.
func (s State) isCleared() bool { return s == ClearedToUpdate || s == ClearedToReboot }

// isPastUpdate reports whether the attempt has passed the step in which it would start an update.
func (s State) isPastUpdate() bool { return s == Installing || s.published() == Rebooting }

// isGoingDown reports whether the agent has asked logind, and the machine may go down at any moment.
func (s State) isGoingDown() bool { return s == Asked || s.published() == Gone }

// postponesJobs reports whether the drain, the update or the reboot could interrupt a job that began now.
func (s State) postponesJobs() bool {
	return s.published().isOneOf(Holding, Draining, Updating, Rebooting, Asked, Gone)
}

// mayPrepare reports whether the package manager may begin to prepare an update. It may not from the last check of a drained
// machine until its update or its reboot is over.
func (s State) mayPrepare() bool {
	return !s.isOneOf(Starting, ClearedToUpdate, Installing, Rebooting, ClearedToReboot) && !s.isGoingDown()
}
