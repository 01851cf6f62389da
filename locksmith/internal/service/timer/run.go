package timer

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"syscall"
	"time"

	"github.com/coordd/coordd/locksmith/internal/host/unitname"
	"github.com/coordd/coordd/locksmith/internal/service/standby"
	"github.com/coordd/coordd/locksmith/internal/service/unit"
	"github.com/coordd/coordd/locksmith/internal/systemd"
	"github.com/coordd/coordd/recipes"
	"github.com/coordd/coordd/recipes/input"
	"github.com/coordd/coordd/recipes/retry"
)

// errNotRun says that a run does not count, so that another machine repeats it.
var errNotRun = errors.New("this run does not count")

// unitFailedError is the result of a service that has failed.
type unitFailedError struct{ *systemd.Unit }

func (e unitFailedError) Error() string {
	if e.Result.IsSuccess() {
		return fmt.Sprintf("%s has died of a signal (%v), although nobody has stopped it", e.ID, e.Signal)
	}
	return fmt.Sprintf("%s is %s", e.ID, e.Unit)
}

// ExitCode is recorded with the run. It is 0 if a signal has ended the service.
func (e unitFailedError) ExitCode() int {
	if e.Signal != 0 {
		return 0
	}
	return int(e.ExitStatus)
}

// runByHand runs the service for no due time. Nobody repeats such a run.
func (j *Job) runByHand(ctx context.Context, hold *recipes.Hold) error {
	j.report("running " + j.Unit.Name + " under the lock; this start by hand belongs to no due time")
	ctx, interrupt := context.WithCancelCause(ctx)
	defer interrupt(nil)
	err := hold.RunManually(ctx, func(ctx context.Context) error {
		result, interrupted := j.runUnit(ctx, hold)
		if interrupted != nil {
			j.report("the run by hand was interrupted: " + interrupted.Error())
			interrupt(interrupted)
		}
		return result
	})
	switch {
	case ctx.Err() != nil:
		return errNotRun
	case err != nil:
		j.report("the run by hand has failed: " + err.Error())
	default:
		j.report("the run by hand has succeeded")
	}
	return nil
}

// runIfDue runs the service, unless the start's due time is settled. A service that fails has run.
func (j *Job) runIfDue(ctx context.Context, hold *recipes.Hold, start recipes.JobStart) error {
	// A run that has come to its end is recorded even if this process is told to stop right then.
	running, interrupt := context.WithCancelCause(context.WithoutCancel(ctx))
	defer interrupt(nil)
	var result, interrupted error
	due, ran, err := start.Run(running, hold, func(held context.Context, due time.Time) error {
		held, stop := context.WithCancel(held)
		defer stop()
		defer context.AfterFunc(ctx, stop)()
		if j.succeeded.Equal(due) { // only the record was lost
			return nil
		}
		result, interrupted = j.runScheduled(held, hold, due)
		if interrupted != nil {
			interrupt(interrupted)
		} else if result == nil {
			j.succeeded = due
		}
		return result
	})
	if due.After(j.servedUntil) {
		j.servedUntil = due
	}
	run := "the run of " + unit.ClockTime(due)
	name := input.ShellOperand(j.Name)
	switch {
	case errors.Is(err, recipes.ErrCancelled), errors.Is(interrupted, recipes.ErrCancelled):
		j.ResetAllFailed(ctx)
		j.report(run + " was cancelled")
	case errors.Is(interrupted, recipes.ErrPostponed), errors.Is(interrupted, recipes.ErrUnstarted):
		j.report(fmt.Sprintf("%s is left to the next machine: %v", run, interrupted))
		return interrupted
	case interrupted != nil:
		j.report(fmt.Sprintf("%s was interrupted, so the next machine repeats it: %v. To prevent that: coordctl jobs cancel %s", run, interrupted, name))
		return interrupted
	case errors.Is(err, recipes.ErrZoneDiffers): // the job runs elsewhere, and a failed unit could make this machine count as down
		j.report(fmt.Sprintf("skipped: %v, in the timer's OnCalendar=", err))
	case err != nil && (!ran || result == nil):
		return err
	case due.IsZero():
		j.report("skipped: no time of the timer is due yet")
	case !ran:
		j.report(fmt.Sprintf("skipped: %s has run for %s already; see 'coordctl jobs %s'. "+
			"To repeat a failed or cancelled run: coordctl jobs retry %[3]s", j.Name, unit.ClockTime(due), name))
	case result != nil:
		j.report(fmt.Sprintf("%s has failed: %v. To repeat it: coordctl jobs retry %s", run, result, name))
	default:
		j.report(run + " has succeeded")
	}
	return nil
}

