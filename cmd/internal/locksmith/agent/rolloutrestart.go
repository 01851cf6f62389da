package agent

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync/atomic"
	"time"

	"github.com/coordd/coordd/cmd/internal/locksmith/restart"
	"github.com/coordd/coordd/cmd/internal/locksmith/rollout"
	"github.com/coordd/coordd/locksmith/window"
)

// Units restarts the units of a machine. It may be used concurrently.
type Units interface {
	restart.Systemd
	// Prepare completes the configuration of a restart: its groups, its lock directory, and the rules for members of the store.
	Prepare(ctx context.Context, c *restart.Config) error
}

// restartJob is a [restart.Run] beside the agent, which may reboot the machine while that waits. The job decides nothing about the
// rollout: with its slot, it asks the agent.
type restartJob struct {
	Units
	task   *task // owned by the agent
	cancel func()
	wakeUp func()
	// whyBlocked is [restart.Config.WhyBlocked]. The agent may call it while the job asks.
	whyBlocked func(context.Context) string

	asks        chan chan<- error      // for the permission to restart
	done        chan error             // gets the result
	waits       atomic.Pointer[string] // what it waits for
	isBlocked   atomic.Bool            // by the rule for members of the store
	isRestarted atomic.Bool            // systemd has restarted the unit

	isCleanUp bool // it only releases what an earlier job has left
	isAllowed bool // the agent has allowed the restart; owned by the agent
}

var errNotNow = errors.New("the restart must wait")

// Prepare lets the agent see whether the restart is blocked.
func (j *restartJob) Prepare(ctx context.Context, c *restart.Config) error {
	err := j.Units.Prepare(ctx, c)
	if blocked := c.Blocked; blocked != nil {
		c.Blocked = func(ctx context.Context) ([]string, error) {
			why, err := blocked(ctx)
			j.isBlocked.Store(len(why) > 0 || err != nil)
			return why, err
		}
	}
	j.whyBlocked = c.WhyBlocked
	return err
}

// Restart notes when the checks begin.
func (j *restartJob) Restart(ctx context.Context, unit string) error {
	err := j.Units.Restart(ctx, unit)
	j.isRestarted.Store(err == nil)
	j.wakeUp()
	return err
}

// report is [restart.Config.Report].
func (j *restartJob) report(text string) {
	if why, ok := strings.CutPrefix(text, restart.Waits); ok {
		j.waits.Store(&why)
		j.wakeUp()
	}
}

// proceed is [restart.Config.Proceed].
func (j *restartJob) proceed(ctx context.Context) error {
	answer := make(chan error, 1)
	j.asks <- answer
	j.wakeUp()
	select {
	case err := <-answer:
		return err
	case <-ctx.Done():
		return ctx.Err()
	}
}

// soaks reports whether a restart waits for the soak time after the earlier stages. For a reboot, the rules of the slots do that.
func soaks(a rollout.Assignment) bool {
	return a.Rollout.Unit != "" && a.Target.Stage > a.Rollout.FirstStage && a.Stage >= a.Target.Stage
}

// stepRestart begins, stops and tracks restarts, one at a time.
func (a *Agent) stepRestart(ctx context.Context, now time.Time) {
	f := &a.follower
	if f.job != nil {
		a.stepJob(ctx, now)
	}
	for _, t := range f.Tasks {
		switch {
		case t.isReboot(), f.job != nil && f.job.task == t:
		case t.Began:
			a.beginJob(ctx, t, now)
			if t.jobError != "" && t.Progress.State == rollout.Waiting {
				a.restartWaits(t, restartWait{state: rollout.Waiting}, now)
			}
		case !t.isCurrent, t.Progress.State == rollout.Done, t.Progress.State == rollout.Failed:
		case t.Acted:
			a.progress(t, rollout.Failed, "the agent was interrupted before "+t.Rollout.Unit+" was healthy", now)
		default:
			a.awaitRestart(ctx, t, now)
		}
	}
	a.saveTasks()
}

// awaitRestart begins the job of a task when nothing on the machine forbids that.
func (a *Agent) awaitRestart(ctx context.Context, t *task, now time.Time) {
	if a.isDue(t, now) {
		a.readGroupSchedule(ctx, now)
	}
	w := a.whyNotRestart(ctx, t, now)
	if job := a.follower.job; w.why == "" && job != nil {
		w.why = "the " + job.task.Rollout.Action() + " comes first"
	}
	if w.why == "" {
		a.beginJob(ctx, t, now)
	}
	a.restartWaits(t, w, now)
}

// restartWait is why a restart does not begin.
type restartWait struct {
	state     rollout.State
	why       string    // "": it may begin
	opens     time.Time // the closed window
	isBlocked bool      // it will not begin unless something changes
}

func (a *Agent) restartWaits(t *task, w restartWait, now time.Time) {
	if w.why == "" && t.jobError != "" {
		w.why, w.isBlocked = "a step failed and is retried: "+t.jobError, true
	}
	since := cmp.Or(t.Progress.Blocked, now)
	a.progress(t, w.state, w.why, now)
	t.Progress.Opens = w.opens.UTC()
	if w.isBlocked {
		t.Progress.Blocked = since.UTC()
	}
}

// rebootBlockers say nothing against a restart. That has its own rule for the quorum.
var rebootBlockers = []string{"uptime", "soft-reboot", "quorum"}

