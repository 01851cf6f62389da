package report

import (
	"cmp"
	"fmt"
	"slices"
	"time"

	"github.com/coordd/coordd/locksmith/internal/host/unitname"
	"github.com/coordd/coordd/locksmith/internal/machine"
	"github.com/coordd/coordd/locksmith/internal/reason"
	"github.com/coordd/coordd/locksmith/line"
	"github.com/coordd/coordd/locksmith/operator/plan"
	"github.com/coordd/coordd/locksmith/rollout"
	"github.com/coordd/coordd/locksmith/slots"
	"github.com/coordd/coordd/recipes/human"
	"github.com/coordd/coordd/recipes/input"
)

const (
	assumedUsual = time.Minute // stands in for an unknown duration: who gets a slot at all does not depend on it
	maxNames     = 5           // in a sentence
)

// judge completes the report of a rollout that is not over. It finds the machines that have a problem, and simulates the
// others by the rules of the slots. The rollout is stuck if none of them gets any further.
type judge struct {
	*Report
	view       *rollout.View // its targets are in the order of the report's
	fleet      *slots.Snapshot
	stuckAfter time.Duration

	plan      *plan.Plan
	planned   machine.Index[*plan.Machine]
	pending   machine.Index[*Machine]  // the machines that are neither done nor skipped
	relapsed  []string                 // those of them that hold the rollout back
	stage     int                      // the earliest of them
	openings  machine.Index[time.Time] // see firstOpenings
	monitored bool                     // some agent is alive, and confirms that silent machines are missing

	scenario plan.Scenario
	home     string   // of restarts
	goesOn   bool     // some machine needs nobody
	tooLate  []string // machines that cannot begin before the expiry
}

// SlotGroup returns the group whose slots the machines of a rollout take.
func SlotGroup(r *rollout.Rollout) string {
	if r.Unit != "" {
		return unitname.Group(r.Unit)
	}
	return r.Group
}

func newJudge(r *Report, v *rollout.View, fleet *slots.Snapshot) *judge {
	j := &judge{
		Report: r, view: v, fleet: fleet, stuckAfter: time.Duration(v.StuckAfterSeconds) * time.Second,
		plan: plan.Of(fleet, v.Group, r.Now), planned: machine.Index[*plan.Machine]{}, pending: machine.Index[*Machine]{},
	}
	j.scenario = plan.Scenario{Group: SlotGroup(&v.Rollout), Each: cmp.Or(r.Usual, assumedUsual), Asking: make([]plan.Arrival, 0, v.Pending)}
	j.openings = firstOpenings(fleet.Groups[v.Group], later(r.Now, r.Begins), v.Expires)
	if v.Unit != "" {
		j.home = v.Group
	}
	j.scenario.Stays = func(o *slots.Obstacle) bool { return o.Cause != slots.NotDone && j.diagnoseDown(o) != nil }
	for i, m := range j.plan.Machines {
		j.planned.Set(m.Identity(), &j.plan.Machines[i])
	}
	for _, g := range fleet.Groups {
		j.monitored = j.monitored || len(g.Agents) > 0
	}
	return j
}

func (j *judge) run() {
	for _, m := range j.view.Targets {
		if m.Progress.HoldsBack && m.Skipped == nil {
			j.relapsed = append(j.relapsed, m.Name())
			j.doubtEnd(m.Name())
		}
	}
	members := j.members()
	for i := range j.Targets {
		if m := &j.Targets[i]; m.State != rollout.Done && m.State != Skipped {
			if len(j.pending) == 0 {
				j.stage = m.Stage
			}
			j.pending.Set(m.Identity(), m)
			j.add(m, &j.view.Targets[i].Progress, members.Get(m.Identity()))
		}
	}
	j.doubtOtherHolders()
	j.doubtUnhealthy()
	awaited := j.awaitOthers()
	if never := j.foresee(); len(never) > 0 {
		j.blame(never, awaited)
	}
	if len(j.tooLate) > 0 {
		j.Problems = append(j.Problems, j.expiry())
	}
	switch {
	case j.State == Paused:
		j.ExpectedEnd = time.Time{}
	case j.goesOn:
	case slices.ContainsFunc(j.Problems, func(p Problem) bool { return p.Kind == KindFailed }):
		j.State = Failed
	default:
		j.State = Stuck
	}
}