// runScheduled is runUnit for a due time. A machine that is going down postpones the run. The record of that makes it catch up
// after its boot, if no other machine has. A start by hand is not postponed, because a hook of the reboot may wait for it.
func (j *Job) runScheduled(ctx context.Context, hold *recipes.Hold, due time.Time) (result, interrupted error) {
	if err := j.WriteToken(hold); err != nil { // before the check, see standby.Dir.SetGoingDown
		return nil, err
	}
	defer j.Remove(standby.TokenFile) //nolint:errcheck // systemd removes the directory
	if !j.isByHand && j.Dir.IsGoingDown(time.Now()) {
		return nil, recipes.ErrPostponed
	}
	j.isRestarted = false
	j.report(fmt.Sprintf("running %s for %s", j.Unit.Name, unit.ClockTime(due)))
	return j.runUnit(ctx, hold, "COORDD_DUE="+due.Format(time.RFC3339))
}

// errUnstarted is the interruption of a run whose start systemd has dropped or skipped.
func (j *Job) errUnstarted(ctx context.Context) error {
	if j.IsShuttingDown(ctx) {
		return fmt.Errorf("%w: %v", errNotRun, unit.ErrShutdown)
	}
	return fmt.Errorf("%w: %w; 'journalctl --unit %s' says why", errNotRun, recipes.ErrUnstarted, input.ShellWord(j.Unit.Name))
}

// runUnit returns when the service has run. If it has not come to its own end, there is no result, and it has no process left.
func (j *Job) runUnit(ctx context.Context, hold *recipes.Hold, variables ...string) (result, interrupted error) {
	before, err := j.awaitUnit(ctx, j.Unit.Name)
	if err != nil {
		return nil, err
	}
	if (!j.isReady || j.isExtra) && !before.HasJob {
		return nil, j.errUnstarted(ctx)
	}
	j.ResetFailed(ctx, &before) // also the counts of restarts and, for StartLimitBurst=, of skipped starts
	t, err := j.beginRunTerm(ctx, hold, append(variables, "COORDD_LOCK="+j.Name))
	if err != nil {
		return nil, err
	}
	defer t.DismissGuard()
	defer t.End() //nolint:errcheck // a kill has ended the wait below
	ctx, cancel := t.WhileSafe(ctx)
	defer cancel()
	j.startRunTarget(ctx)
	if err := j.startOnce(ctx, &before); err != nil {
		return nil, err
	}
	run := &attempts{job: j, term: t, invocation: before.Invocation}
	if !run.awaitEnd(ctx) {
		return nil, context.Cause(ctx)
	}
	if err := t.Feed(); err != nil { // the guard may have ended it
		return nil, err
	}

	result, interrupted = j.outcome(ctx, &before, run)
	t.SparesLeftovers = interrupted == nil || errors.Is(interrupted, recipes.ErrUnstarted)
	return result, interrupted
}

// maxGuardStarts allows for a daemon-reexec, which can outlast the watchdog of a guard that was not fed yet.
const maxGuardStarts = 5

func (j *Job) beginRunTerm(ctx context.Context, hold *recipes.Hold, variables []string) (t *unit.Term, err error) {
	for range maxGuardStarts {
		t, err = j.BeginTerm(ctx, hold, j.TTL, variables...)
		if err == nil {
			break
		}
	}
	return t, err
}

