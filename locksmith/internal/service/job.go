package service

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"syscall"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/coordd/coordd/locksmith/internal/host/bus"
	"github.com/coordd/coordd/proto/coordv1"
	"github.com/coordd/coordd/proto/storeerr"
	"github.com/coordd/coordd/recipes"
	"github.com/coordd/coordd/recipes/retry"
	"github.com/coordd/coordd/recipes/schedule"
)

const (
	timerTemplate = "lock-timer"
	// exitTime is how long before a due time this process must end, so that the timer starts another one.
	exitTime = time.Second
)

// errNotRun says that a run does not count, so that another machine repeats it.
var errNotRun = errors.New("this run does not count")

// Job runs the service of a timer on one machine for each due time. The start of that service waits until the Job is ready, and
// is skipped unless it has the permit then.
type Job struct {
	Holder
	Zone *time.Location // of a timer that names none

	isReady   bool
	lastLine  string
	succeeded time.Time // the due time of the last successful run
}

// Run serves the start that is queued, and those that become due meanwhile. It waits for the lock through outages.
// Without a queued start, as at a boot, it repeats a run that was interrupted.
func (j *Job) Run(ctx context.Context) error {
	release, err := j.claim(ctx, timerTemplate)
	if err != nil {
		return err
	}
	defer release()
	if err := j.checkFit(ctx, timerTemplate); err != nil {
		return err
	}
	err = j.serve(ctx)
	if ctx.Err() != nil && !j.isReady { // the queued start must not outlive the condition
		return j.beginStop(context.WithoutCancel(ctx))
	}
	if err != nil && !errors.Is(err, errNotRun) && ctx.Err() == nil {
		return err
	}
	j.ready()
	return nil
}

func (j *Job) serve(ctx context.Context) error {
	s, err := j.read(ctx)
	if err != nil {
		return err
	}
	t, err := j.readTimers(ctx, &s)
	if err == nil && !s.HasJob { // a timer may have fired between the two reads
		s, err = j.read(ctx)
	}
	if err != nil {
		return err
	}
	if t.times != nil {
		j.coverClockChange(ctx, t.times)
	}
	switch {
	case s.Active != "inactive" && s.Active != "failed":
		j.report(j.Unit.Name + " runs already, without the lock")
		return nil
	case !s.HasJob:
		j.ready()
		return j.catchUp(ctx, &s, t)
	case !t.isRunning:
		return j.underLock(ctx, "a start by hand", func(hold *recipes.Hold) error { return j.runByHand(ctx, hold) })
	}
	return j.runDueTimes(ctx, &s, t.times)
}

func (j *Job) ready() {
	if !j.isReady {
		j.isReady = true
		j.Ready()
	}
}

// catchUp runs the job if no timer will fire for a run that it needs. It also serves a timer that fires meanwhile: that start finds
// this process active, and is skipped.
func (j *Job) catchUp(ctx context.Context, s *bus.Component, before timers) error {
	if before.times == nil {
		j.report("no timer of " + j.Unit.Name + " is active")
		return nil
	}
	var job recipes.Job
	err := j.throughOutages(ctx, func(client *clientv3.Client, _ *recipes.Session) (err error) {
		if job, err = recipes.ReadJob(ctx, client, j.Name); errors.Is(err, recipes.ErrNoJob) {
			return recipes.ExpectJob(ctx, client, j.Name, before.times, time.Now())
		}
		return err
	})
	if err != nil {
		return err
	}
	if now, err := j.readTimers(ctx, s); err != nil || now.fired == before.fired && !before.owe(&job, time.Now()) {
		j.report("nothing to do until the timer fires")
		return err
	}
	return j.runDueTimes(ctx, s, before.times)
}

// runDueTimes also serves the due times that pass before this process ends: the timer's starts find it active, and are skipped.
func (j *Job) runDueTimes(ctx context.Context, s *bus.Component, times *schedule.Schedule) error {
	for due := times.Due(time.Now()); !due.IsZero(); due = times.Due(time.Now()) {
		if err := j.underLock(ctx, "the run of "+clockTime(due), func(hold *recipes.Hold) error { return j.runIfDue(ctx, hold, times, due) }); err != nil {
			return err
		}
		next := times.Next(due)
		if next.IsZero() || time.Until(next) > exitTime || !retry.Sleep(ctx, time.Until(next)) {
			return nil
		}
		if now, err := j.readTimers(ctx, s); err != nil || now.times == nil {
			return err
		}
	}
	j.report("skipped: no time of the timer is due yet")
	return nil
}

// underLock calls f with the lock. After an outage it waits for the lock again, also if f has begun.
func (j *Job) underLock(ctx context.Context, what string, f func(*recipes.Hold) error) error {
	return j.throughOutages(ctx, func(_ *clientv3.Client, session *recipes.Session) error {
		j.report(fmt.Sprintf("waiting for the lock %s, for %s", j.Name, what))
		hold, err := recipes.NewMutex(session, j.Name, &recipes.MutexOptions{Reason: j.Unit.Name}).Lock(ctx)
		if err != nil {
			return err
		}
		return f(hold) // the end of the session releases the lock
	})
}

