package timer

import (
	"context"
	"errors"
	"time"

	"github.com/coordd/coordd/locksmith/internal/host/unitname"
	"github.com/coordd/coordd/locksmith/internal/service/unit"
	"github.com/coordd/coordd/locksmith/internal/systemd"
)

// systemd makes the start of a job wait for lock-timer@ only until that unit is ready. Each later start, also one by Restart=,
// waits for lock-wait@ instead: until this holder lets it pass, or has ended. In the second case, lock-wait@ starts the next holder.
// So one permit is good for one run, although the job's unit has no command of ours that could use it up.

// waitingFile is made by lock-wait@ when it begins to wait.
const waitingFile = "waiting"

// awaitUnit reads the state of a unit, however long systemd is away.
func (j *Job) awaitUnit(ctx context.Context, name string) (u systemd.Unit, err error) {
	unit.Poll(ctx, func() bool {
		u, err = j.ReadOf(ctx, name)
		return !systemd.IsUnanswered(err)
	})
	return u, err
}

// isStartedAgain reports whether somebody has queued a start since the run that has just ended.
func (j *Job) isStartedAgain(ctx context.Context) bool {
	s, err := j.awaitUnit(ctx, j.Unit.Name)
	return err == nil && j.HasWaitingStart(ctx, &s)
}

// passStart ends lock-wait@, so that the start behind it goes on to the gate. Without the permit, systemd skips it there.
func (j *Job) passStart(ctx context.Context) error {
	before, err := j.awaitUnit(ctx, j.WaitUnit())
	if err != nil {
		return err
	}
	if err := j.Systemd.Stop(ctx, j.WaitUnit()); err != nil {
		return err
	}

	unit.Poll(ctx, func() bool {
		now, err := j.ReadOf(ctx, j.WaitUnit())
		return err == nil && (now.IsDown() || now.Starts != before.Starts)
	})
	return ctx.Err()
}

// isStartByTimer reports whether a timer has queued the start of the job, or has fired while that start waited.
// Before systemd 252, nothing tells that, and the result is the caller's conclusion from the state of the timers.
func (j *Job) isStartByTimer(ctx context.Context, conclusion bool) (bool, error) {
	var trigger string
	var err error
	unit.Poll(ctx, func() bool {
		call, cancel := context.WithTimeout(ctx, unit.CallTimeout)
		defer cancel()
		trigger, err = j.Systemd.Trigger(call, j.Unit.Name)
		return !systemd.IsUnanswered(err)
	})

	if errors.Is(err, systemd.ErrNoActivationDetails) {
		return conclusion, nil
	}
	return unitname.IsTimer(trigger), err
}

// skipServedStart lets the gate skip a waiting start whose due time is settled or postponed: one by the timer, or the restart
// of an interrupted run. The next holder could take it for a start by hand, and run the job once more.
func (j *Job) skipServedStart(ctx context.Context) error {
	s, err := j.awaitUnit(ctx, j.Unit.Name)
	if err != nil {
		return err
	}
	isByTimer, err := j.isStartByTimer(ctx, j.timers.fired > max(j.servedFired, s.MainExited))
	if err != nil {
		return err
	}
	if isByTimer && j.isDueAgain() { // that start is not served yet
		return nil
	}

	isServed := j.isRestarted || isByTimer
	j.isRestarted = false
	j.servedFired = j.timers.fired
	if !s.HasJob || !isServed {
		return nil
	}
	return j.passStart(ctx)
}

// maxPullInTime is how long after a timer has fired systemd starts lock-timer@.
const maxPullInTime = 5 * time.Second

// isPulledInByTimer reports whether this process belongs to a start of s by the timer. systemd may have dropped that start already,
// because a required unit has failed.
func (j *Job) isPulledInByTimer(ctx context.Context, s *systemd.Unit) bool {
	self, err := j.awaitUnit(ctx, j.self())
	return err == nil && j.timers.fired > s.Starts && self.Starts < j.timers.fired+uint64(maxPullInTime.Microseconds())
}
