package leader

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"syscall"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/coordd/coordd/locksmith/internal/bus"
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

	isReady bool
}

// Run serves the start that is queued, and those that become due meanwhile. It waits for the lock through outages.
func (j *Job) Run(ctx context.Context) error {
	if err := j.checkFit(ctx, timerTemplate); err != nil {
		return err
	}
	s, err := j.read(ctx)
	if err != nil {
		return err
	}
	timer, times, err := j.firedTimer(ctx, &s)
	switch {
	case err != nil:
	case !s.HasJob || s.Active != "inactive" && s.Active != "failed":
		j.Report("nothing to do until " + j.Unit.Name + " starts again")
	case timer == "":
		err = j.underLock(ctx, "a start by hand", func(hold *recipes.Hold) error { return j.runByHand(ctx, hold) })
	default:
		err = j.runDueTimes(ctx, timer, times)
	}
	if errors.Is(err, errNotRun) || ctx.Err() != nil {
		err = nil
	}
	if err == nil {
		j.ready()
	}
	return err
}

func (j *Job) ready() {
	if !j.isReady {
		j.isReady = true
		j.Ready()
	}
}

// firedTimer returns the timer that has started the service, or "", and the schedule of all its timers.
func (j *Job) firedTimer(ctx context.Context, s *bus.Service) (fired string, _ *schedule.Schedule, err error) {
	ctx, cancel := context.WithTimeout(ctx, callTimeout)
	defer cancel()
	var events []string
	for _, timer := range slices.Sorted(slices.Values(s.Triggers)) {
		if !strings.HasSuffix(timer, ".timer") {
			continue
		}
		u, err := j.Systemd.Unit(ctx, timer)
		own, failed := j.Systemd.Calendar(ctx, timer)
		if err := errors.Join(err, failed); err != nil {
			return "", nil, fmt.Errorf("status of %s: %w", timer, err)
		}
		if u.Active == "active" && len(own) == 0 {
			return "", nil, fmt.Errorf("%w %s: %s has no OnCalendar=, so the machines share no due times", ErrUnfit, j.Unit.Name, timer)
		}
		if events = append(events, own...); u.Sub == "running" {
			fired = timer
		}
	}
	if fired == "" {
		return "", nil, nil
	}
	times, err := schedule.Parse(strings.Join(events, ";"), j.Zone)
	return fired, times, err
}

// runDueTimes also serves the due times that pass before this process ends: the timer's starts find it active, and are skipped.
func (j *Job) runDueTimes(ctx context.Context, timer string, times *schedule.Schedule) error {
	for due := times.Due(time.Now()); !due.IsZero(); due = times.Due(time.Now()) {
		if err := j.underLock(ctx, "the run of "+clockTime(due), func(hold *recipes.Hold) error { return j.runIfDue(ctx, hold, times, due) }); err != nil {
			return err
		}
		next := times.Next(due)
		if next.IsZero() || time.Until(next) > exitTime || !retry.Sleep(ctx, time.Until(next)) {
			return nil
		}
		if u, err := j.Systemd.Unit(ctx, timer); err != nil || u.Active != "active" {
			return err
		}
	}
	j.Report("skipped: no time of " + timer + " is due yet")
	return nil
}

// underLock calls f with the lock. After an outage it waits for the lock again, also if f has begun.
func (j *Job) underLock(ctx context.Context, what string, f func(*recipes.Hold) error) error {
	for {
		j.Report(fmt.Sprintf("waiting for the lock %s, for %s", j.Name, what))
		err := j.inSession(ctx, func(_ *clientv3.Client, session *recipes.Session) error {
			hold, err := recipes.NewMutex(session, j.Name, &recipes.MutexOptions{Reason: j.Unit.Name}).Lock(ctx)
			if err != nil {
				return err
			}
			return f(hold) // the end of the session releases the lock
		})
		isOutage := recipes.IsOutage(err) || errors.Is(err, errInDanger)
		if err == nil || ctx.Err() != nil || !isOutage {
			if storeerr.IsPermanent(err) {
				return errors.New(j.Explain(err))
			}
			return err
		}
		j.Report("waiting for the store: " + j.Explain(err))
		retry.Sleep(ctx, outagePause)
	}
}

func (j *Job) runByHand(ctx context.Context, hold *recipes.Hold) error {
	j.Report("running " + j.Unit.Name + " under the lock; a start by hand belongs to no due time")
	_, err := j.runUnit(ctx, hold)
	if err != nil {
		j.Report(err.Error())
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
		j.Report(fmt.Sprintf("running %s for %s", j.Unit.Name, clockTime(due)))
		if result, interrupted = j.runUnit(ctx, hold, "COORDD_DUE="+due.Format(time.RFC3339)); interrupted != nil {
			interrupt()
		}
		return result
	})
	switch {
	case interrupted != nil:
		j.Report(fmt.Sprintf("the run of %s was interrupted, so the next machine repeats it: %v", clockTime(due), interrupted))
		return interrupted
	case err != nil && (!ran || result == nil):
		return err
	case !ran:
		j.Report(fmt.Sprintf("skipped: %s has run for %s already; see 'coordctl jobs %[1]s'", j.Name, clockTime(due)))
	case result != nil:
		j.Report(fmt.Sprintf("the run of %s has failed: %v", clockTime(due), result))
	default:
		j.Report(fmt.Sprintf("the run of %s has succeeded", clockTime(due)))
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
	if err := j.start(ctx, &before); err != nil {
		return nil, err
	}
	j.ready()
	var s bus.Service
	if !poll(ctx, func() bool { s, err = t.look(ctx); return err == nil && s.IsDown() }) {
		return nil, context.Cause(ctx)
	}
	if err := t.feed(); err != nil { // the guard may have ended it
		return nil, err
	}
	return j.outcome(ctx, &before, &s)
}

// outcome is that of runUnit for a service that is down again.
func (j *Job) outcome(ctx context.Context, before, s *bus.Service) (result, interrupted error) {
	asksToEnd := []syscall.Signal{syscall.SIGINT, syscall.SIGTERM, syscall.SIGHUP, syscall.SIGQUIT, syscall.SIGKILL}
	switch {
	case s.Starts == before.Starts:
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
