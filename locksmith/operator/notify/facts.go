package notify

import (
	"cmp"
	"fmt"
	"strings"
	"time"

	"github.com/coordd/coordd/locksmith/internal/machine"
	"github.com/coordd/coordd/locksmith/internal/reason"
	"github.com/coordd/coordd/locksmith/line"
	"github.com/coordd/coordd/locksmith/operator/plan"
	"github.com/coordd/coordd/locksmith/operator/report"
	"github.com/coordd/coordd/locksmith/rollout"
	"github.com/coordd/coordd/locksmith/slots"
)

// This file decides what is worth a message. It turns the plan of a group, the reports of its rollouts and its history into facts, and
// gives each a scope, so that a lasting problem is told once. The package comment defines these terms.
// The ledger (ledger.go) remembers which facts were told. digest makes the short keys by which it knows scopes and facts.

// findings are the facts about one group at one moment. Add the rollouts first: a problem of one of their machines is told as part of
// the rollout, and not a second time by itself.
type findings struct {
	group  string
	now    time.Time
	facts  []fact
	scopes map[string]bool // the scopes that have not ended; the ledger forgets the facts of all others

	inRollout machine.Index[bool]      // the machines whose reboot a rollout waits for
	lastIn    machine.Index[time.Time] // when each was last in a rollout; kept from round to round
}

// leaveTime is how long an agent may take to notice that a rollout no longer asks anything of it.
const leaveTime = time.Minute

func newFindings(group string, now time.Time, lastIn machine.Index[time.Time]) *findings {
	return &findings{group: group, now: now, scopes: map[string]bool{}, inRollout: machine.Index[bool]{}, lastIn: lastIn}
}

// add adds a fact, which is known by its scope and its name. If e is nil, the fact is recorded as told but causes no message.
func (f *findings) add(scope, name string, e *Event) {
	f.scopes[scope] = true
	f.facts = append(f.facts, fact{scope, name, e})
}

func (f *findings) event(kind Kind, rollout, summary string, problems ...report.Problem) *Event {
	e := &Event{Kind: kind, Group: f.group, Rollout: rollout, Summary: summary}
	e.add(problems)
	return e
}

// machineScope returns the scope of a machine's problem outside of rollouts. For a missing machine, the scope lasts until the machine
// responds. For any other kind of problem, it lasts until the machine is in service and needs no reboot. So a drain that fails every
// five minutes is told once.
func machineScope(kind report.Kind, id, hostname string) string {
	if kind == report.KindMissing {
		return digest("missing", id, strings.ToLower(hostname))
	}
	return digest("reboot", id, strings.ToLower(hostname))
}

// addPlan adds the machines that need a person. It also adds the circuit breaker if that has paused the group after too many
// failures.
func (f *findings) addPlan(p *plan.Plan, stuckAfter time.Duration) {
	for i := range p.Machines {
		m := &p.Machines[i]
		if m.IsGuestOf(f.group) { // it only has a slot here, and its own group tells about it
			continue
		}

		// Keep the machine's scopes open even if it has no problem at this moment, so that a problem that returns is not told again.
		// All kinds of problem but KindMissing share one scope, for which KindFailed stands here.
		if m.IsAbsent() {
			f.scopes[machineScope(report.KindMissing, m.ID, m.Hostname)] = true
		}
		mayNeedReboot := m.Wanted != "" || m.Undecided
		isOutOfService := m.Holder != nil || m.Unhealthy
		if mayNeedReboot || isOutOfService {
			f.scopes[machineScope(report.KindFailed, m.ID, m.Hostname)] = true
		}

		// A machine whose rollout has just ended may still report that it needs that reboot and cannot have it (the standing Kept).
		// Give its agent leaveTime to notice the end.
		isLeaving := m.Standing == plan.Kept && f.now.Sub(f.lastIn.Get(m.Identity())) < leaveTime
		for _, problem := range report.Diagnose(f.group, m, stuckAfter, f.now) {
			if problem.IsUrgent() && !isLeaving {
				f.addProblem(&problem)
			}
		}
	}

	if pause := p.Standing.Pause; pause != nil && pause.IsBreaker() {
		problem := report.DiagnosePause(f.group, pause)
		f.add(digest("breaker", pause.Since.UTC().String()), "open", f.event(breakerOpen, "", "too many returns have failed in a row", problem))
	}
}

