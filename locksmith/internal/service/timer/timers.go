package timer

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/coordd/coordd/locksmith/internal/host/unitname"
	"github.com/coordd/coordd/locksmith/internal/service/unit"
	"github.com/coordd/coordd/locksmith/internal/systemd"
	"github.com/coordd/coordd/recipes"
	"github.com/coordd/coordd/recipes/input"
	"github.com/coordd/coordd/recipes/schedule"
)

// timers is the state of the active timers of a service.
type timers struct {
	times        *schedule.Schedule // nil if there is no such timer
	isRunning    bool               // one has queued the start of the service
	isPersistent bool               // one makes up for a start that was missed
	fired        uint64             // when one has last fired, see systemd.Timer
	since        time.Time          // when the last one was started
	delay        time.Duration      // the most by which one fires after a due time
}

func (t timers) startAt(now time.Time) recipes.JobStart {
	return recipes.JobStart{Schedule: t.times, Delay: t.delay, Time: now, Since: t.since}
}

// refreshTimers reads the timers again, because an operator may have changed them.
func (j *Job) refreshTimers(ctx context.Context, s *systemd.Unit) error {
	t, err := j.readTimers(ctx, s)
	if err != nil {
		return err
	}
	t.fired = max(t.fired, j.timers.fired) // a timer forgets that when it restarts
	j.timers = t
	j.armWakeUp(ctx)
	return nil
}

func (j *Job) readTimers(ctx context.Context, s *systemd.Unit) (all timers, err error) {
	ctx, cancel := context.WithTimeout(ctx, unit.CallTimeout)
	defer cancel()
	var events []string
	for _, name := range slices.Sorted(slices.Values(s.Triggers)) {
		if !unitname.IsTimer(name) {
			continue
		}
		t, err := j.Systemd.Timer(ctx, name)
		switch {
		case err != nil:
			return all, fmt.Errorf("status of %s: %w", name, err)
		case !t.IsActive():
		case len(t.Calendar) == 0:
			return all, fmt.Errorf("%w %s: %s has no OnCalendar=, so the machines share no due times", unit.ErrUnfit, j.Unit.Name, name)
		default:
			events = append(events, t.Calendar...)
			all.fired = max(all.fired, t.Fired)
			all.isRunning = all.isRunning || t.AwaitsItsUnit()
			all.isPersistent = all.isPersistent || t.IsPersistent
			all.delay = max(all.delay, t.Delay)
			if t.StartedAt.After(all.since) {
				all.since = t.StartedAt
			}
		}
	}
	if len(events) == 0 {
		return all, nil
	}
	all.times, err = schedule.Parse(strings.Join(events, ";"), j.Zone)
	if err != nil {
		return all, fmt.Errorf("%w %s: OnCalendar=: %w", unit.ErrUnfit, j.Unit.Name, err)
	}
	return all, nil
}

// owe reports whether the job must run for its latest due time without a start by the timers. All machines that ran it or waited
// for it may have rebooted since they fired.
func (t timers) owe(job *recipes.Job, now time.Time) bool {
	due := t.times.Due(now)
	unfinished := []recipes.RunResult{recipes.RunRunning, recipes.RunInterrupted, recipes.RunLost, recipes.RunUnstarted, recipes.RunPostponed}
	last := job.LastScheduled()
	isBegun := !last.Due.Before(due) && slices.Contains(unfinished, last.Result)
	isMissed := job.IsDue(now) && !due.After(now)
	return isBegun || mayBeSkipped(due) || (isMissed && (t.isPersistent || isRepeated(due)))
}

// isRepeated reports whether the clocks show a due time twice. systemd fires a timer for only one of the two.
func isRepeated(due time.Time) bool {
	_, offset := due.Zone()
	wall := due.UTC().Add(time.Duration(offset) * time.Second)
	first, _ := input.AtWall(wall, due.Location(), false)
	last, _ := input.AtWall(wall, due.Location(), true)
	return !first.Equal(last)
}

// mayBeSkipped reports whether the clocks go forward at a due time. It may then stand for a time that they skip, and systemd does
// not fire a timer for that.
func mayBeSkipped(due time.Time) bool {
	_, before := due.Add(-time.Second).Zone()
	_, after := due.Zone()
	return after > before
}

// wakeUpMargin is how long after its latest time a timer counts as not having fired.
const wakeUpMargin = 30 * time.Second

// nextWakeUp returns when lock-timer@ must start if the timers do not fire for their next due time, or the zero time.
func (t timers) nextWakeUp(now time.Time) time.Time {
	if t.times == nil {
		return time.Time{}
	}
	next := t.times.Next(now)
	if next.IsZero() || mayBeSkipped(next) || isRepeated(next) {
		return next
	}
	return next.Add(t.delay + wakeUpMargin)
}

// isMakingUpForClocks reports whether now is the time of a wake-up that stands in for the timer at a change of the clocks.
func (t timers) isMakingUpForClocks(now time.Time) bool {
	if t.times == nil {
		return false
	}
	due := t.times.Due(now)
	return now.Sub(due) < wakeUpMargin && (mayBeSkipped(due) || isRepeated(due))
}

// armWakeUp makes systemd start lock-timer@ if the timers do not: the clocks have changed, or OnCalendar= has, and a daemon-reload
// tells nobody. See catchUp. Each start of the job postpones the wake-up, so it rarely happens.
func (j *Job) armWakeUp(ctx context.Context) {
	at := j.timers.nextWakeUp(time.Now())
	if at.IsZero() || at.Equal(j.wakeAt) {
		return
	}
	ctx, cancel := context.WithTimeout(ctx, unit.CallTimeout)
	defer cancel()
	if err := j.Systemd.StartAt(ctx, "lock-wake-"+j.Short(), j.self(), at); err != nil {
		j.report(fmt.Sprintf("Warning: nothing starts this unit if the timer has not fired by %s: %v", unit.ClockTime(at), err))
		return
	}
	j.wakeAt = at
}
