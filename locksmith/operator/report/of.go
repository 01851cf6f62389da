package report

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/coordd/coordd/locksmith/internal/reason"
	"github.com/coordd/coordd/locksmith/rollout"
	"github.com/coordd/coordd/locksmith/slots"
)

// This file makes a report from what the agents have written to a rollout. While the rollout is not over, judge.go adds its
// problems and its expected end.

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
	if standstill, isKnown := r.standstill(v); isKnown && r.State == Expired {
		r.Notes = append(r.Notes, "Why it did not finish: "+standstill.Why)
	}
	slices.SortStableFunc(r.Targets, func(a, b Machine) int {
		return cmp.Or(cmp.Compare(a.Stage, b.Stage), r.beginning(&a).Compare(r.beginning(&b)))
	})
	return r
}

// briefOf returns what the stored rollout tells without the progress of its machines. It cannot see that a rollout has failed or is
// stuck.
func briefOf(r *rollout.Rollout, now time.Time) Brief {
	b := Brief{Rollout: *r, State: Running, Begins: later(r.Started, r.NotBefore)}
	b.Summary = fmt.Sprintf("%d of %d done or left out", r.Machines-r.Pending, r.Machines)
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

func later(a, b time.Time) time.Time { return slices.MaxFunc([]time.Time{a, b}, time.Time.Compare) }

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
			m.because(reason.New(reason.Skipped, Decided("skipped", t.Skipped)))
			m.Steps = append(m.Steps, Step{Skipped, t.Skipped.At})
		}
	}
	return machines
}

// reasonsOf returns why a machine waits or has failed. If its agent has reported only a sentence, the reason is made from that.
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

// stepsOf returns the states that a machine has entered so far, in their order.
func stepsOf(p *rollout.Progress) []Step {
	steps := []Step{
		{rollout.Draining, p.Draining}, {rollout.Updating, p.Updating}, {rollout.Down, p.Down}, {rollout.Checking, p.Checking}, {p.State, p.Ended},
	}
	return slices.DeleteFunc(steps, func(s Step) bool { return s.At.IsZero() })
}

// end completes the report of a rollout that is over. What its machines do now has nothing to do with it.
func (r *Report) end() {
	// A rollout that has ended while it was paused keeps its machines from rebooting until somebody cancels it.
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
		if m.Attempt > 1 && m.hasNotBegun() {
			m.State = rollout.Failed
			m.because(reason.New(reason.RolloutEnded, "its last attempt has failed, and the rollout ended before the retry"))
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

// beginning returns when a machine has begun or will begin, for sorting. A machine with no such time gets the expiry, and so comes
// last.
func (r *Report) beginning(m *Machine) time.Time {
	switch {
	case len(m.Steps) > 0 && m.Steps[0].Step != stuckStep:
		return m.Steps[0].At
	case !m.Expected.IsZero():
		return m.Expected
	}
	return r.Expires
}

// kernelsOf groups the machines by their kernel, the most common one first.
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

// leftOut groups the machines that do not act by their reason.
func (r *Report) leftOut(v *rollout.View) (all []LeftOut) {
	names := map[string][]string{}
	for _, t := range v.LeftOut {
		names[t.LeftOut] = append(names[t.LeftOut], t.Name())
	}
	for _, m := range v.Withdrawn {
		const why = "forgotten while absent"
		names[why] = append(names[why], m.Name())
	}
	for _, m := range r.Targets {
		switch {
		case m.State == Skipped, m.isLeftStopped(), m.isStandby():
			names[m.Why] = append(names[m.Why], m.Name)
		case r.State.IsOver() && m.hasNotBegun():
			missed := v.Action()
			if m.Update.Result == rollout.UpdateNeedsReboot {
				missed = "reboot"
			}
			why := "the rollout ended before its " + missed + ": " + v.Ended(r.Now)
			names[why] = append(names[why], m.Name)
		}
	}

	for _, why := range slices.Sorted(maps.Keys(names)) {
		all = append(all, LeftOut{why, names[why]})
	}
	return all
}