// expiry returns the problem of the machines that are too late.
func (j *judge) expiry() Problem {
	p := groupProblem(reason.NoWindow, "the rollout expires before the turn of "+line.Few(j.tooLate, ", ", maxNames),
		Advice{"to see why", "locksmithctl --group " + input.ShellWord(j.Group) + " plan"}, Advice{"to see a machine's windows, there", "locksmithd config"})
	if j.ID != "" { // not a dry run
		p.Advice = append(p.Advice, Advice{"to start another with a later --expires", "locksmithctl rollout cancel " + input.ShellWord(j.ID)})
	}
	return p
}

// doubtEnd notes that nobody can tell when a machine goes on.
func (j *judge) doubtEnd(name string) {
	if !slices.Contains(j.Unforeseen, name) {
		j.Unforeseen = append(j.Unforeseen, name)
	}
}

// doubtOtherHolders notes the machines outside the rollout that are down for unusually long, although they are not stuck yet.
func (j *judge) doubtOtherHolders() {
	for _, r := range j.fleet.Down() {
		isOverdue := r.Slot == nil || j.Usual > 0 && j.Now.Sub(r.Since) > plan.Overdue*j.Usual
		if isOverdue && j.pending.Get(r.Identity()) == nil && j.competes(r) && j.diagnoseDown(r) == nil {
			j.doubtEnd(r.Name())
		}
	}
}

// members returns which members of the store the machines run. They reboot one at a time.
func (j *judge) members() machine.Index[string] {
	members := machine.Index[string]{}
	if g := j.fleet.Groups[j.Group]; g != nil && j.Unit == "" {
		for _, m := range g.Machines {
			if m.Member != "" {
				members.Set(m.Identity(), m.Member)
			}
		}
	}
	return members
}

// add diagnoses a pending machine, and gives it its part in the scenario.
func (j *judge) add(m *Machine, progress *rollout.Progress, member string) {
	seen := j.planned.Get(m.Identity())
	r := slots.Request{ID: m.ID, Hostname: m.Hostname, Zone: m.Zone, Stage: m.Stage, Member: member, Group: j.scenario.Group, Home: j.home}
	if seen != nil {
		m.Hold = seen.Hold
	}
	m.Held = m.Hold != nil
	if p := j.diagnose(m, progress, seen); p != nil {
		j.record(m, p)
		j.scenario.Awaited = append(j.scenario.Awaited, r)
		return
	}
	if len(j.relapsed) > 0 && !progress.HoldsBack && seen.Holder == nil && !m.IsActive() {
		m.because(reason.Canary, "the update has not proved itself on "+line.Few(j.relapsed, ", ", maxNames))
		return
	}
	isOutdated := seen.AwaitsRollout() || j.passesSchedule(seen)
	if !isOutdated && (m.Why == "" || (j.Unit == "" && seen.Standing != plan.Settled)) {
		m.waitsAs(seen)
	}
	if j.awaitsCancel(seen) {
		j.scenario.Awaited = append(j.scenario.Awaited, r)
		return
	}
	if j.IsLarge() && slices.ContainsFunc(m.Reasons, func(r reason.Reason) bool { return j.isOutdated(m, r) }) {
		m.because(reason.Other, "its agent notices within a minute that the rollout continues")
	} else if j.isUnforeseen(m, progress, seen) {
		j.doubtEnd(m.Name)
	}
	if hasSlot := seen.Holder != nil && seen.Holder.Group == r.Group && seen.Holder.TakenBy != slots.TakenByOperator; hasSlot || m.IsActive() {
		j.goesOn = true
		j.expect(later(j.Now, j.beginning(m, seen).Add(j.Usual)))
		return
	}
	r.Priority, r.Since = seen.Priority, j.Begins
	joins := later(j.Now, j.Begins)
	if opens := j.openings.Get(m.Identity()); opens.After(joins) {
		joins = opens
		if m.Why == "" {
			m.because(reason.Window, "closed, on the machine or for the group")
		}
	}
	if joins = later(joins, progress.Opens); j.Unit == "" && !j.passesSchedule(seen) {
		joins = later(joins, seen.Opens)
	}
	if !joins.Before(j.Expires) {
		j.tooLate = append(j.tooLate, m.Name)
		j.scenario.Awaited = append(j.scenario.Awaited, r)
		return
	}
	j.scenario.Asking = append(j.scenario.Asking, plan.Arrival{Request: r, At: joins})
}

