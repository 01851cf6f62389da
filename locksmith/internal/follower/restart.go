package follower

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"time"

	"github.com/coordd/coordd/locksmith/internal/admission"
	"github.com/coordd/coordd/locksmith/internal/restart"
	"github.com/coordd/coordd/locksmith/internal/rollout"
	"github.com/coordd/coordd/locksmith/internal/rules"
	"github.com/coordd/coordd/locksmith/internal/setup"
	"github.com/coordd/coordd/locksmith/reason"
	"github.com/coordd/coordd/locksmith/slots"
)

var errNotNow = errors.New("the restart must wait")

// stepRestart begins, stops and tracks restarts, one at a time.
func (f *Follower) stepRestart(ctx context.Context, now time.Time) {
	if f.job != nil {
		f.stepJob(ctx, now)
	}
	for _, t := range f.Tasks {
		switch {
		case t.isReboot(), f.job != nil && f.job.task == t:
		case t.Began:
			f.beginJob(ctx, t, now)
			if t.jobError != "" && t.Progress.State == rollout.Waiting {
				f.restartWaits(t, rollout.Waiting, nil, now)
			}
		case !t.isCurrent, t.Progress.State == rollout.Done, t.Progress.State == rollout.Failed:
		case t.Acted:
			f.fail(t, "the agent was interrupted before "+t.Rollout.Unit+" was healthy", now)
		default:
			f.awaitRestart(ctx, t, now)
		}
	}
	f.saveTasks()
}

// awaitRestart begins the job of a task when nothing on the machine forbids that.
func (f *Follower) awaitRestart(ctx context.Context, t *task, now time.Time) {
	state, why := f.whyNotRestart(ctx, t, now)
	if len(why) == 0 && f.job != nil {
		why = reason.List{reason.New(reason.Busy, "the "+f.job.task.Rollout.Action()+" comes first")}
	}
	if len(why) == 0 {
		f.beginJob(ctx, t, now)
	}
	f.restartWaits(t, state, why, now)
}

// restartWaits records why a restart does not begin, and until or since when.
func (f *Follower) restartWaits(t *task, state rollout.State, why reason.List, now time.Time) {
	if len(why) == 0 && t.jobError != "" {
		why = reason.List{reason.New(reason.StepFailed, t.jobError)}
	}
	since := cmp.Or(t.Progress.Blocked, now)
	f.progress(t, state, now, why...)
	opens, isClosed := admission.Opens(why)
	if !why.Has(reason.RolloutScheduled) {
		t.Progress.Opens = opens
	}
	if isClosed && opens.IsZero() || slices.ContainsFunc(why, isObstacle) {
		t.Progress.Blocked = since.UTC()
	}
}

// isObstacle reports whether a reason is more than the wait for a turn or a time.
func isObstacle(r reason.Reason) bool {
	return r.Code == reason.StepFailed || slices.Contains([]rules.Rule{rules.Inhibitors, rules.Blockers, rules.Quorum}, rules.Of(r.Code))
}

// whyNotRestart is whyNot with the rules of the machine. The job checks the quorum, which depends on the unit.
func (f *Follower) whyNotRestart(ctx context.Context, t *task, now time.Time) (rollout.State, reason.List) {
	if state, why := f.whyNot(t, now); len(why) > 0 {
		return state, why
	}
	if s := f.reboot.State; s != rollout.Waiting && s != rollout.Failed { // the unit may be stopped only for now
		return rollout.Waiting, reason.List{reason.New(reason.Busy, "the reboot of this machine is not over")}
	}
	ctx, cancel := context.WithTimeout(ctx, setup.CheckTimeout)
	defer cancel()
	f.terms.MaxAge = 0
	if f.job != nil && f.job.isOnCall() { // its last check reads the store
		f.terms.MaxAge = admission.UntilExpired
	}
	controller := f.Admission(&f.terms)
	controller.Quorum = nil
	f.stagger(&controller, t, now)
	return rollout.Waiting, controller.Refusals(ctx, f.restartRequest(t), now)
}

func (f *Follower) restartRequest(t *task) *admission.Request {
	r := &admission.Request{Record: f.Self, Way: rules.RolloutRestart, IsRepair: f.Journal.IsUnhealthy()}
	r.Unit, r.BootID, r.Home, r.Since, r.TakenBy = t.Rollout.Unit, f.BootID, f.Group.Name(), t.turnSince.UTC(), slots.TakenByRestart
	r.Stage, r.Priority = t.Target.Stage, 0
	if r.Stage == t.Rollout.FirstStage { // it has no canaries in this rollout
		r.Stage = 0
	}
	return r
}