// nameOf returns the name of the fact that a machine has a problem.
func nameOf(p *report.Problem) string { return string(p.Kind) + p.Step }

// impliedBy returns the names of the facts that people know once they are told of a problem. So they hear when a missing machine
// begins to stop its group, but not that it is still missing when that has ended.
func impliedBy(p *report.Problem) []string {
	if p.Step == report.StepBlockade {
		return []string{nameOf(p), string(p.Kind)}
	}
	return []string{nameOf(p)}
}

// addProblem adds the problem of a machine, unless a rollout tells about that machine.
func (f *findings) addProblem(p *report.Problem) {
	if f.inRollout.Get(p.Identity()) {
		return
	}

	scope := machineScope(p.Kind, p.ID, p.Hostname)
	f.add(scope, nameOf(p), f.event(machineKind(p.Kind), "", "", *p))
	for _, name := range impliedBy(p) {
		f.add(scope, name, nil)
	}
}

// addHistory adds the failures in the group's history after the revision after. The plan alone would miss a failure that began and
// ended between two rounds. addHistory returns the revision of the last failure, or 0 if there is none.
func (f *findings) addHistory(events []slots.Event, after int64) (last int64) {
	for _, e := range events {
		p := &report.Problem{Kind: report.KindFailed, ID: e.ID, Hostname: e.Hostname, Since: e.Time}
		switch {
		case e.Revision <= after:
			continue
		case e.Kind == slots.Failed && e.StayedUp:
			p.Because(reason.StayedUp, "it has not rebooted: "+e.Reason)
		// e.Reason already mentions the update.
		case e.Kind == slots.Failed && e.Updated:
			p.Because(reason.Other, e.Reason)
		case e.Kind == slots.Failed:
			p.Because(reason.Unhealthy, e.Reason)
		case e.Kind == slots.Ended: // a policy has taken the slot away from its holder
			p.Kind = report.KindStuck
			p.Because(reason.SlotLost, "the policy "+e.By+" has released its slot: "+e.Reason)
		default:
			continue
		}
		f.addProblem(p)
		last = e.Revision
	}
	return last
}

// Names of the facts about a rollout as a whole.
const (
	started = "started"
	over    = "over"
)

// maxAge is how long after its end a rollout is still news to a group that has heard nothing of it.
const maxAge = 24 * time.Hour

func rolloutScope(id string) string { return digest("rollout", id) }

// addRollout adds the start of a rollout, the problems of its machines, and its outcome. isSettled says that the previous round
// already saw the rollout halted. Only then is a halt told, because agents need a moment after a retry.
func (f *findings) addRollout(r *report.Report, l *ledger, isSettled bool) {
	scope := rolloutScope(r.ID)

	// A webhook that was just set up gets no messages about old rollouts, unless one still needs an operator.
	isOld := r.State.IsOver() && f.now.Sub(r.Ended) > maxAge
	isOfInterest := len(l.Told[scope]) > 0 || r.AwaitsCancel(f.now)
	if isOld && !isOfInterest {
		f.add(scope, over, nil)
		return
	}

	wasCanceledEarly := r.Canceled != nil && r.Canceled.At.Before(r.Begins)
	if !f.now.Before(r.Begins) && !wasCanceledEarly {
		f.add(scope, started, f.event(rolloutStarted, r.ID, purpose(&r.Rollout)))
	}

	news := f.addTargets(r, l)
	outcome := f.event(outcomeKind(r.State), r.ID, result(r), r.Problems...)
	isOnlyPaused := len(r.Problems) > 0 && countCauses(r) == 0
	switch {
	case r.State.IsOver():
		f.add(scope, over, outcome)
	case r.State == report.Stuck && isOnlyPaused: // no message: an operator has paused, or breakerOpen tells of it
	case r.State.IsOutcome(): // it has halted
		outcome.Repeats = f.announceHalt(r, l, news)
		if isSettled {
			f.add(haltScope(r.ID), string(r.State), outcome)
		}
	}
}

// countCauses counts the problems of a rollout, without the pauses of its group or of the cluster.
func countCauses(r *report.Report) (n int) {
	for _, p := range r.Problems {
		if p.Kind != report.KindPaused {
			n++
		}
	}
	return n
}