// passesSchedule reports whether a machine's own request waits for another, scheduled rollout, while this rollout has yet
// to ask.
func (j *judge) passesSchedule(seen *plan.Machine) bool {
	isOfOther := func(r reason.Reason) bool { return r.Code == reason.RolloutScheduled && r.Subject != j.ID }
	return slices.ContainsFunc(seen.Reasons, isOfOther)
}

// isOutdated reports whether a machine's reason is a pause or an earlier stage of the rollout, and that is over.
func (j *judge) isOutdated(m *Machine, r reason.Reason) bool {
	return r.Subject != "" && r.Subject == j.ID && (r.Code == reason.RolloutPaused && j.Paused == nil || r.Code == reason.Canary && m.Stage == j.stage)
}

// awaitsCancel reports whether another rollout, which has expired while it was paused, keeps a machine from its reboot. It adds that
// problem once.
func (j *judge) awaitsCancel(m *plan.Machine) bool {
	i := slices.IndexFunc(m.Reasons, func(r reason.Reason) bool { return r.Code == reason.RolloutExpired })
	if i < 0 || j.Unit != "" || m.Holder != nil {
		return false
	}
	p := diagnoseExpiry(m.Reasons[i].Subject)
	if !slices.ContainsFunc(j.Problems, func(known Problem) bool { return slices.Equal(known.Reasons, p.Reasons) }) {
		j.Problems = append(j.Problems, p)
	}
	return true
}

// isUnforeseen reports whether nobody can tell when a machine goes on, although it is not stuck yet.
func (j *judge) isUnforeseen(m *Machine, progress *rollout.Progress, seen *plan.Machine) bool {
	if m.IsActive() || seen.Holder != nil {
		return j.Usual > 0 && j.Now.Sub(j.beginning(m, seen)) > plan.Overdue*j.Usual
	}
	isBlocked := seen.Standing == plan.Kept && !seen.IsJoining() && seen.Opens.IsZero() && !seen.AwaitsRollout() // it has this rollout
	return seen.IsAbsent() || !progress.Blocked.IsZero() || j.Unit == "" && (seen.AwaitsKernel() || isBlocked)
}

// beginning returns since when a machine acts.
func (j *judge) beginning(m *Machine, seen *plan.Machine) time.Time {
	switch {
	case seen.Holder != nil:
		return seen.Holder.Since
	case len(m.Steps) > 0:
		return m.Steps[0].At
	}
	return j.Now
}

// expect notes that a machine will be done at some time.
func (j *judge) expect(end time.Time) {
	if j.Usual > 0 {
		j.ExpectedEnd = later(j.ExpectedEnd, end.UTC())
	}
}

