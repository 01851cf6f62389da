package report

import (
	"fmt"
	"slices"
	"time"

	"github.com/coordd/coordd/locksmith/internal/machine"
	"github.com/coordd/coordd/locksmith/internal/reason"
	"github.com/coordd/coordd/locksmith/internal/window"
	"github.com/coordd/coordd/locksmith/line"
	"github.com/coordd/coordd/locksmith/operator/plan"
	"github.com/coordd/coordd/locksmith/slots"
)

// This file says when the targets without a problem will act: when each joins the queue, and when the rules then give it a slot.
// A target (see judge.go) embeds the machine as the report shows it. Its field progress is what its agent has reported to the
// rollout, and seen is its entry in the plan of its group.

// expectTarget says why a target without a problem waits, and gives it its part in the scenario.
func (j *judge) expectTarget(t target) {
	hasBegun := t.IsActive() || t.seen.Holder != nil
	// A target that has failed again after its update has relapsed. All targets that have not begun wait until it recovers.
	waitsForRelapsed := len(j.relapsed) > 0 && !t.progress.HoldsBack
	if waitsForRelapsed && !hasBegun {
		t.because(reason.New(reason.Canary, "the update has not proved itself on "+line.Few(j.relapsed, ", ", maxNames)))
		return
	}

	j.takeReasonsFromPlan(t)
	if p := j.diagnoseBinding(t.seen); p != nil {
		j.addOnce(p)
		j.neverAsks(t.Machine)
		return
	}

	if j.IsLarge() && j.hasStaleReason(t) {
		t.because(reason.New(reason.Other, "its agent notices within a minute that the rollout continues"))
	} else if j.isUnforeseen(t) {
		j.doubtEnd(t.Name)
	}

	// A target that is already under way needs no place in the simulated queue.
	if t.IsActive() || j.servesRollout(t.seen.Holder) {
		j.goesOn = true
		j.expectEnd(later(j.Now, j.actsSince(t).Add(j.Usual)))
		return
	}

	asks := j.asksAt(t)
	if !asks.Before(j.Expires) {
		j.tooLate = append(j.tooLate, t.Name)
		j.neverAsks(t.Machine)
		return
	}
	r := j.request(t.Machine)
	r.Priority = t.seen.Priority
	if j.Unit == "" { // a reboot also takes down the member of the store that the machine runs
		r.Member = t.seen.Member
	}
	j.scenario.Asking = append(j.scenario.Asking, plan.Arrival{Request: r, At: asks})
}

// takeReasonsFromPlan replaces what a target has reported to the rollout, if the plan knows better.
func (j *judge) takeReasonsFromPlan(t target) {
	switch {
	// Keep the target's reasons: the plan tells only of the machine's own request for a reboot, which this rollout overrides.
	case t.seen.AwaitsRollout(), j.awaitsOtherSchedule(t.seen):
	case t.Why == "":
		t.waitsAs(t.seen)
	case j.Unit == "" && t.seen.Standing != plan.Settled: // the plan follows reboots and updates, but not restarts
		t.waitsAs(t.seen)
	}
}

// awaitsOtherSchedule reports whether the plan says that a machine waits for another rollout, which is scheduled for later. That wait
// concerns only the machine's own request for a reboot, and does not delay this rollout.
func (j *judge) awaitsOtherSchedule(seen *plan.Machine) bool {
	isOfOther := func(r reason.Reason) bool { return r.Code == reason.RolloutScheduled && r.Subject != j.ID }
	return slices.ContainsFunc(seen.Reasons, isOfOther)
}

// hasStaleReason reports whether a target still says that it waits for a pause or an earlier stage of this rollout, although that
// pause or stage has ended.
func (j *judge) hasStaleReason(t target) bool {
	return slices.ContainsFunc(t.Reasons, func(r reason.Reason) bool {
		switch {
		case r.Subject == "", r.Subject != j.ID:
			return false
		case r.Code == reason.RolloutPaused:
			return j.Paused == nil
		}
		return r.Code == reason.Canary && t.Stage == j.stage
	})
}

// isUnforeseen reports whether nobody can tell when a target continues, although it is not stuck yet.
func (j *judge) isUnforeseen(t target) bool {
	switch {
	case t.IsActive(), t.seen.Holder != nil:
		return j.isOverdue(j.actsSince(t))
	case t.seen.IsAbsent(), !t.progress.Blocked.IsZero():
		return true
	case j.Unit != "": // the remaining cases hold up only reboots and updates
		return false
	case t.seen.IsJoining(), t.seen.AwaitsRollout(): // it is about to ask, for this rollout
		return false
	}
	return t.seen.AwaitsKernel() || t.seen.IsBlocked()
}

