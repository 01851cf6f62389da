package locks

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/coordd/coordd/cmd/coordctl/internal/cli"
	"github.com/coordd/coordd/cmd/coordctl/internal/exit"
	"github.com/coordd/coordd/cmd/coordctl/internal/output"
	"github.com/coordd/coordd/recipes"
	"github.com/coordd/coordd/recipes/input"
	"github.com/coordd/coordd/recipes/schedule"
)

// checkJob checks --schedule or --once-per, and reads the schedule.
func (o *runOptions) checkJob(r cli.Request) (err error) {
	flag := "schedule"
	if r.Changed("once-per") {
		flag = "once-per"
	}
	switch {
	case r.Changed("once-per") && r.Changed("schedule"):
		return exit.BadArguments("--schedule excludes --once-per")
	case r.Changed("once-per") && o.oncePer < time.Second:
		return exit.BadArguments("--once-per is %v: give 1s or more", o.oncePer)
	case r.Changed("slots"), o.shared, o.etcdLayout:
		return exit.BadArguments("--%s excludes -n, --shared and --etcd-layout", flag)
	case r.Changed("once-per"):
		return nil
	}
	if o.schedule, err = schedule.Parse(r.Cmd.Flag(flag).Value.String(), time.Local); err != nil {
		return exit.BadArguments("--schedule: %w", err)
	}
	return nil
}

// dueAt returns the due time to which a start belongs. Without a schedule, that is the start itself. Before the schedule's
// first due time, dueAt says that the job is skipped.
func (o *runOptions) dueAt(r cli.Request, start time.Time) (due time.Time, isDue bool) {
	if o.schedule == nil {
		return start, true
	}
	if due = o.schedule.Due(start); due.IsZero() {
		r.Notef("coordctl: skipping %s: it is first due at %s", o.lock, input.FormatTime(o.schedule.Next(start)))
	}
	return due, !due.IsZero()
}

// runJob runs the child, unless it has run for the due time.
func (o *runOptions) runJob(r cli.Request, c *child, hold *recipes.Hold, due time.Time) error {
	defer r.UntilInterrupted()()
	ctx, interrupt := context.WithCancel(r.Ctx)
	defer interrupt()
	var outcome error
	job := func(context.Context) error {
		if outcome = c.run(hold); c.finished {
			return outcome
		}
		interrupt()
		return nil
	}
	var ran bool
	var err error
	if o.schedule != nil {
		c.Env = append(c.Env, "COORDD_DUE="+due.Format(time.RFC3339))
		ran, err = hold.RunScheduled(ctx, o.schedule, due, job)
	} else {
		o.warnIfOffSchedule(r, hold, due)
		ran, err = hold.RunOnce(ctx, due, o.oncePer/2, job)
	}
	if !ran {
		return o.explainSkip(r, due, err)
	}
	return explainRun(r, c, outcome, withoutPart(err, outcome))
}

// withoutPart returns a result of errors.Join without one of its parts.
func withoutPart(err, part error) error {
	if joined, ok := err.(interface{ Unwrap() []error }); ok {
		return errors.Join(slices.DeleteFunc(slices.Clone(joined.Unwrap()), func(e error) bool { return errors.Is(e, part) })...)
	}
	return err
}

// explainRun returns the error of a job that has run. unrecorded is why the run does not count, or nil.
func explainRun(r cli.Request, c *child, outcome, unrecorded error) error {
	switch {
	case unrecorded == nil, !c.started:
	case errors.Is(unrecorded, recipes.ErrInterrupted):
		r.Notef("coordctl: %s was interrupted, so this run does not count: the next host runs it", c.Args[0])
	case outcome == nil:
		return fmt.Errorf("%s has run, but another host may run it again: %w", c.Args[0], unrecorded)
	default:
		r.Notef("coordctl: another host may run %s again: %v", c.Args[0], unrecorded)
	}
	return runExitCode(outcome)
}

// explainSkip says why a job has not run. err is nil if it was not due.
func (o *runOptions) explainSkip(r cli.Request, due time.Time, err error) error {
	switch {
	case errors.Is(err, recipes.ErrRanInFuture):
		return fmt.Errorf("%w; check the clocks of the hosts, then forget that run: coordctl jobs forget %s", err, o.lock)
	case err != nil && r.Ctx.Err() != nil:
		return exit.WithCode(exit.NotAcquired, errInterrupted)
	case err != nil:
		return err
	case o.schedule != nil:
		r.Notef("coordctl: skipping %s for %s: %s", o.lock, input.FormatTime(due), o.lastRunText(r, due))
	default:
		r.Notef("coordctl: skipping %s, which runs once per %s: %s", o.lock, input.FormatDuration(o.oncePer), o.lastRunText(r, due))
	}
	return nil
}

// lastRunText tells of the run that has made a start needless.
func (o *runOptions) lastRunText(r cli.Request, due time.Time) string {
	job, _ := cli.TimedCall(r, func(r cli.Request) (recipes.Job, error) { return recipes.ReadJob(r.Ctx, r.Client, o.lock) })
	if len(job.Runs) == 0 || job.Runs[0].Host == "" && job.Runs[0].Due.Equal(due) { // the skip is right without the details
		return "it has run"
	}
	run, t := job.Runs[0], new(output.Text)
	said := "its run"
	if !run.Due.Equal(due) {
		said += " for " + input.FormatTime(run.Due.Truncate(time.Second).In(due.Location()))
	}
	if run.Host != "" {
		said += " on " + t.Cell([]byte(run.Host))
	}
	return said + " is recorded as " + resultText(t, run)
}

// warnIfOffSchedule warns if the last run of --once-per belongs neither to this start of the timer nor to an earlier one. Then
// the hosts disagree about the schedule, and the job runs more or less often than the user expects.
func (o *runOptions) warnIfOffSchedule(r cli.Request, hold *recipes.Hold, begun time.Time) {
	last, err := hold.LastRun(r.Ctx) // RunOnce reports an error
	since, jitter := begun.Sub(last), o.oncePer/10
	if err != nil || since <= jitter || since >= o.oncePer-jitter {
		return
	}
	outcome := "so this run is skipped"
	if since > o.oncePer/2 {
		outcome = "but it runs again now"
	}
	r.Notef("Warning: %s last ran %v ago, %s. With --once-per %v, all hosts must start it at about the same time. With --schedule, they need not.",
		o.lock, since.Round(time.Second), outcome, o.oncePer)
}
