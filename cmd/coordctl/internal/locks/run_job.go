package locks

import (
	"context"
	"errors"
	"fmt"
	"os/exec"
	"slices"
	"strings"
	"time"

	"github.com/coordd/coordd/cmd/coordctl/internal/cli"
	"github.com/coordd/coordd/cmd/coordctl/internal/exit"
	"github.com/coordd/coordd/cmd/coordctl/internal/output"
	"github.com/coordd/coordd/cmd/internal/logging"
	"github.com/coordd/coordd/recipes"
	"github.com/coordd/coordd/recipes/human"
	"github.com/coordd/coordd/recipes/input"
	"github.com/coordd/coordd/recipes/schedule"
)

// checkJob checks --schedule or --once-per, and reads the schedule.
func (o *runOptions) checkJob(r cli.Request) (err error) {
	flag := "schedule"
	if r.Changed("once-per") {
		flag = "once-per"
	}
	r.WaitsQuietly = o.quiet
	switch {
	case r.Changed("once-per") && r.Changed("schedule"):
		return exit.BadArguments("--schedule excludes --once-per")
	case r.Changed("once-per") && o.oncePer < time.Second:
		return exit.BadArguments("--once-per is %v: give 1s or more", human.Duration(o.oncePer))
	case r.Changed("slots"), o.shared, o.etcdLayout:
		return exit.BadArguments("--%s excludes -n, --shared and --etcd-layout", flag)
	case r.Changed("once-per"):
		return nil
	}
	if o.start.Schedule, err = schedule.Parse(r.Cmd.Flag(flag).Value.String(), time.Local); err != nil {
		return exit.BadArguments("--schedule: %w", err)
	}
	return nil
}

func (o *runOptions) isScheduled() bool { return o.start.Schedule != nil }

func (o *runOptions) isJob() bool { return o.oncePer > 0 || o.isScheduled() }

// beginStart notes the time of this start. It reports false, and says why, before the schedule's first due time.
func (o *runOptions) beginStart(r cli.Request) (goesOn bool) {
	now := time.Now()
	o.start.Time = now
	if !o.isScheduled() {
		return true
	}
	if warning := o.start.Schedule.Warning(now); warning != "" {
		r.Notef("Warning: --schedule: %s", warning)
	}
	if o.start.Due(now).IsZero() {
		o.saySkip(r, ": it is first due at %s", input.FormatTime(o.start.Schedule.Next(now)))
		return false
	}
	return true
}

// saySkip says that the job is skipped. The format continues after the job's name.
func (o *runOptions) saySkip(r cli.Request, format string, args ...any) {
	if !o.quiet {
		r.Notef("coordctl: skipping %s%s", o.lock, fmt.Sprintf(format, args...))
	}
}

// sayRun shows how the schedule was understood. It does so only on a terminal, because cron would mail each run's line.
func (o *runOptions) sayRun(r cli.Request, due time.Time) {
	if o.quiet || !logging.IsTerminal(r.Stderr) {
		return
	}
	outlook := "it is not due again"
	if next := o.start.Schedule.Next(due); !next.IsZero() {
		outlook = "it is next due at " + input.FormatTime(next)
	}
	r.Notef("coordctl: running %s for %s; %s", o.lock, input.FormatTime(due), outlook)
}

// giveUpIfStale is wait.giveUp.
func (o *runOptions) giveUpIfStale(outage error) error {
	if !o.isScheduled() || !o.start.IsStale(time.Now()) {
		return nil
	}
	return fmt.Errorf("%s is due again, and the cluster is away, so the start for %s gives up: %w",
		o.lock, input.FormatTime(o.start.Due(o.start.Time)), outage)
}

// recordedRun is a child whose run the store records.
type recordedRun struct {
	child     *child
	hold      *recipes.Hold
	interrupt context.CancelFunc // ends the context of the record, so that the run does not count
	outcome   error              // of child.run
}

// run runs the child. Of the reasons for which ctx ends, the child's supervisor sees all but a cancellation itself.
func (j *recordedRun) run(ctx context.Context) error {
	cancelled := make(chan struct{})
	j.child.cancelled = cancelled
	stop := context.AfterFunc(ctx, func() {
		if errors.Is(context.Cause(ctx), recipes.ErrCancelled) {
			close(cancelled)
		}
	})
	defer stop()
	j.outcome = runExitCode(j.child.run(j.hold))

	wasCutShort := j.child.started && !j.child.finished // a command that cannot be started has failed
	if wasCutShort || (j.outcome != nil && isShuttingDown(ctx)) {
		j.interrupt()
		return nil
	}
	return j.outcome
}

