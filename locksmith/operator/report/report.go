package report

import (
	"slices"
	"strings"
	"time"

	"github.com/coordd/coordd/locksmith/internal/machine"
	"github.com/coordd/coordd/locksmith/internal/reason"
	"github.com/coordd/coordd/locksmith/operator/plan"
	"github.com/coordd/coordd/locksmith/rollout"
	"github.com/coordd/coordd/locksmith/slots"
)

// This file has the report of a rollout, as locksmithctl and the console get it. of.go makes it.

// State is how far a rollout is.
type State string

// The states. A failed or stuck rollout goes on after a repair, a retry or a skip.
const (
	Scheduled State = "scheduled" // its time has not come
	Running   State = "running"   // some machine can go on, perhaps only in its next window
	Paused    State = "paused"
	Failed    State = "failed"   // no machine can go on without a person, and one has failed
	Stuck     State = "stuck"    // no machine can go on without a person, but none has failed
	Done      State = "done"     // all machines are done, skipped or withdrawn
	Canceled  State = "canceled" // by a person, or by a restore of the store
	Expired   State = "expired"
)

// IsOver reports whether no machine will begin to act.
func (s State) IsOver() bool { return slices.Contains([]State{Done, Canceled, Expired}, s) }

// IsOutcome reports whether the state ends a [Wait]: the rollout is over, or cannot go on without a person.
func (s State) IsOutcome() bool { return s.IsOver() || s == Failed || s == Stuck }

// Brief is the short form of a report, which a list of rollouts shows.
type Brief struct {
	rollout.Rollout
	State   State     `json:"state"`
	Summary string    `json:"summary"` // such as "47 of 50 done, 1 failed, 2 stuck"
	Begins  time.Time `json:"begins"`  // the later one of Started and NotBefore
	// Binds says why the rollout keeps its machines from all automatic reboots. A rollout that expired while paused still does so.
	Binds reason.Reason `json:"binds,omitzero"`
}

// Report is the status of a rollout. In JSON, it is the output of 'locksmithctl rollout status -o json' and of package webapi.
type Report struct {
	Brief
	Counts      Counts    `json:"counts"`
	Now         time.Time `json:"now"`
	Ended       time.Time `json:"ended,omitzero"`        // if it is over
	ExpectedEnd time.Time `json:"expected_end,omitzero"` // of the machines that can go on; zero if nobody can tell
	// Unforeseen names machines that are blocked, silent or overdue. The expected times assume that they go on at once.
	Unforeseen []string      `json:"unforeseen,omitempty"`
	Unhealthy  []string      `json:"-"`                  // the machines of the group that count as down because they are not healthy
	Usual      time.Duration `json:"usual_ns,omitempty"` // how long a machine usually takes; 0 if that is unknown

	// Problems has only causes: the machine that does not return, and not those that wait for its slot. It may name machines
	// outside the rollout.
	Problems []Problem `json:"problems"`
	Targets  []Machine `json:"targets"`           // by stage, then in the order in which they begin
	Kernels  []Kernel  `json:"kernels,omitempty"` // set only if State.IsOutcome
	LeftOut  []LeftOut `json:"left_out,omitempty"`

	Notes []string `json:"notes,omitempty"` // what an update will install, and what work it has left for a person

	// The following fields are set only in the report that the start of a rollout returns.

	// Selection is a digest of the rollout's machines. A caller can pass the digest from a dry run as [rollout.Request.Selection], so
	// that the real start is refused if it would choose other machines.
	Selection string `json:"selection,omitempty"`
	Caveats
}

// Untried names the machines that got a version of a package which no canary has run.
func (r *Report) Untried() (names []string) {
	for _, m := range r.Targets {
		if m.Update.Untried.Count > 0 {
			names = append(names, m.Name)
		}
	}
	return names
}

