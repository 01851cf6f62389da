package participant

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"time"

	"github.com/coordd/coordd/locksmith/internal/agent/setup"
	"github.com/coordd/coordd/locksmith/internal/pipeline/admission"
	"github.com/coordd/coordd/locksmith/internal/pipeline/rules"
	"github.com/coordd/coordd/locksmith/internal/reason"
	"github.com/coordd/coordd/locksmith/restart"
	"github.com/coordd/coordd/locksmith/rollout"
	"github.com/coordd/coordd/locksmith/slots"
)

// This file has the tasks that restart a unit. The agent decides when a restart may begin, and records its progress. The
// restart itself, with its wait for a slot and its health checks, is a job: see job.go.

var errNotNow = errors.New("the restart must wait")

// stepRestart begins, stops and tracks restarts, one at a time.
func (p *Participant) stepRestart(ctx context.Context, now time.Time) {
	if p.job != nil {
		p.stepJob(ctx, now)
	}
	for _, t := range p.Tasks {
		switch {
		case t.isReboot():
		case p.job != nil && p.job.task == t: // stepJob has dealt with it
		case t.Began: // an earlier job may have left a slot
			p.beginJob(ctx, t, now)
			if t.jobError != "" && t.Progress.State == rollout.Waiting {
				p.restartWaits(t, rollout.Waiting, nil, now)
			}
		case !t.isCurrent, t.hasEnded():
		case t.Acted:
			p.fail(t, "the agent was interrupted before "+t.Rollout.Unit+" was healthy", now)
		default:
			p.awaitRestart(ctx, t, now)
		}
	}
	p.saveTasks()
}

// awaitRestart begins the job of a task when nothing on the machine forbids that.
func (p *Participant) awaitRestart(ctx context.Context, t *task, now time.Time) {
	state, why := p.whyNotRestart(ctx, t, now)
	if len(why) == 0 && p.job != nil {
		why = reason.List{reason.New(reason.Busy, "the "+p.job.task.Rollout.Action()+" comes first")}
	}
	if len(why) == 0 {
		p.beginJob(ctx, t, now)
	}
	p.restartWaits(t, state, why, now)
}

// restartWaits records why a restart does not begin, and until or since when.
func (p *Participant) restartWaits(t *task, state rollout.State, why reason.List, now time.Time) {
	if len(why) == 0 && t.jobError != "" {
		why = reason.List{reason.New(reason.StepFailed, t.jobError)}
	}
	since := cmp.Or(t.Progress.Blocked, now)
	p.progress(t, state, now, why...)

	// Operators see when a window opens, or since when the restart has been blocked by something that may last.
	opens, isClosed := admission.Opens(why)
	if !why.Has(reason.RolloutScheduled) {
		t.Progress.Opens = opens
	}
	if neverOpens := isClosed && opens.IsZero(); neverOpens || slices.ContainsFunc(why, isObstacle) {
		t.Progress.Blocked = since.UTC()
	}
}

// isObstacle reports whether a reason is more than the wait for a turn or a time.
func isObstacle(r reason.Reason) bool {
	return r.Code == reason.StepFailed || slices.Contains([]rules.Rule{rules.Inhibitors, rules.Blockers, rules.Quorum}, rules.Of(r.Code))
}

// whyNotRestart returns why a restart must wait: first what the rollout says (whyNot), then the machine's own rules, such as its
// window and its blockers. It leaves the check of the quorum to the job, because that depends on the unit.
func (p *Participant) whyNotRestart(ctx context.Context, t *task, now time.Time) (rollout.State, reason.List) {
	if state, why := p.whyNot(t, now); len(why) > 0 {
		return state, why
	}
	if s := p.reboot.State; s != rollout.Waiting && s != rollout.Failed { // the drain may have stopped the unit for a while
		return rollout.Waiting, reason.List{reason.New(reason.Busy, "the reboot of this machine is not over")}
	}
	ctx, cancel := context.WithTimeout(ctx, setup.CheckTimeout)
	defer cancel()
	controller, request := p.Admission(&p.terms), p.restartRequest(t)
	controller.Quorum = nil
	p.stagger(&controller, t, now)

	// A job that is far back in a long queue makes do with the polls. Its last check reads the store.
	if !p.isOnCall() {
		_ = controller.ReadTerms(ctx, request, now) // the job reports a store that does not answer
	}
	return rollout.Waiting, controller.Refusals(ctx, request, now)
}

// restartRequest describes the restart of a task, for the rules and for the request of a slot.
func (p *Participant) restartRequest(t *task) *admission.Request {
	r := &admission.Request{SlotRequest: p.Self, Way: rules.RolloutRestart, IsRepair: p.Journal.IsUnhealthy()}
	r.Unit, r.BootID, r.Home, r.Since, r.TakenBy = t.Rollout.Unit, p.BootID, p.Group.Name(), t.turnSince.UTC(), slots.TakenByRestart
	r.Stage, r.Priority = t.Target.Stage, 0
	if r.Stage == t.Rollout.FirstStage { // no stage of this rollout is earlier, so the machine waits for no canary
		r.Stage = 0
	}
	return r
}