// systemctlTimeout limits the question whether the host shuts down.
const systemctlTimeout = 5 * time.Second

// isShuttingDown reports whether systemd says that the host shuts down. A job of cron gets no signal until the shutdown ends, but
// fails when what it needs has stopped. Users other than root get no answer once the system bus has ended.
func isShuttingDown(ctx context.Context) bool {
	ctx, cancel := context.WithTimeout(ctx, systemctlTimeout)
	defer cancel()
	state, _ := exec.CommandContext(ctx, "systemctl", "is-system-running").Output() // it fails for every state but "running"
	return strings.TrimSpace(string(state)) == "stopping"
}

// runByHand runs the child for no due time. If the lock is that of a job, the job's history shows the run.
func runByHand(r cli.Request, c *child, hold *recipes.Hold) error {
	ctx, interrupt := context.WithCancel(r.Ctx)
	defer interrupt()
	job := recordedRun{child: c, hold: hold, interrupt: interrupt}
	_ = hold.RunManually(ctx, job.run) // the outcome tells more
	return runExitCode(job.outcome)
}

// jobSignalWait is the SignalWait of a job. Without a signal to coordctl in that time, a job that has died of one has failed.
const jobSignalWait = time.Second

// runJob runs the child, unless it has run for the due time.
func (o *runOptions) runJob(r cli.Request, c *child, hold *recipes.Hold) (err error) {
	defer r.UntilInterrupted()()
	ctx, interrupt := context.WithCancel(r.Ctx)
	defer interrupt()
	c.SignalWait = jobSignalWait
	job := recordedRun{child: c, hold: hold, interrupt: interrupt}
	due := o.start.Time
	var ran bool
	if o.isScheduled() {
		due, ran, err = o.start.Run(ctx, hold, func(ctx context.Context, due time.Time) error {
			o.sayRun(r, due)
			c.Env = append(c.Env, "COORDD_DUE="+due.Format(time.RFC3339))
			return job.run(ctx)
		})
	} else {
		o.warnIfOffSchedule(r, hold, due)
		ran, err = hold.RunOnce(ctx, due, o.oncePer/2, job.run)
	}
	if !ran {
		return o.explainSkip(r, due, err)
	}
	return explainRun(r, c, job.outcome, withoutPart(err, job.outcome))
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
	case errors.Is(unrecorded, recipes.ErrCancelled):
		r.Notef("coordctl: this run of %s was cancelled, so no host repeats it", c.Args[0])
	case errors.Is(unrecorded, recipes.ErrInterrupted):
		r.Notef("coordctl: %s was interrupted, so this run does not count: the next host runs it; to prevent that: coordctl jobs cancel %s",
			c.Args[0], input.ShellOperand(c.options.lock))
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
		return fmt.Errorf("%w; check the clocks of the hosts, then forget that run: coordctl jobs forget %s", err, input.ShellOperand(o.lock))
	case err != nil && r.Ctx.Err() != nil:
		return exit.WithCode(exit.NotAcquired, errInterrupted)
	case err != nil:
		return err
	case o.isScheduled():
		o.saySkip(r, " for %s: %s", input.FormatTime(due), o.lastRunText(r, due))
	default:
		o.saySkip(r, ", which runs once per %s: %s", human.Duration(o.oncePer), o.lastRunText(r, due))
	}
	return nil
}

// lastRunText tells of the run that has made a start needless.
func (o *runOptions) lastRunText(r cli.Request, due time.Time) string {
	job, _ := cli.TimedCall(r, func(r cli.Request) (recipes.Job, error) { return recipes.ReadJob(r.Ctx, r.Client, o.lock) })
	run := job.LastScheduled()
	if run.Due.IsZero() || (run.Result == recipes.RunFinished && run.Host == "" && run.Due.Equal(due)) { // the skip is right without the details
		return "it has run"
	}
	t := new(output.Text)
	said := "its run"
	if !run.Due.Equal(due) {
		said += " for " + input.FormatTime(run.Due.Truncate(time.Second).In(due.Location()))
	}
	if run.Host != "" {
		said += " on " + t.Cell([]byte(run.Host))
	}
	said += " is recorded as " + resultText(t, run)
	if run.Result == recipes.RunFailed || run.Result == recipes.RunCancelled {
		said += "; to repeat it: coordctl jobs retry " + input.ShellOperand(o.lock)
	}
	return said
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
		o.lock, human.Age(since), outcome, human.Duration(o.oncePer))
}