// Counts counts the machines of a rollout by their state. Each machine is in exactly one of the first six fields.
type Counts struct {
	Done    int `json:"done"`
	Skipped int `json:"skipped"`
	Failed  int `json:"failed"`
	Stuck   int `json:"stuck"`  // includes the machines that are missing or refuse the rollout
	Active  int `json:"active"` // draining, updating, down or checking
	Waiting int `json:"waiting"`

	Stopped int `json:"stopped,omitempty"` // of those that are done: their unit was not running, and was not restarted
	Standby int `json:"standby,omitempty"` // of those that are done: they do not lead the service, and started nothing

	Unprepared int `json:"unprepared,omitempty"` // of those that wait: the preparation of their update fails
}

// Skipped is the state of a machine that an operator has taken out of the rollout.
const Skipped rollout.State = "skipped"

// stuckStep is the [Step] that marks when a machine began to need a person, although it has not failed.
const stuckStep rollout.State = "stuck"

// Machine is a machine of a rollout.
type Machine struct {
	Name     string `json:"name"` // for commands: the host name or, if that is not unique, the id
	ID       string `json:"id"`
	Hostname string `json:"hostname,omitempty"`
	Zone     string `json:"zone,omitempty"`
	Stage    int    `json:"stage"`
	Attempt  int    `json:"attempt"` // begins at 1, and grows with each retry

	State    rollout.State `json:"state"`
	Stuck    bool          `json:"stuck,omitempty"` // it has not failed, but has a problem
	Held     bool          `json:"held,omitempty"`  // an operator has put it on hold, so that it stays up
	Why      string        `json:"why,omitempty"`
	Reasons  reason.List   `json:"reasons,omitempty"` // Why in a form for programs; may cover only its beginning
	Steps    []Step        `json:"steps,omitempty"`   // the states since it stopped waiting; each lasts until the next
	Expected time.Time     `json:"expected,omitzero"` // when it will probably get its slot

	Hold *slots.MachineHold `json:"hold,omitempty"` // if it is Held

	Kernel       string `json:"kernel,omitempty"` // "" while it is down for its reboot
	KernelBefore string `json:"kernel_before,omitempty"`

	Preparation rollout.Preparation `json:"preparation,omitzero"` // how the update is being prepared; set until it begins
	Update      rollout.Update      `json:"update,omitzero"`      // what the update has done; set once it begins

	noticed time.Time // when its agent saw the attempt; zero if it has not
}

// Identity returns the machine under the name with which the rollout lists it.
func (m *Machine) Identity() machine.Identity {
	return machine.Identity{ID: m.ID, Hostname: m.Hostname}
}

// because sets Why and Reasons.
func (m *Machine) because(why reason.Reason) {
	m.Reasons = reason.List{why}
	m.Why = m.Reasons.String()
}

// waitsAs replaces the machine's reasons with those that the plan of its group gives, if the plan gives any.
func (m *Machine) waitsAs(planned *plan.Machine) {
	if len(planned.Why) > 0 {
		m.Why, m.Reasons = strings.Join(planned.Why, "; "), planned.Reasons
	}
}

// isLeftStopped reports whether the machine is done without a restart, because its unit was not running.
func (m *Machine) isLeftStopped() bool {
	return m.State == rollout.Done && m.Reasons.Has(reason.UnitStopped)
}

// isStandby reports whether the machine is done without a restart, because it does not lead the service.
func (m *Machine) isStandby() bool {
	return m.State == rollout.Done && m.Reasons.Has(reason.NotLeading)
}

// hasProblem reports whether a pending machine needs an operator.
func (m *Machine) hasProblem() bool { return m.Stuck || m.State == rollout.Failed }

// hasNotBegun reports whether the machine has done nothing in its present attempt.
func (m *Machine) hasNotBegun() bool { return m.State == rollout.Waiting || m.State == rollout.Refused }

// IsActive reports whether the machine is between its drain and the end of its checks.
func (m *Machine) IsActive() bool { return phases[m.State] != "" }

// Step is when a machine has entered a state, or has got stuck.
type Step struct {
	Step rollout.State `json:"step"`
	At   time.Time     `json:"at"`
}

// Kernel names the machines that run a kernel.
type Kernel struct {
	Kernel   string   `json:"kernel"` // "": unknown
	Machines []string `json:"machines"`
}

// LeftOut names the machines that do not act for one reason.
type LeftOut struct {
	Why      string   `json:"why"`
	Machines []string `json:"machines"`
}
