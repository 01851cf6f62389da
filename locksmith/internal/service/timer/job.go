package timer

import (
	"context"
	"errors"
	"fmt"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/coordd/coordd/locksmith/internal/service/unit"
	"github.com/coordd/coordd/locksmith/internal/systemd"
	"github.com/coordd/coordd/proto/coordv1"
	"github.com/coordd/coordd/proto/storeerr"
	"github.com/coordd/coordd/recipes"
	"github.com/coordd/coordd/recipes/admin"
	"github.com/coordd/coordd/recipes/retry"
)

// fullPause is the time between two tries of a job in a full store.
const fullPause = 30 * time.Second

// Job runs the service of a timer on one machine for each due time. The start of that service waits until the Job is ready, and
// is skipped unless it has the permit then.
type Job struct {
	unit.Holder
	Zone *time.Location // of a timer that names none

	isReady       bool
	isUnsupported bool // see checkSupport
	lastLine      string
	succeeded     time.Time // the due time of the last successful run

	timers      timers    // as they were last read
	servedFired uint64    // timers.fired before the start that waits in lock-wait@
	isByHand    bool      // a person has queued the start that waits
	isRestarted bool      // the start that waits has followed the interruption of a scheduled run
	isExtra     bool      // the start is by hand, and has found no open due time
	servedUntil time.Time // only later due times need another run
	wakeAt      time.Time // see armWakeUp
}

// self returns the unit of this process.
func (j *Job) self() string { return unit.TimerTemplate + "@" + j.Unit.Name }

// Run serves the start that is queued, and those that become due meanwhile. It waits for the lock through outages.
// Without a queued start, as at a boot, it repeats a run that was interrupted.
func (j *Job) Run(ctx context.Context) error {
	if err := j.HoldBackStarts(); err != nil {
		return err
	}
	for {
		err := j.claimAndServe(ctx)
		if j.isReady || !systemd.IsUnanswered(err) || !retry.Sleep(ctx, unit.OutagePause) {
			return err
		}
		j.report("waiting for systemd: " + err.Error())
	}
}

func (j *Job) claimAndServe(ctx context.Context) error {
	release, err := j.Claim(ctx, unit.TimerTemplate)
	if err != nil {
		return err
	}
	defer release()
	err = j.serve(ctx)
	if errors.Is(err, unit.ErrUnfit) {
		return j.refuse(ctx, err)
	}
	if ctx.Err() != nil && !j.isReady { // the queued start must not outlive the condition
		return j.BeginStop(context.WithoutCancel(ctx))
	}
	if err != nil && !errors.Is(err, errNotRun) && ctx.Err() == nil {
		return err
	}
	j.ready()
	return nil
}

func (j *Job) serve(ctx context.Context) error {
	if err := j.CheckFit(ctx, unit.TimerTemplate); err != nil {
		return err
	}
	s, err := j.Read(ctx)
	if err != nil {
		return err
	}
	if err := j.refreshTimers(ctx, &s); err != nil {
		return err
	}
	if err := j.checkSupport(ctx, &s); err != nil {
		return err
	}
	j.warn(ctx, &s, j.timers)
	if !s.HasJob {
		if err := j.checkAccess(ctx); err != nil {
			return err
		}
	}
	s, err = j.Read(ctx) // a timer may have fired meanwhile
	j.servedFired = j.timers.fired
	switch {
	case err != nil:
		return err
	case !s.HasStopped():
		j.report(j.Unit.Name + " runs already, without the lock")
		return nil
	case !s.HasJob && !j.isPulledInByTimer(ctx, &s):
		j.ready()
		return j.catchUp(ctx, &s)
	}
	if err := j.refreshTimers(ctx, &s); err != nil { // only a read after the start tells who has queued it
		return err
	}
	isByTimer, err := j.isStartByTimer(ctx, j.timers.isRunning)
	if err != nil {
		return err
	}
	j.isByHand = s.HasJob && !isByTimer
	return j.serveStarts(ctx, &s)
}

func (j *Job) ready() {
	if !j.isReady {
		j.isReady = true
		j.Ready()
	}
}

// catchUp runs the job if no timer will fire for a run that it needs. It also serves a timer that fires meanwhile.
func (j *Job) catchUp(ctx context.Context, s *systemd.Unit) error {
	before := j.timers
	if before.times == nil {
		j.report("no timer of " + j.Unit.Name + " is active")
		return nil
	}
	var job recipes.Job
	err := j.throughOutages(ctx, func(client *clientv3.Client, session *recipes.Session) (err error) {
		if err := j.storeSchedule(ctx, session); err != nil {
			return err
		}
		job, err = recipes.ReadJob(ctx, client, j.Name)
		return err
	})
	if err != nil {
		return err
	}
	if err := j.refreshTimers(ctx, s); err != nil {
		return err
	}
	if j.timers.times == nil || (j.timers.fired == before.fired && !before.owe(&job, time.Now())) {
		j.report("nothing to do until the timer fires")
		return nil
	}
	return j.serveStarts(ctx, s)
}

// serveStarts serves one start, and then the due times that pass before this process ends: systemd merges the timer's starts
// with one that waits or runs. So this process is its own later start, and does not give up in an outage.
func (j *Job) serveStarts(ctx context.Context, s *systemd.Unit) error {
	for j.isByHand || j.timers.times != nil {
		start := j.timers.startAt(time.Now())
		j.isExtra = j.isByHand
		err := j.throughOutages(ctx, func(client *clientv3.Client, session *recipes.Session) error {
			return j.serveStart(ctx, client, session, s, start)
		})
		j.isByHand = false
		switch {
		case errors.Is(err, recipes.ErrPostponed):
			if err := j.waitWhileGoingDown(ctx, s); err != nil {
				return err
			}
		case errors.Is(err, errNotRun) && !j.isExtra && j.isStartedAgain(ctx):
			j.isRestarted = true
		case err != nil:
			return err
		case !j.isDueAgain():
			return j.skipServedStart(ctx)
		}
	}
	return j.skipServedStart(ctx)
}