// diagnose returns the problem of a pending machine, or nil. seen is the machine in the plan; only with a problem it may be nil.
func (j *judge) diagnose(m *Machine, progress *rollout.Progress, seen *plan.Machine) *Problem {
	p := &Problem{Kind: KindStuck, ID: m.ID, Hostname: m.Hostname}
	var general *Problem
	if seen != nil && seen.Holder != nil { // of a failed drain, the progress tells: the status may be of an earlier attempt
		general = j.diagnoseDown(seen.Holder.Obstacle())
	} else if seen != nil {
		general = diagnoseUrgent(j.Group, seen, j.stuckAfter, j.Now)
	}
	switch {
	case m.State == rollout.Failed:
		p = failure(m)
		p.Advice = lookAdvice(j.Group, m.Name)
		if general != nil && seen.Holder != nil {
			p.Advice = general.Advice
		}
		if seen != nil && seen.Holder != nil && plan.IsUndone(seen.Holder) && !plan.HasFailedUpdate(seen.Holder) {
			p.Why, p.Reasons, p.Advice = p.Why+"; "+plan.StayedUp().String(), append(p.Reasons, plan.StayedUp()), slotAdvice(seen.Holder)
		}
	case seen == nil:
		p.Kind = KindMissing
		p.Because(reason.NoAgent, "it has left group "+j.Group+": it was forgotten, or has another name or group")
	case general != nil && seen.Holder != nil && j.Update && m.State == rollout.Waiting && seen.State == agentFailed:
		p.Advice = general.Advice
		p.Because(reason.Overdue, "its next update cannot begin", seen.Reasons...)
	case general != nil && seen.Holder != nil:
		return general
	case seen.Holder != nil && string(seen.Holder.Phase) == stepOf(m): // the slot times this step, and knows what helps
		return nil
	case m.IsActive():
		return j.diagnoseStep(m)
	case general != nil && general.Kind == KindMissing:
		return general
	case m.State == rollout.Refused:
		p.Kind, p.Why, p.Reasons = KindRefused, m.Why, m.Reasons
	case seen.Hold != nil && !seen.Hold.Until.Before(j.Expires):
		p.Because(reason.OnHold, withReasons("it is on hold until after the rollout expires", seen.Hold.Reason))
		p.Since = seen.Hold.Since
		p.Advice = []Advice{{"to end the hold", slots.Locksmithctl("--group "+input.ShellWord(j.Group)+" unhold", m.Name)}}
	case m.Preparation.Error != "" && !seen.IsAbsent():
		return j.diagnosePreparation(m)
	case general != nil && general.Kind == KindStuck && j.Unit == "" && seen.Standing != plan.Settled: // the reboot may mend an unhealthy one
		return general
	case seen.Holder == nil && j.openings.Get(m.Identity()).Equal(j.Expires):
		p.Because(reason.NoWindow, "no window will open for it: its expected_duration must fit into its own windows and those of the group")
	default:
		return j.diagnoseWait(m, progress, seen)
	}
	return p
}

// diagnoseStep finds a step that takes too long, also of a machine whose slot has been released.
func (j *judge) diagnoseStep(m *Machine) *Problem {
	if len(m.Steps) == 0 {
		return nil
	}
	limit := m.Steps[len(m.Steps)-1].At.Add(j.stuckAfter)
	if !j.Now.After(limit) {
		return nil
	}
	p := &Problem{Kind: KindStuck, ID: m.ID, Hostname: m.Hostname, Since: limit, Step: stepOf(m)}
	p.overdue(string(m.State), j.stuckAfter, m)
	return p
}

// overdue says that a machine has been in a state for too long. Its Why may tell more than its Reasons.
func (p *Problem) overdue(state string, limit time.Duration, m *Machine) {
	p.Because(reason.Overdue, fmt.Sprintf("it has been %s for more than %s", state, human.Duration(limit)))
	p.Why, p.Reasons = withReasons(p.Why, m.Why), append(p.Reasons, m.Reasons...)
}

// stepOf returns the phase that the slot of an active machine has, or would have.
func stepOf(m *Machine) string {
	return string(map[rollout.State]slots.Phase{
		rollout.Draining: slots.Draining, rollout.Updating: slots.Updating, rollout.Down: slots.Rebooting, rollout.Checking: slots.Verifying,
	}[m.State])
}

