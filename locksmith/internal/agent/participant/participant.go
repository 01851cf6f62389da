package participant

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/coordd/coordd/locksmith/internal/agent/journal"
	"github.com/coordd/coordd/locksmith/internal/agent/setup"
	"github.com/coordd/coordd/locksmith/internal/pipeline/admission"
	"github.com/coordd/coordd/locksmith/internal/reason"
	"github.com/coordd/coordd/locksmith/internal/store/continuity"
	"github.com/coordd/coordd/locksmith/line"
	"github.com/coordd/coordd/locksmith/rollout"
	"github.com/coordd/coordd/locksmith/slots"
)

// This file has what all kinds of tasks share: whether a rollout lets the machine act, and the report of its progress.

// Participant is what an agent knows about rollouts. What it does for them is in reboot.go, prepare.go, update.go and restart.go.
type Participant struct {
	*setup.Setup
	Journal *journal.Journal
	Units   Units

	Wake chan struct{} // gets a value when the next step has something to do; its capacity is 1

	taskList
	inbox    *rollout.Inbox   // nil: the agent has not followed in this group
	polled   continuity.Stamp // identifies the state of the group's rollouts at the last poll
	news     News             // for the next Refresh to return
	nextRead time.Time
	hasRead  bool      // the last read has succeeded
	hasUsers bool      // the store has user accounts; without them, anybody can start a rollout
	usersAt  time.Time // when hasUsers was read
	denied   string    // why the store does not let the agent read its inbox; "": it does

	reboot     Reboot  // how far the agent's reboot was at the last step
	isVerified bool    // the health checks have passed in this boot
	requested  []*task // the tasks for which [Participant.Requests] has last asked for a reboot or an update

	job       *restartJob     // nil: no restart runs or waits for its slot
	terms     admission.Terms // what the rules check a restart against
	isLeaving bool            // the agent wants to leave its group, so no further restart begins
	nextJob   time.Time       // no restart begins earlier
	rechecks  rechecks        // the failed restarts that still keep a slot: see recheck.go

	updateWarnings   reason.List // the machine's warnings about updates, which Consent publishes
	updateWarningsAt time.Time   // when the machine was last asked for them

	isStale   atomic.Bool // a rollout has changed since the last read
	deferral  deferral    // which changes may wait for the next poll: see watch.go
	stopWatch func()      // nil: there is no watch
	running   sync.WaitGroup
}

// Load reads the tasks of earlier agents.
func (p *Participant) Load() { p.load(p.StateDir) }

// Intervals and limits.
const (
	InboxPoll = rollout.NoticeTime // the time between two reads, unless a rollout changes or [Participant.NotePoll] makes one needless
	maxWhy    = 1000               // the longest explanation in a report, in bytes
)

func (p *Participant) wakeUp() {
	select {
	case p.Wake <- struct{}{}:
	default:
	}
}

// Consent returns what rollouts may ask of the machine, for its status in the store. An Obstacle refuses all rollouts.
func (p *Participant) Consent(now time.Time) *slots.Consent {
	allowed := &p.Settings.Rollouts
	c := &slots.Consent{Reboot: allowed.Reboot, Restart: allowed.Restart, Update: allowed.Update, WithoutUsers: allowed.WithoutUsers, KnowsUpdates: true}
	if allowed.Update != "" {
		c.UpdateWarnings = p.updateWarnings
	}
	if !allowed.Any() {
		return c
	}

	c.Schedule = new(p.Settings.Window)
	_, c.UTCOffsetSeconds = now.Local().Zone()
	switch {
	case !p.StateDir.IsDurable():
		c.Obstacle = "its agent could act twice: give it a STATE_DIRECTORY that survives a reboot"
	case p.damage != nil:
		c.Obstacle = fmt.Sprintf("its agent cannot tell what it has done (%v): delete %s", p.damage, p.StateDir.Path(tasksFile))
	default:
		c.Obstacle = p.denied
	}
	return c
}

// HasOpenTasks reports whether a rollout still expects something of the machine.
func (p *Participant) HasOpenTasks() bool {
	return slices.ContainsFunc(p.Tasks, func(t *task) bool { return !t.isOver() })
}