// isOverdue reports whether a machine that went down at some time takes much longer than usual.
func (j *judge) isOverdue(since time.Time) bool {
	return j.Usual > 0 && j.Now.Sub(since) > plan.Overdue*j.Usual
}

// servesRollout reports whether a target can act with a slot that it has already. The slot may be nil.
func (j *judge) servesRollout(slot *slots.Record) bool {
	if slot == nil {
		return false
	}
	return slot.Group == j.scenario.Group && slot.TakenBy != slots.TakenByOperator
}

// actsSince returns when a target has got its slot or taken its first step.
func (j *judge) actsSince(t target) time.Time {
	switch {
	case t.seen.Holder != nil:
		return t.seen.Holder.Since
	case len(t.Steps) > 0:
		return t.Steps[0].At
	}
	return j.Now
}

// asksAt returns when a target joins the queue: once the rollout has begun, and its windows are open.
func (j *judge) asksAt(t target) time.Time {
	at := later(j.Now, j.Begins)
	if opens := j.openings.Get(t.Identity()); opens.After(at) {
		at = opens
		if t.Why == "" {
			t.because(reason.New(reason.Window, "closed, on the machine or for the group"))
		}
	}

	// Its agent may know of a later time, because it adds its jitter.
	at = later(at, t.progress.Opens)
	if j.Unit == "" && !j.awaitsOtherSchedule(t.seen) {
		at = later(at, t.seen.Opens)
	}
	return at
}

// simulate runs the scenario, and sets the expected times. It returns the verdicts on the targets that never get a slot.
func (j *judge) simulate() (never []slots.Turn) {
	turns, never := j.scenario.Run(j.fleet, j.Now)
	// If even the first turn comes after the expiry, no machine is in time.
	if len(turns) > 0 && !turns[0].At.Before(j.Expires) {
		for _, t := range turns {
			j.tooLate = append(j.tooLate, j.pending.Get(t.Identity()).Name)
		}
		return never
	}

	for _, t := range turns {
		j.goesOn = true
		j.expectEnd(t.At.Add(j.Usual))
		if j.Usual > 0 && j.State != Paused {
			j.pending.Get(t.Identity()).Expected = t.At
		}
	}
	for _, t := range never {
		if len(t.Verdict) > 0 {
			j.pending.Get(t.Request.Identity()).because(t.Verdict[0].Reason())
		}
	}
	return never
}

// expectEnd moves the expected end of the rollout to end, if that is later. Without a usual duration, the end stays unknown.
func (j *judge) expectEnd(end time.Time) {
	if j.Usual > 0 {
		j.ExpectedEnd = later(j.ExpectedEnd, end.UTC())
	}
}

// firstOpenings returns for each machine the first moment, at or after from, at which both its own schedule and that of its group are
// open. A machine without such a moment gets the time never. Machines that do not publish their schedule are left out.
//
// An agent reports its window as closed only once it wants a reboot. So to foresee a rollout that has not begun, the windows are
// computed from the schedule that each agent publishes.
func firstOpenings(g *slots.GroupView, from, never time.Time) machine.Index[time.Time] {
	if g == nil {
		return nil
	}
	openings, bySchedule := machine.Index[time.Time]{}, map[string]time.Time{} // thousands of machines have few schedules
	for _, a := range g.Agents {
		if a.Rollouts == nil || a.Rollouts.Schedule == nil {
			continue
		}
		text := fmt.Sprint(*a.Rollouts.Schedule, a.Rollouts.UTCOffsetSeconds)
		if _, isKnown := bySchedule[text]; !isKnown {
			bySchedule[text] = firstOpening(&g.Schedule, a.Rollouts, from, never)
		}
		openings.Set(a.Identity(), bySchedule[text])
	}
	return openings
}

// firstOpening is firstOpenings for one schedule, without the agent's jitter. It returns from if a schedule cannot be read here: the
// result is only an estimate, and the agent decides.
func firstOpening(group *slots.Schedule, agent *slots.Consent, from, never time.Time) time.Time {
	config := *agent.Schedule
	config.Jitter = 0
	own, err := window.New(config, "", time.FixedZone("", agent.UTCOffsetSeconds))
	if err != nil {
		return from
	}
	both, err := group.For("", own, from)
	if err != nil {
		return from
	}
	switch verdict := both.At(from, time.Time{}); {
	case verdict.Open:
		return from
	case verdict.Next.IsZero():
		return never
	default:
		return verdict.Next
	}
}
