// Package report says how far a rollout is, when it will end, and which machines need a person.
//
// [Of] decides that, for locksmithctl, the HTTP routes and notifications alike. A report is only for people: no machine acts on it.
package report

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/coordd/coordd/locksmith/internal/machine"
	"github.com/coordd/coordd/locksmith/internal/reason"
	"github.com/coordd/coordd/locksmith/operator/plan"
	"github.com/coordd/coordd/locksmith/rollout"
	"github.com/coordd/coordd/locksmith/slots"
)

// State is how far a rollout is.
type State string

// The states. A failed or stuck rollout goes on after a repair, a retry or a skip.
const (
	Scheduled State = "scheduled" // its time has not come
	Running   State = "running"   // some machine can go on, perhaps only in its next window
	Paused    State = "paused"
	Failed    State = "failed"   // no machine can go on without a person, and one has failed
	Stuck     State = "stuck"    // likewise, but none has failed
	Done      State = "done"     // all machines are done or skipped
	Canceled  State = "canceled" // by a person, or by a restore of the store
	Expired   State = "expired"
)

// IsOver reports whether no machine will begin to act.
func (s State) IsOver() bool { return s == Done || s == Canceled || s == Expired }

// IsOutcome reports whether a wait for the rollout ends.
func (s State) IsOutcome() bool { return s.IsOver() || s == Failed || s == Stuck }