// Follows reports whether the agent reads its inbox. An agent whose settings allow no rollouts, and which has no open task, does
// not read it, and so needs no permission for that in the store.
func (p *Participant) Follows() bool {
	canRead := p.Rollouts != nil && p.Group != nil && p.BootID != "" // the boot ID is known once the agent has started
	mayBeAsked := p.Settings.Rollouts.Any() || p.HasOpenTasks()
	return canRead && mayBeAsked
}

// News is what the rest of the agent must know about a read of the rollouts.
type News struct {
	HasChanged      bool // a rollout of the group may have changed
	IsRetried       bool // an operator has retried the machine's reboot, or started another one
	IsUpdateRetried bool // an operator has retried its failed update, perhaps after the end of that rollout
}

// Refresh reads the rollouts if that is due. Without an answer of the store, the agent goes on with what it knows: it
// reads again before it acts.
func (p *Participant) Refresh(ctx context.Context, now time.Time) (news News) {
	// Forget a retry that a read by the brakes has found since the last step. It must not shorten the back-off after a later
	// failure.
	p.news.IsRetried = false

	// Ask the machine for its warnings once a minute, so that each ends soon after its cause.
	if unit := p.Settings.Rollouts.Update; unit != "" && now.Sub(p.updateWarningsAt).Abs() >= time.Minute {
		p.updateWarnings = p.Machine.UpdateWarnings(ctx, unit)
		p.updateWarningsAt = now
	}

	p.checkStages(ctx, now)
	isStale := p.isStale.Load()
	if isStale {
		p.doubtEndOfTrial(now)
	}
	if isStale || !isAtMostAhead(p.nextRead, now, InboxPoll) {
		p.WarnUnlessEnded(ctx, "cannot read the rollouts", p.Read(ctx, now))
	}

	news, p.news = p.news, News{}
	news.HasChanged = isStale
	return news
}

// isAtMostAhead reports whether t is in the future, by no more than limit. A later t was computed before the clock was set back,
// and must not be waited for.
func isAtMostAhead(t, now time.Time, limit time.Duration) bool {
	return t.After(now) && t.Sub(now) <= limit
}

// Step brings the progress of the tasks up to date, and runs restarts. Call it after Refresh.
func (p *Participant) Step(ctx context.Context, r Reboot, now time.Time) {
	p.Track(ctx, r, now)
	for _, t := range p.trials(now) {
		p.followTrial(ctx, t, now)
	}
	p.stepRestart(ctx, now)
}

// whyNot returns the state in which a task waits and why, or no reason if its rollout lets the machine act.
func (p *Participant) whyNot(t *task, now time.Time) (rollout.State, reason.List) {
	r := &t.Rollout
	because := func(code reason.Code, detail string) reason.List {
		return reason.List{{Code: code, Subject: r.ID, Detail: detail}}
	}

	if ended := cmp.Or(t.Ended, r.Ended(now)); ended != "" {
		if r.Ended(now) == "" { // the store has forgotten the end, as after a restore, so tell the operators
			return rollout.Failed, because(reason.RolloutEnded, "its agent has seen the rollout end, so start a new one: "+ended)
		}
		return rollout.Waiting, because(reason.RolloutEnded, "the rollout is over: "+ended)
	}

	refusal, staggered := r.Refusal(p.Consent(now), p.hasUsers), p.whyStaggered(t, now)
	isRepair := r.Update && p.Journal.Update.NeedsRepair
	switch {
	case !t.isCurrent:
		return rollout.Waiting, because(reason.RolloutEnded, "the store does not have the rollout")
	case refusal != "":
		return rollout.Refused, because(reason.RolloutRefused, refusal)
	case t.Target.Skipped != nil:
		return rollout.Waiting, because(reason.RolloutEnded, "the machine was skipped")
	case t.IsLeftBehind(&t.Progress, now):
		return rollout.Waiting, because(reason.RolloutEnded, "the machine was forgotten, and the rollout is done without it")
	case r.Paused != nil:
		return rollout.Waiting, because(reason.RolloutPaused, "")
	case len(staggered) > 0 && !t.awaitsStage():
		return rollout.Waiting, staggered
	case now.Before(r.NotBefore):
		return rollout.Waiting, reason.List{{Code: reason.RolloutScheduled, Subject: r.ID, Until: r.NotBefore.UTC()}}
	// It is the machine's turn. A repair waits for no stage, because the canaries may need the slot that this machine keeps.
	case !t.turnSince.IsZero(), isRepair:
		return rollout.Waiting, nil
	case t.Stage < 0:
		return rollout.Waiting, because(reason.Canary, "another machine has relapsed after its update, or has failed in its handover")
	}
	return rollout.Waiting, because(reason.Canary, fmt.Sprintf("stage %d comes first", t.Stage))
}