// beginJob runs the restart of a task or, if an earlier agent began that, cleans up after it.
func (p *Participant) beginJob(ctx context.Context, t *task, now time.Time) {
	isBusy := p.job != nil || p.isLeaving
	if isBusy || isAtMostAhead(p.nextJob, now, setup.MaxBackoff) {
		return
	}

	run := restart.Run
	if t.Began {
		run = func(ctx context.Context, c restart.Config, _ restart.Systemd) error { return restart.Release(ctx, c) }
	}
	ctx, cancel := context.WithCancel(ctx)
	job := &restartJob{Units: p.Units, task: t, cancel: cancel, wakeUp: p.wakeUp, asks: make(chan question, 1), done: make(chan error, 1)}

	checks := p.Settings.Health
	c := restart.Config{
		Request: *p.restartRequest(t), Boots: slices.Clone(p.Journal.Boots), OnlyIfRunning: true,
		Wait: rollout.MaxLifetime, StableFor: checks.StableFor, Deadline: cmp.Or(checks.Deadline, rollout.MaxLifetime) + checks.StableFor,
		Admission: admission.Controller{Candidates: p.Candidates},
		Health:    p.Machine.Health, Report: func(string) {}, OnWait: job.onWait, Proceed: job.proceed,
		Rollout: t.Rollout.ID, FailingFor: checks.StableFor, GapEnd: p.Group.Continuity().GapEnd(),
	}

	// The task says on the disk that it has begun before the job can take a slot.
	p.job, job.isCleanUp, t.Began = job, t.Began, true
	p.saveTasks()
	p.running.Go(func() {
		defer p.wakeUp()
		err := job.Prepare(ctx, &c)
		if err == nil {
			err = run(ctx, c, job)
		}
		job.done <- err
	})
}

// stepJob answers the job. It cancels a queued job if a rule now forbids the restart.
func (p *Participant) stepJob(ctx context.Context, now time.Time) {
	job := p.job
	t := job.task
	select {
	case err := <-job.done:
		p.endRestart(err, now)
		return
	case q := <-job.asks:
		t.jobError = ""
		q.answer <- p.allowRestart(ctx, job, q, now)
	default:
	}
	switch {
	case job.isRestarted.Load():
		p.progress(t, rollout.Checking, now)
	case job.isCleanUp, t.Acted:
	default:
		state, why := p.whyNotRestart(ctx, t, now)
		if len(why) > 0 {
			job.cancel()
		} else if waits := job.waits.Load(); waits != nil {
			why, t.jobError = *waits, ""
		}
		p.restartWaits(t, state, why, now)
	}
}

// allowRestart is the last check before a restart. The blockers are slow, so they run first: the answers about the quorum, the
// rollout and the window are then still fresh when the restart begins.
func (p *Participant) allowRestart(ctx context.Context, job *restartJob, q question, now time.Time) error {
	t, clock := job.task, setup.ClockFrom(now)
	if _, why := p.whyNotRestart(ctx, t, now); len(why) > 0 || len(q.confirm(ctx)) > 0 {
		return errNotNow
	}
	if err := p.Read(ctx, clock()); err != nil {
		return err
	}
	windows := admission.Controller{Group: p.Group, Home: p.Group, Schedule: p.Schedule}
	if !p.isDue(t, clock()) || len(windows.Refusals(ctx, p.restartRequest(t), clock())) > 0 {
		return errNotNow
	}
	err := p.commitTo([]*task{t}, clock())
	job.isAllowed = err == nil
	return err
}

// endRestart records the result of the job.
func (p *Participant) endRestart(err error, now time.Time) {
	job, t := p.job, p.job.task
	job.cancel()
	p.job, t.Began = nil, false
	switch {
	case job.isAllowed && err == nil:
		p.progress(t, rollout.Done, now)
	case errors.Is(err, restart.ErrStandby):
		p.progress(t, rollout.Done, now, restart.StandsBy(t.Rollout.Unit))
	case errors.Is(err, restart.ErrStopped):
		p.progress(t, rollout.Done, now, reason.Reason{Code: reason.UnitStopped, Subject: t.Rollout.Unit})
	case job.isAllowed, errors.Is(err, restart.ErrNoUnit), t.Acted && errors.Is(err, restart.ErrKept):
		p.fail(t, err.Error(), now)
	case err == nil: // a clean-up has ended
	case errors.Is(err, errNotNow), errors.Is(err, context.Canceled):
		t.Began = true // if the store did not answer, the job may have left a slot, so a clean-up follows
	default:
		t.Began, t.jobError, p.nextJob = true, err.Error(), now.Add(setup.MaxBackoff)
	}
}

// StopRestart is for an agent that must leave its group. It cancels a job that has not begun to restart its unit, and reports
// whether no job is left.
func (p *Participant) StopRestart() bool {
	p.isLeaving = p.job != nil
	if p.job != nil && !p.job.isAllowed {
		p.job.cancel()
	}
	return p.job == nil
}

// AllowRestarts undoes StopRestart.
func (p *Participant) AllowRestarts() { p.isLeaving = false }

// IsRestarting reports whether a restart runs or waits for its slot.
func (p *Participant) IsRestarting() bool { return p.job != nil }