// haltScope returns the scope that lasts while a rollout has failed or is stuck.
func haltScope(id string) string { return digest("halt", id) }

// announceHalt saves people a second message when the problems of machines halt their rollout. news has the events about machines
// that are new in this round. If there is one for each cause of the halt, announceHalt mentions the halt in their summaries. It
// reports whether it has done so, in this round or an earlier one. The rollout's own event then only repeats them.
func (f *findings) announceHalt(r *report.Report, l *ledger, news []*Event) bool {
	scope := haltScope(r.ID)
	f.scopes[scope] = true

	causes := countCauses(r)
	// The name includes the state and the number of causes, so that a halt which changes in either counts as not yet announced.
	name := fmt.Sprintf("announced %s %d", r.State, causes)
	if len(news) == 0 || len(news) < causes {
		return l.hasTold(scope, name)
	}

	for _, e := range news {
		e.Summary = "the rollout cannot continue without you: " + result(r)
	}
	f.add(scope, name, nil)
	return true
}

// dropRepeats leaves out the events that would tell people nothing new. Their facts still count as told.
func (f *findings) dropRepeats() {
	for i, fact := range f.facts {
		if fact.event != nil && fact.event.Repeats {
			f.facts[i].event = nil
		}
	}
}

// addTargets adds the problems of a rollout's machines, each once per attempt: a machine that fails again after a retry is told
// again. It returns the events that the ledger does not know yet.
func (f *findings) addTargets(r *report.Report, l *ledger) (news []*Event) {
	// Note the machines about which this rollout tells. A rollout of restarts says nothing about their reboots.
	watchesReboots := r.Unit == "" && !r.State.IsOver()
	attempts := machine.Index[int]{}
	for _, m := range r.Targets {
		attempts.Set(m.Identity(), m.Attempt)
		isFinished := m.State == rollout.Done || m.State == report.Skipped
		if watchesReboots && !isFinished {
			f.inRollout.Set(m.Identity(), true)
			f.lastIn.Set(m.Identity(), f.now)
		}
	}

	for _, p := range r.Problems {
		attempt := attempts.Get(p.Identity())
		if attempt <= 0 { // the problem is that of a group, or of a machine outside the rollout
			continue
		}

		inAttempt := func(name string) string {
			return digest(p.ID, strings.ToLower(p.Hostname), name, fmt.Sprint(attempt))
		}
		name := inAttempt(nameOf(&p))
		e := f.event(machineKind(p.Kind), r.ID, "", p)
		f.add(rolloutScope(r.ID), name, e)
		if !l.hasTold(rolloutScope(r.ID), name) {
			news = append(news, e)
		}

		// The problem must not be told again, not even when the machine leaves the rollout.
		for _, implied := range impliedBy(&p) {
			f.add(rolloutScope(r.ID), inAttempt(implied), nil)
			f.add(machineScope(p.Kind, p.ID, p.Hostname), implied, nil)
		}
	}
	return news
}

// purpose returns a text such as "reboot of 50 machines, by ann@laptop: kernel 6.12".
func purpose(r *rollout.Rollout) string {
	text := r.Action() + " of "
	if r.Unit != "" {
		text = r.Action() + " on "
	}
	if r.Machines == 1 {
		text += "1 machine"
	} else {
		text += fmt.Sprintf("%d machines", r.Machines)
	}
	return report.Decided(text, &rollout.Decision{By: r.By, Reason: r.Reason})
}

const maxUntriedNames = 5

// result returns a text such as "47 of 50 done, 3 stuck (kernel 6.12)".
func result(r *report.Report) string {
	text := fmt.Sprintf("%s (%s)", r.Summary, cmp.Or(r.Reason, r.Action()))
	if untried := r.Untried(); len(untried) > 0 {
		text += "; no canary has run some of the packages on " + line.Few(untried, ", ", maxUntriedNames)
	}
	for _, leftover := range r.Leftovers() {
		text += "; " + leftover
	}

	switch {
	case r.Canceled != nil:
		return text + "; " + report.Decided("cancelled", r.Canceled)
	case r.State == report.Canceled:
		return text + "; " + r.Rollout.Ended(r.Now)
	}
	return text
}