// diagnoseWait finds a machine that will not ask for a slot.
func (j *judge) diagnoseWait(m *Machine, progress *rollout.Progress, seen *plan.Machine) *Problem {
	noticed := j.Started
	if j.IsLarge() {
		noticed = noticed.Add(rollout.NoticeTime)
	}
	p := &Problem{Kind: KindStuck, ID: m.ID, Hostname: m.Hostname, Since: later(noticed, seen.Since).Add(j.stuckAfter)}
	if !progress.Blocked.IsZero() { // a restart; the agent's status tells only of reboots
		p.Since = progress.Blocked.Add(j.stuckAfter)
	}
	switch {
	case !j.Now.After(p.Since), seen.Holder != nil:
		return nil
	case !progress.Blocked.IsZero():
		p.overdue("blocked", j.stuckAfter, m)
	case seen.Standing == plan.Silent && !j.monitored:
		p.Kind = KindMissing
		p.Because(reason.NoAgent, "its agent does not respond, nor does any other")
	case seen.State == agentFailed && (isRecovering(seen) || !j.Now.After(progress.Waiting.Add(j.stuckAfter))): // the latter after a retry
		return nil
	case seen.State == agentFailed && j.Unit == "":
		p.Because(reason.Unhealthy, "it is not healthy since an earlier reboot", seen.Reasons...)
	case seen.Standing == plan.Settled && progress.Waiting.IsZero() && m.Attempt == 1:
		p.Because(reason.Overdue, "its agent does not report on the rollout: see its log", seen.Reasons...)
	default:
		return nil
	}
	return p
}

// record adds the problem of a machine of the rollout.
func (j *judge) record(m *Machine, p *Problem) {
	if m.State == rollout.Failed {
		p.Advice = append(p.Advice, Advice{"to try again", j.command("retry", m)})
	} else {
		m.Stuck = true
		m.Steps = append(m.Steps, Step{stuckStep, later(p.Since, j.Started)})
	}
	if p.Kind == KindMissing { // to forget it does not always help the rollout
		p.Advice = nil
	}
	skip := Advice{"to continue without it", j.command("skip", m)}
	if m.State == rollout.Failed && p.Reasons.Has(reason.Standby) { // a skip would leave the bad version on the standbys
		skip = Advice{"to cancel the rollout", slots.Locksmithctl("rollout cancel", j.ID)}
	}
	seen := j.planned.Get(m.Identity())
	if j.isAwaitedAfterSkip(m, p) {
		p.Advice = append(p.Advice, Advice{"to continue, first", seen.ForgetCommand(j.Group)})
		skip.When = "and then also"
	}
	if seen != nil && seen.Holder != nil {
		skip.When = "to skip; slot stays"
	}
	p.Advice = append(p.Advice, skip)
	if seen != nil && seen.IsBroken() && seen.Down {
		p.Advice = append(p.Advice, Advice{"then, to not count it", seen.ForgetCommand(j.Group)})
	}
	m.Why, m.Reasons = p.Why, p.Reasons
	j.Problems = append(j.Problems, *p)
}

// isAwaitedAfterSkip reports whether the rules of the slots make others wait for a machine that does not respond, until it is forgotten.
func (j *judge) isAwaitedAfterSkip(m *Machine, p *Problem) bool {
	seen := j.planned.Get(m.Identity())
	if seen == nil || seen.State != "" && m.State != rollout.Down || p.Kind != KindMissing && j.Unit != "" {
		return false
	}
	isCanary := j.Unit == "" && m.Stage < j.Targets[len(j.Targets)-1].Stage
	return j.plan.Policy.CountsMissing() || isCanary && (seen.Holder != nil || seen.Wanted != "" || seen.Failed || seen.Unhealthy)
}

// command returns a command about a machine of the rollout.
func (j *judge) command(verb string, m *Machine) string {
	if j.ID == "" { // a dry run
		return slots.Locksmithctl("--group "+input.ShellWord(j.Group)+" rollout "+verb, m.Name)
	}
	return slots.Locksmithctl("rollout "+verb+" --id "+j.ID, m.Name)
}