// isDue reports whether the machine may act for a task, and has not done so.
func (p *Participant) isDue(t *task, now time.Time) bool {
	if t.Acted || t.needsNoStep() || t.hasEnded() {
		return false
	}
	_, why := p.whyNot(t, now)
	return len(why) == 0
}

// progress records how far the machine is in a task.
func (p *Participant) progress(t *task, state rollout.State, now time.Time, why ...reason.Reason) {
	text := line.Of(reason.List(why).String(), maxWhy)
	if state != t.Progress.State {
		p.Log.Info("rollout "+string(state), "rollout", t.Rollout.ID, "action", t.Rollout.Action(), "why", text)
	}
	t.Progress.Enter(state, text, now)
	t.Progress.BootID, t.Progress.Kernel, t.Progress.Reason = p.BootID, p.Running.Kernel, reason.Reason{}
	if len(why) > 0 {
		t.Progress.Reason = why[0]
		t.Progress.Reason.Detail = line.Of(why[0].Detail, maxWhy)
	}
}

// fail ends the attempt of a task whose reboot or restart has not worked.
func (p *Participant) fail(t *task, why string, now time.Time) {
	p.progress(t, rollout.Failed, now, reason.New(reason.ActionFailed, why))
}

// commitTo makes it durable that the machine acts for tasks. After an error it must not act.
func (p *Participant) commitTo(tasks []*task, now time.Time) error {
	for _, t := range tasks {
		t.Acted = true
		p.progress(t, rollout.Down, now)
	}
	return p.saveOrFail(tasks, now)
}

// saveOrFail saves the tasks. If it cannot, those that were about to act have failed.
func (p *Participant) saveOrFail(tasks []*task, now time.Time) error {
	err := p.save(p.StateDir)
	if err == nil || len(tasks) == 0 {
		return nil
	}
	err = fmt.Errorf("cannot record the rollout on the disk: %w", err)
	for _, t := range tasks {
		p.fail(t, err.Error(), now)
	}
	return err
}

func (p *Participant) saveTasks() { p.Warn("cannot save the rollouts", p.save(p.StateDir)) }

// Report writes the progress of each task to the store, unless the store has it already.
func (p *Participant) Report(ctx context.Context, now time.Time) error {
	if err := p.rejoin(ctx, now); err != nil {
		return err
	}

	for _, t := range p.Tasks {
		if !t.isCurrent || t.isReported() {
			continue
		}

		// The report of an update says which of its versions no earlier stage has run.
		if err := p.comparePlan(ctx, t); err != nil {
			return err
		}
		if err := p.sharePackages(ctx, t); err != nil {
			return err
		}

		err := p.InStore(ctx, func(ctx context.Context) error {
			ok, err := p.openInbox().Report(ctx, &t.Assignment, t.Progress)
			if !ok { // an operator has retried or skipped the machine
				p.Expire()
			}
			return err
		})
		if err != nil {
			return err
		}
	}
	return nil
}

// rejoin makes the machine take part again in the rollouts from which it was withdrawn while it was absent.
func (p *Participant) rejoin(ctx context.Context, now time.Time) error {
	for _, t := range p.Tasks {
		if !t.isCurrent || !t.MustRejoin(&t.Progress, now) {
			continue
		}
		ok, err := setup.Read(ctx, p.Setup, func(ctx context.Context) (bool, error) {
			return p.openInbox().Rejoin(ctx, &t.Assignment, &t.Progress)
		})
		if err != nil {
			return err
		}
		if !ok {
			p.Expire()
		}
	}
	return nil
}

// End stops the watch and a running job, when the agent stops. If the job has begun to restart its unit, the machine keeps the
// slot.
func (p *Participant) End(timeout time.Duration) {
	p.unwatch()
	if p.job != nil {
		p.job.cancel()
	}
	p.running.Wait()
	if p.job != nil {
		p.endRestart(<-p.job.done, time.Now())
		p.saveTasks()
		ctx, cancel := context.WithTimeout(context.Background(), timeout)
		defer cancel()
		p.Warn("cannot report the progress of a rollout", p.Report(ctx, time.Now()))
	}
}