// waitWhileGoingDown also returns for a new start. It leaves no start queued, because systemd would merge that of a hook with it.
func (j *Job) waitWhileGoingDown(ctx context.Context, s *systemd.Unit) error {
	j.ready()
	if err := j.skipServedStart(ctx); err != nil {
		return err
	}
	var isStarted bool
	isOver := func() bool {
		isStarted = j.isStartedAgain(ctx)
		return isStarted || !j.Dir.IsGoingDown(time.Now())
	}
	if !unit.Poll(ctx, isOver) {
		return ctx.Err()
	}
	if err := j.refreshTimers(ctx, s); err != nil {
		return err
	}
	isByTimer, err := j.isStartByTimer(ctx, j.timers.fired != j.servedFired)
	j.isByHand = isStarted && !isByTimer
	return err
}

func (j *Job) isDueAgain() bool {
	return j.timers.times != nil && j.timers.times.Latest(time.Now()).After(j.servedUntil)
}

// serveStart waits for the lock, and runs the service if it should. The end of the session releases the lock.
func (j *Job) serveStart(
	ctx context.Context, client *clientv3.Client, session *recipes.Session, s *systemd.Unit, start recipes.JobStart,
) error {
	hold, err := j.lock(ctx, session, start)
	if err != nil {
		return err
	}
	if err := j.refreshTimers(ctx, s); err != nil {
		return err
	}
	if j.timers.times != nil {
		start = j.timers.startAt(start.Time)
	}
	j.servedUntil = time.Now()
	if err := j.reconsiderStartByHand(ctx, client, session, hold); err != nil {
		return err
	}
	if j.isExtra {
		err = j.runByHand(ctx, hold)
	} else {
		err = j.runIfDue(ctx, hold, start)
	}
	if err != nil {
		return err
	}
	if err := j.refreshTimers(ctx, s); err != nil { // an error would repeat the run, or fail this unit after it
		j.report("Warning: " + err.Error())
	}
	j.announce(ctx, session)
	return nil
}

// reconsiderStartByHand gives a start by hand to the latest due time, if the timer has fired during the wait for the lock, or
// if that time is still open.
func (j *Job) reconsiderStartByHand(
	ctx context.Context, client *clientv3.Client, session *recipes.Session, hold *recipes.Hold,
) error {
	if !j.isExtra || j.timers.times == nil {
		return nil
	}

	isByTimer, err := j.isStartByTimer(ctx, false)
	if err != nil {
		return err
	}
	if isByTimer {
		j.isByHand, j.isExtra = false, false
		return nil
	}

	j.announce(ctx, session)
	job, _ := recipes.ReadJob(hold.Context(), client, j.Name) // without an answer, nothing is known to be due
	j.isExtra = !job.IsDue(j.servedUntil)
	return nil
}

// lock waits for the lock. A start that is superseded waits again as the start of the latest due time, so that this machine can
// still take over.
func (j *Job) lock(ctx context.Context, session *recipes.Session, start recipes.JobStart) (*recipes.Hold, error) {
	mutex := recipes.NewMutex(session, j.Name, &recipes.MutexOptions{Reason: j.Unit.Name})
	if j.isExtra {
		j.report(fmt.Sprintf("waiting for the lock %s, for a start by hand", j.Name))
		return mutex.Lock(ctx)
	}
	for {
		start.Time = time.Now()
		j.report(fmt.Sprintf("waiting for the lock %s, for the run of %s", j.Name, unit.ClockTime(start.Due(start.Time))))
		hold, err := start.Lock(ctx, mutex)
		if !errors.Is(err, recipes.ErrSuperseded) {
			return hold, err
		}
	}
}

// announce stores the schedule of the timers. If that fails, the next start does it.
func (j *Job) announce(ctx context.Context, session *recipes.Session) {
	if j.timers.times == nil {
		return
	}
	ctx, cancel := context.WithTimeout(ctx, unit.StoreTimeout)
	defer cancel()
	if err := j.storeSchedule(ctx, session); err != nil {
		j.report("Warning: cannot store the schedule: " + j.Explain(err))
	}
}

// storeSchedule takes back the refusal of this machine, unless the job is still not supported.
func (j *Job) storeSchedule(ctx context.Context, session *recipes.Session) error {
	if err := j.timers.startAt(time.Now()).Announce(ctx, session, j.Name); err != nil {
		return err
	}
	if j.isUnsupported {
		return admin.RefuseJob(ctx, session, j.Name)
	}
	return nil
}

// throughOutages calls f in one session after the other, for as long as the store is away or full.
func (j *Job) throughOutages(ctx context.Context, f func(*clientv3.Client, *recipes.Session) error) error {
	for {
		err, pause := j.InSession(ctx, f), unit.OutagePause
		switch {
		case err == nil || ctx.Err() != nil:
			return err
		case coordv1.LacksSpace(err):
			pause = fullPause
		case storeerr.IsPermanent(err):
			return errors.New(j.Explain(err))
		case !recipes.IsOutage(err) && !errors.Is(err, unit.ErrInDanger):
			return err
		}
		j.report(j.OutageText(err))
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