// diagnoseDown returns the problem of a machine that the limits count, or nil if it will come back.
func (j *judge) diagnoseDown(o *slots.Obstacle) *Problem {
	switch r := o; {
	case r.Cause == slots.Missing:
		missing := &plan.Machine{ID: r.ID, Hostname: r.Hostname, Standing: plan.Missing, Since: r.Since, Forget: r.ForgetCommand()}
		return diagnoseUrgent(r.Group, missing, j.stuckAfter, j.Now)
	case r.Cause == slots.Silent:
		return nil
	case r.Slot == nil:
		return j.diagnoseUnhealthy(j.planned.Get(r.Identity()))
	}
	r := o.Slot
	seen := j.planned.Get(r.Identity())
	hasAgent := seen == nil || seen.State != ""
	if hasAgent && ServesRetry(&j.view.Rollout, r) && j.isRetrying(j.pending.Get(r.Identity())) {
		return nil
	}
	return diagnoseSlot(r, hasAgent, j.stuckAfter, j.Now)
}

// isRetrying reports whether an operator has just let a machine act again. A new update does that too. m may be nil.
func (j *judge) isRetrying(m *Machine) bool {
	return m != nil && (m.Attempt > 1 || j.Update) && m.State == rollout.Waiting && (m.noticed.IsZero() || j.Now.Sub(m.noticed) <= j.stuckAfter)
}

// awaited is a machine outside the rollout for which later stages wait.
type awaited struct {
	stage   int
	problem *Problem
}

// awaitOthers adds to the scenario the other machines of the group that have a problem, and for which later stages wait.
func (j *judge) awaitOthers() (all []awaited) {
	for i := range j.plan.Machines {
		m := &j.plan.Machines[i]
		isLater := func(r plan.Arrival) bool { return r.Stage > m.Stage }
		if j.pending.Get(m.Identity()) != nil || !j.isAwaited(m) || !slices.ContainsFunc(j.scenario.Asking, isLater) {
			continue
		}
		p := j.diagnoseAwaited(m)
		if p != nil {
			all = append(all, awaited{m.Stage, p})
		}
		isHeldUp := m.Failed || m.Unhealthy || m.IsAbsent() || m.Standing == plan.Kept && m.Opens.IsZero()
		if p != nil || j.awaitsCancel(m) {
			r := slots.Request{ID: m.ID, Hostname: m.Hostname, Group: j.scenario.Group, Home: j.home, Stage: m.Stage}
			j.scenario.Awaited = append(j.scenario.Awaited, r)
		} else if isHeldUp {
			j.doubtEnd(m.Name())
		}
	}
	return all
}

// isAwaited reports whether later stages wait for a machine without a slot: it is not healthy, has not soaked or, for reboots, wants one.
func (j *judge) isAwaited(m *plan.Machine) bool {
	soak := time.Duration(j.plan.Policy.SoakSeconds) * time.Second
	diedSoaking := m.IsAbsent() && soak > 0 && later(m.Rebooted, m.Updated).Add(soak).After(j.Begins)
	rebootsFirst := j.Unit == "" && m.Wanted != "" && !m.AwaitsRollout() && !m.Reasons.Has(reason.RolloutScheduled)
	return m.Holder == nil && !m.Forgotten && (m.Unhealthy || m.Failed || diedSoaking || rebootsFirst)
}

func (j *judge) diagnoseAwaited(m *plan.Machine) *Problem {
	limit := m.Since.Add(j.stuckAfter)
	switch {
	case m.IsAbsent():
	case m.Unhealthy:
		return diagnoseHealth(j.Group, m, j.stuckAfter, j.Now)
	case m.Failed && !isRecovering(m) && j.Now.After(limit):
		p := &Problem{Kind: KindStuck, ID: m.ID, Hostname: m.Hostname, Since: limit, Advice: []Advice{explainAdvice(j.Group, m.Name())}}
		p.Because(reason.Unhealthy, "later stages wait until it passes its health checks, or has their stage", m.Reasons...)
		return p
	}
	return diagnoseUrgent(j.Group, m, j.stuckAfter, j.Now)
}

