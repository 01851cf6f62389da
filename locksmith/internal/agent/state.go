package agent

import (
	"cmp"
	"slices"
)

// State is a state of the agent.
type State int

// The states, from the request for a reboot to the return.
const (
	Starting State = iota
	Idle
	Closed
	Blocked
	Queued
	Holding
	Rechecking
	Draining
	Drained
	Updating
	ClearedToUpdate
	Installing
	Rebooting
	ClearedToReboot
	Asked
	Gone
	ShuttingDown
	Verifying
	Failed
	GivingUp
	BackingOff
)

// states is the table of the state machine. Tests compare it with the package comment and with docs/reference/agent.md.
var states = [...]struct {
	name, means string
	partOf      State // of a substate: the state that operators see instead
	next        []State
}{
	Starting: {
		name:  "starting",
		means: "the agent looks for a slot of this machine",
		next:  []State{Idle, Holding, Draining, Updating, Installing, Rebooting, Verifying, Failed, GivingUp},
	},
	Idle: {
		name:  "idle",
		means: "no reboot is requested",
		next:  []State{Closed, Blocked, Queued, Holding, Verifying},
	},
	Closed: {
		name:  "closed",
		means: "a reboot is requested; the window is closed, the jitter is not over, a rollout begins later, or a job is running",
		next:  []State{Idle, Blocked, Queued, Holding, Verifying},
	},
	Blocked: {
		name:  "blocked",
		means: "a blocker, a paused rollout or the policy forbids the reboot, an update is not prepared yet, or the agent has stopped trying",
		next:  []State{Idle, Closed, Queued, Holding, Verifying},
	},
	Queued: {
		name:  "queued",
		means: "the machine waits for a slot",
		next:  []State{Idle, Closed, Blocked, Holding, Verifying},
	},
	Holding: {
		name:  "holding",
		means: "the machine has a slot; logged-in users get their warning",
		next:  []State{Rechecking, Draining, GivingUp},
	},
	Rechecking: {
		name:   "rechecking",
		partOf: Holding,
		means:  "the package manager checks that the prepared update can still be installed",
		next:   []State{Holding},
	},
	Draining: {
		name:  "draining",
		means: "the hooks before the reboot run",
		next:  []State{Drained, GivingUp},
	},
	Drained: {
		name:   "drained",
		partOf: Draining,
		means:  "the hooks have run, and do not run again while the store gives no answer",
		next:   []State{Updating, Rebooting, GivingUp},
	},
	Updating: {
		name:  "updating",
		means: "the agent checks everything again, runs the update to its end, and asks whether it needs a reboot",
		next:  []State{ClearedToUpdate, GivingUp},
	},
	ClearedToUpdate: {
		name:   "cleared to update",
		partOf: Updating,
		means:  "the last check has passed; only the brakes can stop the update",
		next:   []State{Installing, Updating, Rebooting, GivingUp},
	},
	Installing: {
		name:   "installing",
		partOf: Updating,
		means:  "the update has begun; the journal says how far it is",
		next:   []State{Rebooting, Verifying, GivingUp},
	},
	Rebooting: {
		name:  "rebooting",
		means: "the agent checks everything again and asks logind to reboot",
		next:  []State{ClearedToReboot, GivingUp},
	},
	ClearedToReboot: {
		name:   "cleared to reboot",
		partOf: Rebooting,
		means:  "the last check has passed; only the brakes can stop the reboot",
		next:   []State{Gone, Asked, Rebooting, GivingUp},
	},
	Asked: {
		name:  "asked",
		means: "logind gave no clear answer; the machine may still go down",
		next:  []State{GivingUp},
	},
	Gone: {
		name:  "gone",
		means: "the machine shuts down",
		next:  []State{ShuttingDown},
	},
	ShuttingDown: {
		name:   "shutting down",
		partOf: Gone,
		means:  "logind has confirmed the shutdown, so the agent can notice a cancellation",
		next:   []State{GivingUp},
	},
	Verifying: {
		name:  "verifying",
		means: "the machine is back or updated; health checks and the hooks after the reboot run",
		next:  []State{Idle, Failed},
	},
	Failed: {
		name:  "failed",
		means: "the machine was not healthy in time, runs the old kernel, or its update has failed; it keeps its slot",
		next:  []State{Idle, Holding},
	},
	GivingUp: {
		name:  "giving up",
		means: "the reboot was cancelled; the hooks after the reboot run, and the slot is released once the machine is healthy",
		next:  []State{Idle, BackingOff, Holding, Verifying},
	},
	BackingOff: {
		name:  "backing off",
		means: "the reboot failed; the agent waits before it tries again",
		next:  []State{Idle, Verifying},
	},
}

func (s State) String() string { return states[s].name }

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