// Brief is a rollout in a list.
type Brief struct {
	rollout.Rollout
	State   State     `json:"state"`
	Summary string    `json:"summary"` // such as "47 of 50 done, 1 failed, 2 stuck"
	Begins  time.Time `json:"begins"`  // the later one of Started and NotBefore
	// Binds says why the rollout keeps its machines from all automatic reboots. One that is over may still do so.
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
	Kernels  []Kernel  `json:"kernels,omitempty"` // with an outcome
	LeftOut  []LeftOut `json:"left_out,omitempty"`

	Notes []string `json:"notes,omitempty"` // of an update: what the machines will install, and what their updates have left

	// Only at the start.

	Selection string `json:"selection,omitempty"` // see [rollout.Request.Selection]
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

// Counts has each machine of a rollout once.
type Counts struct {
	Done    int `json:"done"`
	Skipped int `json:"skipped"`
	Failed  int `json:"failed"`
	Stuck   int `json:"stuck"`  // also missing, or refusing
	Active  int `json:"active"` // draining, updating, down or checking
	Waiting int `json:"waiting"`

	Stopped int `json:"stopped,omitempty"` // of those that are done: their unit was not running, and was not restarted
	Standby int `json:"standby,omitempty"` // of those that are done: they do not lead the service, and started nothing

	Unprepared int `json:"unprepared,omitempty"` // of those that wait: the preparation of their update fails
}

// Skipped is the state of a machine that an operator has taken out of the rollout.
const Skipped rollout.State = "skipped"

// stuckStep is the step from which a machine needs a person, although it has not failed.
const stuckStep rollout.State = "stuck"

// Machine is a machine of a rollout.
type Machine struct {
	Name     string `json:"name"` // for commands: the host name or, if that is not unique, the id
	ID       string `json:"id"`
	Hostname string `json:"hostname,omitempty"`
	Zone     string `json:"zone,omitempty"`
	Stage    int    `json:"stage"`
	Attempt  int    `json:"attempt"`

	State    rollout.State `json:"state"`
	Stuck    bool          `json:"stuck,omitempty"` // it has not failed, but has a problem
	Held     bool          `json:"held,omitempty"`
	Why      string        `json:"why,omitempty"`
	Reasons  reason.List   `json:"reasons,omitempty"` // those in Why, or the first of them
	Steps    []Step        `json:"steps,omitempty"`   // after the wait; each lasts until the next
	Expected time.Time     `json:"expected,omitzero"` // when it will probably get its slot

	Hold *slots.MachineHold `json:"hold,omitempty"` // if it is Held

	Kernel       string `json:"kernel,omitempty"` // "" while it is down for its reboot
	KernelBefore string `json:"kernel_before,omitempty"`

	Preparation rollout.Preparation `json:"preparation,omitzero"` // until the update begins
	Update      rollout.Update      `json:"update,omitzero"`      // from when it begins

	noticed time.Time // when its agent saw the attempt; zero if it has not
}

// Identity returns the machine under the name with which the rollout lists it.
func (m *Machine) Identity() machine.Identity {
	return machine.Identity{ID: m.ID, Hostname: m.Hostname}
}

// because sets Why and Reasons.
func (m *Machine) because(code reason.Code, detail string) {
	m.Reasons = reason.List{reason.New(code, detail)}
	m.Why = m.Reasons.String()
}

// waitsAs takes over the reasons from a plan, if that has any.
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

// IsActive reports whether the machine is between its drain and the end of its checks.
func (m *Machine) IsActive() bool {
	return m.State == rollout.Draining || m.State == rollout.Updating || m.State == rollout.Down || m.State == rollout.Checking
}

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

// Of returns the status of a rollout. usual is how long a machine holds its slot, or 0 if that is unknown.
func Of(v *rollout.View, fleet *slots.Snapshot, usual time.Duration, now time.Time) *Report {
	r := &Report{Brief: briefOf(&v.Rollout, now), Now: now.UTC(), Usual: usual, Problems: []Problem{}, Targets: machinesOf(v)}
	if r.State.IsOver() {
		r.end()
	} else {
		newJudge(r, v, fleet).run()
	}
	r.count()
	if r.State.IsOutcome() {
		r.Kernels = kernelsOf(r.Targets, v.LeftOut)
	}
	r.LeftOut = r.leftOut(v)
	r.Notes = notesOf(r.Targets)
	slices.SortStableFunc(r.Targets, func(a, b Machine) int {
		return cmp.Or(cmp.Compare(a.Stage, b.Stage), r.beginning(&a).Compare(r.beginning(&b)))
	})
	return r
}

// briefOf returns what the record alone tells. It does not see that a rollout has failed or is stuck.
func briefOf(r *rollout.Rollout, now time.Time) Brief {
	b := Brief{Rollout: *r, State: Running, Begins: later(r.Started, r.NotBefore)}
	b.Summary = fmt.Sprintf("%d of %d done or skipped", r.Machines-r.Pending, r.Machines)
	if why, binds := r.Binds(now); binds {
		b.Binds = why
	}
	if r.AwaitsCancel(now) {
		b.Summary += "; still paused"
	}
	switch {
	case r.Canceled != nil, r.Restored && r.Pending > 0:
		b.State = Canceled
	case r.Pending == 0:
		b.State = Done
	case r.Ended(now) != "":
		b.State = Expired
	case r.Paused != nil:
		b.State = Paused
	case r.IsScheduled(now):
		b.State = Scheduled
	}
	return b
}

func later(a, b time.Time) time.Time {
	if b.After(a) {
		return b
	}
	return a
}

// machinesOf returns the machines as their agents have reported them, in the order of the view.
func machinesOf(v *rollout.View) []Machine {
	uses := map[string]int{}
	for i := range v.Targets {
		uses[strings.ToLower(v.Targets[i].Name())]++
	}
	machines := make([]Machine, len(v.Targets))
	for i := range v.Targets {
		t, m := &v.Targets[i], &machines[i]
		*m = Machine{
			Name: t.Name(), ID: t.ID, Hostname: t.Hostname, Zone: t.Zone, Stage: t.Stage, Attempt: t.Attempt,
			State: t.Progress.State, Why: t.Progress.Why, Reasons: reasonsOf(&t.Progress), Steps: stepsOf(&t.Progress),
			Kernel: cmp.Or(t.Progress.Kernel, t.Kernel), KernelBefore: t.Kernel, Update: t.Progress.Update, noticed: t.Progress.Waiting,
		}
		if t.Skipped == nil {
			m.Preparation = t.Progress.Preparation
		}
		if uses[strings.ToLower(m.Name)] > 1 {
			m.Name = t.ID
		}
		if m.State == rollout.Down && v.Unit == "" {
			m.Kernel = ""
		}
		if t.Skipped != nil && m.State != rollout.Done {
			m.State = Skipped
			m.because(reason.Skipped, Decided("skipped", t.Skipped))
			m.Steps = append(m.Steps, Step{Skipped, t.Skipped.At})
		}
	}
	return machines
}

func reasonsOf(p *rollout.Progress) reason.List {
	switch {
	case p.Why == "":
		return nil
	case p.Reason.Code == "":
		return reason.FromSentences([]string{p.Why})
	}
	return reason.List{p.Reason}
}

// Decided returns a text such as "cancelled by root@laptop: the wrong group".
func Decided(what string, d *rollout.Decision) string {
	if d.By != "" {
		what += " by " + d.By
	}
	return withReasons(what, d.Reason)
}

func stepsOf(p *rollout.Progress) []Step {
	steps := []Step{
		{rollout.Draining, p.Draining}, {rollout.Updating, p.Updating}, {rollout.Down, p.Down}, {rollout.Checking, p.Checking}, {p.State, p.Ended},
	}
	return slices.DeleteFunc(steps, func(s Step) bool { return s.At.IsZero() })
}

// end completes the report of a rollout that is over. What its machines do now has nothing to do with it.
func (r *Report) end() {
	if r.AwaitsCancel(r.Now) {
		r.Problems = append(r.Problems, diagnoseExpiry(r.ID))
	}
	r.Ended = r.Started
	for i := range r.Targets {
		m := &r.Targets[i]
		m.Preparation = rollout.Preparation{}
		for _, s := range m.Steps {
			r.Ended = later(r.Ended, s.At)
		}
		if m.Attempt > 1 && (m.State == rollout.Waiting || m.State == rollout.Refused) {
			m.State = rollout.Failed
			m.because(reason.RolloutEnded, "its last attempt has failed, and the rollout ended before the retry")
		}
		if m.State == rollout.Failed {
			r.Problems = append(r.Problems, *failure(m))
		}
	}
	if r.Canceled != nil {
		r.Ended = r.Canceled.At
	} else if r.State == Expired {
		r.Ended = r.Expires
	}
}

// count sets the counts and the summary.
func (r *Report) count() {
	c := &r.Counts
	for _, m := range r.Targets {
		switch {
		case m.isLeftStopped():
			c.Done++
			c.Stopped++
		case m.isStandby():
			c.Done++
			c.Standby++
		case m.State == rollout.Done:
			c.Done++
		case m.State == Skipped:
			c.Skipped++
		case m.State == rollout.Failed:
			c.Failed++
		case m.Stuck:
			c.Stuck++
		case m.IsActive():
			c.Active++
		case m.Preparation.Error != "":
			c.Waiting++
			c.Unprepared++
		default:
			c.Waiting++
		}
	}
	rest := "waiting"
	if r.State.IsOver() {
		rest = "not begun"
	}
	if r.State.IsOver() && slices.ContainsFunc(r.Targets, func(m Machine) bool { return m.Update.Result == rollout.UpdateNeedsReboot }) {
		rest = "not finished"
	}
	r.Summary = fmt.Sprintf("%d of %d done", c.Done, len(r.Targets))
	if c.Stopped > 0 {
		r.Summary += fmt.Sprintf(" (%d left stopped)", c.Stopped)
	}
	if c.Standby > 0 {
		r.Summary += fmt.Sprintf(" (%d on standby)", c.Standby)
	}
	for _, part := range []struct {
		n    int
		what string
	}{{c.Skipped, "skipped"}, {c.Failed, "failed"}, {c.Stuck, "stuck"}, {c.Active, "in progress"}, {c.Waiting, rest}} {
		if part.n > 0 {
			r.Summary += fmt.Sprintf(", %d %s", part.n, part.what)
		}
	}
	if c.Unprepared > 0 {
		r.Summary += fmt.Sprintf(" (%d cannot prepare)", c.Unprepared)
	}
}

// beginning returns when a machine has begun or will begin, for sorting. Those that will not come last.
func (r *Report) beginning(m *Machine) time.Time {
	switch {
	case len(m.Steps) > 0 && m.Steps[0].Step != stuckStep:
		return m.Steps[0].At
	case !m.Expected.IsZero():
		return m.Expected
	}
	return r.Expires
}

func kernelsOf(machines []Machine, leftOut []rollout.Target) (kernels []Kernel) {
	names := map[string][]string{}
	for _, m := range machines {
		names[m.Kernel] = append(names[m.Kernel], m.Name)
	}
	for _, t := range leftOut {
		names[t.Kernel] = append(names[t.Kernel], t.Name())
	}
	for _, kernel := range slices.Sorted(maps.Keys(names)) {
		kernels = append(kernels, Kernel{kernel, names[kernel]})
	}
	slices.SortStableFunc(kernels, func(a, b Kernel) int { return cmp.Compare(len(b.Machines), len(a.Machines)) })
	return kernels
}

func (r *Report) leftOut(v *rollout.View) (all []LeftOut) {
	names := map[string][]string{}
	for _, t := range v.LeftOut {
		names[t.LeftOut] = append(names[t.LeftOut], t.Name())
	}
	for _, m := range r.Targets {
		missed := v.Action()
		if m.Update.Result == rollout.UpdateNeedsReboot {
			missed = "reboot"
		}
		tooLate := "the rollout ended before its " + missed + ": " + v.Ended(r.Now)
		if m.State == Skipped || m.isLeftStopped() || m.isStandby() {
			names[m.Why] = append(names[m.Why], m.Name)
		} else if r.State.IsOver() && (m.State == rollout.Waiting || m.State == rollout.Refused) {
			names[tooLate] = append(names[tooLate], m.Name)
		}
	}
	for _, why := range slices.Sorted(maps.Keys(names)) {
		all = append(all, LeftOut{why, names[why]})
	}
	return all
}