// foresee runs the scenario, and returns the machines that get no slot.
func (j *judge) foresee() (never []plan.Machine) {
	turns, refused := j.scenario.Run(j.fleet, j.Now)
	for _, turn := range refused {
		never = append(never, plan.Waiting(turn))
	}
	if len(turns) > 0 && !turns[0].At.Before(j.Expires) {
		for _, t := range turns {
			j.tooLate = append(j.tooLate, j.pending.Get(t.Identity()).Name)
		}
		return never
	}
	for _, t := range turns {
		j.goesOn = true
		j.expect(t.At.Add(j.Usual))
		if j.Usual > 0 && j.State != Paused {
			j.pending.Get(t.Identity()).Expected = t.At
		}
	}
	for _, n := range never {
		j.pending.Get(n.Identity()).waitsAs(&n)
	}
	return never
}

// blame adds the causes outside the rollout for which some of its machines get no slot.
func (j *judge) blame(never []plan.Machine, others []awaited) {
	j.Problems = append(j.Problems, j.groupProblems()...)
	for _, r := range j.fleet.Down() {
		isBlamed := j.hasProblem(r.Identity()) || (r.Slot != nil && j.pending.Get(r.Identity()) != nil)
		if p := j.diagnoseDown(r); p != nil && !isBlamed && j.competes(r) {
			j.Problems = append(j.Problems, *p)
		}
	}
	last := slices.MaxFunc(never, func(a, b plan.Machine) int { return cmp.Compare(a.Stage, b.Stage) }).Stage
	for _, a := range others {
		if a.stage < last && !j.hasProblem(a.problem.Identity()) {
			j.Problems = append(j.Problems, *a.problem)
		}
	}
	if len(j.Problems) == 0 && len(j.tooLate) == 0 {
		p := Problem{Kind: KindStuck, Advice: []Advice{{"to see the limits", "locksmithctl --group " + input.ShellWord(j.Group) + " policy"}}}
		p.Because(reason.Other, never[0].Name()+" gets no slot", never[0].Reasons...)
		j.Problems = append(j.Problems, p)
	}
}

func (j *judge) hasProblem(m machine.Identity) bool {
	return slices.ContainsFunc(j.Problems, func(p Problem) bool { return p.Identity().Is(m) })
}

// competes reports whether a machine that is down counts against a limit of the rollout's machines.
func (j *judge) competes(r *slots.Obstacle) bool {
	return r.Group == j.Group || r.Group == j.scenario.Group || r.IsOfGroup(j.Group) || r.Member != "" || j.fleet.Policy != slots.Policy{}
}

// groupProblems returns the pauses and the damage that stop all grants.
func (j *judge) groupProblems() (all []Problem) {
	if d := j.fleet.Stops(j.scenario.Group); d != nil {
		p := groupProblem(reason.Damaged, "no machine gets a slot while this key is unreadable: "+d.Key,
			Advice{"for details", "locksmithctl --group " + input.ShellWord(j.Group) + " plan"})
		p.Reasons[0].Subject = d.Key
		all = append(all, p)
	}
	if pause := j.fleet.Standing.Pause; pause != nil {
		all = append(all, DiagnosePause("", pause))
	}
	for _, name := range slices.Compact([]string{j.Group, j.scenario.Group}) {
		if g := j.fleet.Groups[name]; g != nil && g.Standing.Pause != nil {
			all = append(all, DiagnosePause(name, g.Standing.Pause))
		}
	}
	return all
}

// ServesRetry reports whether a retry goes on with a slot that an earlier attempt has kept. That holds for a restart, an update
// and a drain.
func ServesRetry(r *rollout.Rollout, kept *slots.Record) bool {
	return kept.Group == SlotGroup(r) && (r.Unit != "" || r.Update && kept.Updated || plan.IsUndone(kept))
}