// throughOutages calls f in one session after the other, for as long as the store is away or full.
func (j *Job) throughOutages(ctx context.Context, f func(*clientv3.Client, *recipes.Session) error) error {
	for {
		err, pause := j.inSession(ctx, f), outagePause
		switch {
		case err == nil || ctx.Err() != nil:
			return err
		case coordv1.LacksSpace(err):
			pause = fullPause
		case storeerr.IsPermanent(err):
			return errors.New(j.Explain(err))
		case !recipes.IsOutage(err) && !errors.Is(err, errInDanger):
			return err
		}
		j.report(j.outageText(err))
		retry.Sleep(ctx, pause)
	}
}

// report leaves out a line that repeats the last one.
func (j *Job) report(line string) {
	if line != j.lastLine {
		j.lastLine = line
		j.Report(line)
	}
}

func (j *Job) runByHand(ctx context.Context, hold *recipes.Hold) error {
	j.report("running " + j.Unit.Name + " under the lock; a start by hand belongs to no due time")
	_, err := j.runUnit(ctx, hold)
	if err != nil {
		j.report(err.Error())
		return errNotRun // nobody repeats it
	}
	return nil
}

// runIfDue runs the service, unless that was done for the due time. A service that fails has run.
func (j *Job) runIfDue(ctx context.Context, hold *recipes.Hold, times *schedule.Schedule, due time.Time) error {
	running, interrupt := context.WithCancel(ctx)
	defer interrupt()
	var result, interrupted error
	ran, err := hold.RunScheduled(running, times, due, func(context.Context) error {
		if j.succeeded.Equal(due) { // only the record was lost
			return nil
		}
		j.report(fmt.Sprintf("running %s for %s", j.Unit.Name, clockTime(due)))
		if result, interrupted = j.runUnit(ctx, hold, "COORDD_DUE="+due.Format(time.RFC3339)); interrupted != nil {
			interrupt()
		} else if result == nil {
			j.succeeded = due
		}
		return result
	})
	switch {
	case interrupted != nil:
		j.report(fmt.Sprintf("the run of %s was interrupted, so the next machine repeats it: %v", clockTime(due), interrupted))
		return interrupted
	case err != nil && (!ran || result == nil):
		return err
	case !ran:
		j.report(fmt.Sprintf("skipped: %s has run for %s already; see 'coordctl jobs %[1]s'", j.Name, clockTime(due)))
	case result != nil:
		j.report(fmt.Sprintf("the run of %s has failed: %v", clockTime(due), result))
	default:
		j.report(fmt.Sprintf("the run of %s has succeeded", clockTime(due)))
	}
	return nil
}

// runUnit returns when the service has run and has no process. If it has not come to its own end, there is no result.
func (j *Job) runUnit(ctx context.Context, hold *recipes.Hold, variables ...string) (result, interrupted error) {
	before, err := j.read(ctx)
	if err != nil {
		return nil, err
	}
	if !j.isReady && !before.HasJob {
		return nil, fmt.Errorf("%w: the start of %s was canceled", errNotRun, j.Unit.Name)
	}
	t, err := j.beginTerm(ctx, hold, j.TTL, append(variables, "COORDD_LOCK="+j.Name)...)
	if err != nil {
		return nil, err
	}
	defer t.dismissGuard()
	defer t.end() //nolint:errcheck // a kill has ended the wait below
	ctx, cancel := t.whileSafe(ctx)
	defer cancel()
	if err := j.start(ctx); err != nil {
		return nil, err
	}
	j.ready()
	var s *set
	if !poll(ctx, func() bool {
		s, err = t.look(ctx)
		return err == nil && (s.main.IsDown() || s.main.Sub == "exited") // the second with RemainAfterExit=
	}) {
		return nil, context.Cause(ctx)
	}
	if err := t.feed(); err != nil { // the guard may have ended it
		return nil, err
	}
	return j.outcome(ctx, &before, s.main)
}

// outcome is that of runUnit for a service that is down again.
func (j *Job) outcome(ctx context.Context, before, s *bus.Component) (result, interrupted error) {
	asksToEnd := []syscall.Signal{syscall.SIGINT, syscall.SIGTERM, syscall.SIGHUP, syscall.SIGQUIT, syscall.SIGKILL}
	switch {
	case s.Starts == before.Starts, s.Result == "exec-condition":
		return nil, fmt.Errorf("%w: systemd has not started %s; see its conditions and dependencies", errNotRun, j.Unit.Name)
	case slices.Contains(asksToEnd, s.Signal) && (s.Result == "success" || s.Result == "signal"): // and no timeout, for example
		return nil, fmt.Errorf("%w: %s was %v", errNotRun, j.Unit.Name, s.Signal)
	case j.isShuttingDown(ctx):
		return nil, fmt.Errorf("%w: %v", errNotRun, errShutdown)
	case s.Result != "success":
		return fmt.Errorf("%s is %s", j.Unit.Name, s.Unit), nil
	}
	return nil, nil
}