// beginJob runs the restart of a task or, if an earlier agent began that, cleans up after it.
func (f *Follower) beginJob(ctx context.Context, t *task, now time.Time) {
	run := restart.Run
	if wait := f.nextJob.Sub(now); f.job != nil || f.isLeaving || wait > 0 && wait <= setup.MaxBackoff {
		return
	}
	if t.Began {
		run = func(ctx context.Context, c restart.Config, _ restart.Systemd) error { return restart.Release(ctx, c) }
	}
	ctx, cancel := context.WithCancel(ctx)
	job := &restartJob{Units: f.Units, task: t, cancel: cancel, wakeUp: f.wakeUp, asks: make(chan question, 1), done: make(chan error, 1)}
	c := f.restartConfig(job)
	f.job, job.isCleanUp, t.Began = job, t.Began, true
	f.saveTasks()
	f.running.Go(func() {
		defer f.wakeUp()
		err := job.Prepare(ctx, &c)
		if err == nil {
			err = run(ctx, c, job)
		}
		job.done <- err
	})
}

func (f *Follower) restartConfig(job *restartJob) restart.Config {
	checks := f.Settings.Health
	return restart.Config{
		Request: *f.restartRequest(job.task), Boots: slices.Clone(f.Journal.Boots), OnlyIfRunning: true,
		Wait: rollout.MaxLifetime, StableFor: checks.StableFor, Deadline: cmp.Or(checks.Deadline, rollout.MaxLifetime) + checks.StableFor,
		Admission: admission.Controller{Candidates: f.Candidates},
		Health:    f.Machine.Health, Report: func(string) {}, OnWait: job.onWait, Proceed: job.proceed,
		Rollout: job.task.Rollout.ID, FailingFor: checks.StableFor, GapEnd: f.Group.Continuity().GapEnd(),
	}
}

// stepJob answers the job. It cancels a queued job if a rule now forbids the restart.
func (f *Follower) stepJob(ctx context.Context, now time.Time) {
	job := f.job
	t := job.task
	select {
	case err := <-job.done:
		f.endRestart(err, now)
		return
	case q := <-job.asks:
		t.jobError = ""
		q.answer <- f.allowRestart(ctx, job, q, now)
	default:
	}
	switch {
	case job.isRestarted.Load():
		f.progress(t, rollout.Checking, now)
	case job.isCleanUp, t.Acted:
	default:
		state, why := f.whyNotRestart(ctx, t, now)
		if len(why) > 0 {
			job.cancel()
		} else if waits := job.waits.Load(); waits != nil {
			why, t.jobError = *waits, ""
		}
		f.restartWaits(t, state, why, now)
	}
}

// allowRestart is the last check before a restart. The blockers are slow, so the quorum, the store and the window come after them.
func (f *Follower) allowRestart(ctx context.Context, job *restartJob, q question, now time.Time) error {
	t, clock := job.task, setup.ClockFrom(now)
	if _, why := f.whyNotRestart(ctx, t, now); len(why) > 0 || len(q.confirm(ctx)) > 0 {
		return errNotNow
	}
	if err := f.Read(ctx, clock()); err != nil {
		return err
	}
	windows := admission.Controller{Group: f.Group, Home: f.Group, Schedule: f.Schedule}
	if !f.isDue(t, clock()) || len(windows.Refusals(ctx, f.restartRequest(t), clock())) > 0 {
		return errNotNow
	}
	err := f.commitTo([]*task{t}, clock())
	job.isAllowed = err == nil
	return err
}

// endRestart records the result of the job.
func (f *Follower) endRestart(err error, now time.Time) {
	job, t := f.job, f.job.task
	job.cancel()
	f.job, t.Began = nil, false
	switch {
	case job.isAllowed && err == nil:
		f.progress(t, rollout.Done, now)
	case errors.Is(err, restart.ErrStandby):
		f.progress(t, rollout.Done, now, restart.StandsBy(t.Rollout.Unit))
	case errors.Is(err, restart.ErrStopped):
		f.progress(t, rollout.Done, now, reason.Reason{Code: reason.UnitStopped, Subject: t.Rollout.Unit})
	case job.isAllowed, errors.Is(err, restart.ErrNoUnit), t.Acted && errors.Is(err, restart.ErrKept):
		f.fail(t, err.Error(), now)
	case err == nil:
	case errors.Is(err, errNotNow), errors.Is(err, context.Canceled):
		t.Began = true // if the store did not answer, it has left a slot
	default:
		t.Began, t.jobError, f.nextJob = true, err.Error(), now.Add(setup.MaxBackoff)
	}
}

// StopRestart is for an agent that must leave its group. It ends a restart that has not begun, and reports whether there is none.
func (f *Follower) StopRestart() bool {
	f.isLeaving = f.job != nil
	if f.job != nil && !f.job.isAllowed {
		f.job.cancel()
	}
	return f.job == nil
}

// AllowRestarts undoes StopRestart.
func (f *Follower) AllowRestarts() { f.isLeaving = false }

// IsRestarting reports whether a restart runs or waits for its slot.
func (f *Follower) IsRestarting() bool { return f.job != nil }