// startOnce starts the service, which has the permit. If a start is queued, a second one would run the units that the service
// pulls in again.
func (j *Job) startOnce(ctx context.Context, before *systemd.Unit) error {
	if !j.isReady {
		j.ready()
		return nil
	}
	now, err := j.Read(ctx)
	if err != nil || now.HasJob || now.Starts != before.Starts {
		return err
	}
	return j.Start(ctx)
}

// signalWait is how long after its death by a signal a job can still turn out to be interrupted. A shutdown, for example, may
// signal the job before systemd stops its unit.
const signalWait = time.Second

// outcome is that of runUnit for a service that is down again. held ends when the lock is in danger, or this process must stop.
func (j *Job) outcome(held context.Context, before *systemd.Unit, run *attempts) (result, interrupted error) {
	ctx, cancel := context.WithTimeout(context.WithoutCancel(held), unit.ReloadTimeout)
	defer cancel()
	s := run.last
	if s.Starts == before.Starts || s.Result.IsSkipped() {
		return nil, j.errUnstarted(ctx)
	}

	interrupted = j.interruption(ctx, run)
	if interrupted == nil && diedOfStopSignal(s) {
		if !retry.Sleep(held, signalWait) {
			return nil, context.Cause(held)
		}
		interrupted = j.interruption(ctx, run)
	}

	switch {
	case interrupted != nil:
		return nil, interrupted
	case !s.Result.IsSuccess(), diedOfStopSignal(s): // for most types of services, systemd calls that a success
		return unitFailedError{s}, nil
	}
	return nil, nil
}

// diedOfStopSignal reports whether one of the signals that stop a program has ended the main process. That does not prove a stop:
// a script may have sent it to itself. The signal of a timeout has a known cause, and does not count.
func diedOfStopSignal(s *systemd.Unit) bool {
	signals := []syscall.Signal{syscall.SIGINT, syscall.SIGTERM, syscall.SIGHUP, syscall.SIGQUIT}
	return slices.Contains(signals, s.Signal) && !s.Result.IsTimeout()
}

// interruption returns the stop or the shutdown that has cut a run short, or nil.
func (j *Job) interruption(ctx context.Context, run *attempts) error {
	s := run.last
	target, err := j.awaitUnit(ctx, j.runTarget())
	stoppedAt := run.stoppedAt(&target)
	wasStopped := s.Starts < stoppedAt && (wasAtWork(s, stoppedAt) || diedOfStopSignal(s))
	// The target has only the time of the last of several restarts, which may be after the end of the main process.
	wasRestarted := !target.IsDown() && s.Starts < stoppedAt && j.isStartedAgain(ctx)
	if wasStopped || wasRestarted {
		return fmt.Errorf("%w: %s was stopped", errNotRun, j.Unit.Name)
	}

	wasWatched := err == nil && (target.IsActive() || target.Deactivated > s.Starts)
	isComplete := wasWatched && s.MainExited > s.Starts && s.Result.IsSuccess() && !diedOfStopSignal(s)
	if !isComplete && j.IsShuttingDown(ctx) {
		return fmt.Errorf("%w: %v", errNotRun, unit.ErrShutdown)
	}
	return nil
}

// wasAtWork reports whether a service had commands of its start left at a time after s.Starts.
func wasAtWork(s *systemd.Unit, at uint64) bool {
	if s.MainExited < s.Starts || at < s.MainExited {
		return true
	}
	if slices.ContainsFunc(s.Conflicts, unitname.HasServiceType) { // the job stops itself when its last step starts that service again
		return false
	}
	return slices.ContainsFunc(s.ExecStartPost, func(step systemd.Command) bool { return at < step.ExitedMonotonic })
}

// runTarget returns the unit that stops when somebody stops the service.
func (j *Job) runTarget() string { return "lock-run@" + j.Short() + ".target" }

func (j *Job) startRunTarget(ctx context.Context) {
	ctx, cancel := context.WithTimeout(ctx, unit.CallTimeout)
	defer cancel()
	if err := j.Systemd.Start(ctx, j.runTarget()); err != nil {
		j.report(fmt.Sprintf("Warning: a stop of %s may count as the end of its run: %v", j.Unit.Name, err))
	}
}