// whyNotRestart is whyNot with the soak time, the window and the blockers.
func (a *Agent) whyNotRestart(ctx context.Context, t *task, now time.Time) (w restartWait) {
	if w.state, w.why = a.whyNot(t, now); w.why != "" {
		return w
	}
	if end := t.turnSince.Add(a.follower.soak); soaks(t.Assignment) && now.Before(end) {
		w.why = fmt.Sprintf("stage %d waits %v after the earlier ones, until %s", t.Target.Stage, a.follower.soak, end.UTC().Format(time.RFC3339))
		return w
	}
	if v := a.restartWindow(t, now); !v.Open {
		w.why, w.opens, w.isBlocked = closedBecause(v), v.Next, v.Next.IsZero()
		return w
	}
	ctx, cancel := context.WithTimeout(ctx, checkTimeout)
	defer cancel()
	var reasons []string
	for _, r := range a.Machine.Blocks(ctx) {
		if !slices.Contains(rebootBlockers, r.Blocker) && !strings.HasPrefix(r.Why, restart.Inhibitor+" ") {
			reasons = append(reasons, r.String())
		}
	}
	w.why, w.isBlocked = strings.Join(reasons, "; "), len(reasons) > 0
	return w
}

func (a *Agent) restartWindow(t *task, now time.Time) window.Verdict {
	return Window(a.Schedule, &a.groupSchedule, a.Self.ID, now, t.turnSince)
}

// beginJob runs the restart of a task or, if an earlier agent began that, cleans up after it.
func (a *Agent) beginJob(ctx context.Context, t *task, now time.Time) {
	f, run := &a.follower, restart.Run
	if wait := f.nextJob.Sub(now); f.job != nil || f.isLeaving || wait > 0 && wait <= maxBackoff {
		return
	}
	if t.Began {
		run = func(ctx context.Context, c restart.Config, _ restart.Systemd) error { return restart.Release(ctx, c) }
	}
	ctx, cancel := context.WithCancel(ctx)
	job := &restartJob{Units: a.Units, task: t, cancel: cancel, wakeUp: f.wakeUp, asks: make(chan chan<- error, 1), done: make(chan error, 1)}
	c := a.restartConfig(job)
	f.job, job.isCleanUp, t.Began = job, t.Began, true
	a.saveTasks()
	f.running.Go(func() {
		defer f.wakeUp()
		err := job.Prepare(ctx, &c)
		if err == nil {
			err = run(ctx, c, job)
		}
		job.done <- err
	})
}

func (a *Agent) restartConfig(job *restartJob) restart.Config {
	health, machine := a.Settings.Health, a.Machine
	c := restart.Config{
		Unit: job.task.Rollout.Unit, Boots: slices.Clone(a.persisted.Boots), Report: job.report, Proceed: job.proceed,
		Wait: rollout.MaxLifetime, StableFor: health.StableFor, Deadline: cmp.Or(health.Deadline, rollout.MaxLifetime) + health.StableFor,
		Health: func(ctx context.Context) error {
			_, err := machine.Health(ctx)
			return err
		},
	}
	c.ID, c.Hostname, c.Zone, c.BootID, c.Home = a.Self.ID, a.Self.Hostname, a.Self.Zone, a.bootID, a.Group.Name()
	return c
}

// stepJob answers the job, or stops it if it must no longer wait in the queue.
func (a *Agent) stepJob(ctx context.Context, now time.Time) {
	job := a.follower.job
	t := job.task
	select {
	case err := <-job.done:
		a.endRestart(err, now)
		return
	case answer := <-job.asks:
		t.jobError = ""
		answer <- a.allowRestart(ctx, job, now)
	default:
	}
	switch {
	case job.isRestarted.Load():
		a.progress(t, rollout.Checking, "", now)
	case job.isCleanUp, t.Acted:
	default:
		w := a.whyNotRestart(ctx, t, now)
		if w.why != "" {
			job.cancel()
		} else if waits := job.waits.Load(); waits != nil {
			w.why, w.isBlocked, t.jobError = *waits, job.isBlocked.Load(), ""
		}
		a.restartWaits(t, w, now)
	}
}

// allowRestart is the last check before a restart. The blockers are slow, so the quorum, the store and the window come after them.
func (a *Agent) allowRestart(ctx context.Context, job *restartJob, now time.Time) error {
	t, clock := job.task, clockFrom(now)
	if a.whyNotRestart(ctx, t, now).why != "" || job.whyBlocked(ctx) != "" {
		return errNotNow
	}
	if err := a.readInbox(ctx, clock()); err != nil {
		return err
	}
	if !a.isDue(t, clock()) || !a.restartWindow(t, clock()).Open {
		return errNotNow
	}
	err := a.commitTo([]*task{t}, clock())
	job.isAllowed = err == nil
	return err
}

// endRestart records the result of the job.
func (a *Agent) endRestart(err error, now time.Time) {
	f := &a.follower
	job, t := f.job, f.job.task
	job.cancel()
	f.job, t.Began = nil, false
	switch {
	case job.isAllowed && err == nil:
		a.progress(t, rollout.Done, "", now)
	case job.isAllowed, errors.Is(err, restart.ErrNoUnit), t.Acted && errors.Is(err, restart.ErrKept):
		a.progress(t, rollout.Failed, err.Error(), now)
	case err == nil:
	case errors.Is(err, errNotNow), errors.Is(err, context.Canceled):
		t.Began = true // if the store did not answer, it has left a slot
	default:
		t.Began, t.jobError, f.nextJob = true, err.Error(), now.Add(maxBackoff)
	}
}

// stopRestart is for an agent that must leave its group. It ends a restart that has not begun, and reports whether there is none.
func (f *follower) stopRestart() bool {
	f.isLeaving = f.job != nil
	if f.job != nil && !f.job.isAllowed {
		f.job.cancel()
	}
	return f.job == nil
}
