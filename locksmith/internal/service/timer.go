package service

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/coordd/coordd/locksmith/internal/host/bus"
	"github.com/coordd/coordd/recipes"
	"github.com/coordd/coordd/recipes/schedule"
)

// timers is the state of the active timers of a service.
type timers struct {
	times        *schedule.Schedule // nil if there is no such timer
	isRunning    bool               // one has queued the start of the service
	isPersistent bool               // one makes up for a start that was missed
	fired        uint64             // changes when one fires
}

func (j *Job) readTimers(ctx context.Context, s *bus.Component) (all timers, err error) {
	ctx, cancel := context.WithTimeout(ctx, callTimeout)
	defer cancel()
	var events []string
	for _, name := range slices.Sorted(slices.Values(s.Triggers)) {
		if !strings.HasSuffix(name, ".timer") {
			continue
		}
		t, err := j.Systemd.Timer(ctx, name)
		switch {
		case err != nil:
			return all, fmt.Errorf("status of %s: %w", name, err)
		case t.Active != "active":
		case len(t.Calendar) == 0:
			return all, fmt.Errorf("%w %s: %s has no OnCalendar=, so the machines share no due times", ErrUnfit, j.Unit.Name, name)
		default:
			events, all.fired = append(events, t.Calendar...), all.fired+t.Fired
			all.isRunning, all.isPersistent = all.isRunning || t.Sub == "running", all.isPersistent || t.IsPersistent
		}
	}
	if len(events) > 0 {
		all.times, err = schedule.Parse(strings.Join(events, ";"), j.Zone)
	}
	return all, err
}

// owe reports whether the job must run for its latest due time without a start by the timers. All machines that ran it or waited
// for it may have rebooted since they fired.
func (t timers) owe(job *recipes.Job, now time.Time) bool {
	due := t.times.Due(now)
	unfinished := []recipes.RunResult{recipes.RunRunning, recipes.RunInterrupted, recipes.RunLost}
	isBegun := len(job.Runs) > 0 && job.Runs[0].Due.Equal(due) && slices.Contains(unfinished, job.Runs[0].Result)
	isOverdue := !job.Next.IsZero() && !job.Next.After(due) && !due.After(now)
	return isBegun || isOverdue && t.isPersistent || mayBeSkipped(due)
}

// mayBeSkipped reports whether the clocks go forward at a due time. It may then stand for a time that they skip, and systemd does
// not fire a timer for that.
func mayBeSkipped(due time.Time) bool {
	_, before := due.Add(-time.Second).Zone()
	_, after := due.Zone()
	return after > before
}

// coverClockChange makes systemd start lock-timer@ itself if the timer may skip the next due time: see catchUp.
func (j *Job) coverClockChange(ctx context.Context, times *schedule.Schedule) {
	after := time.Now()
	if due := times.Due(after); due.After(after) { // this start is early
		after = due
	}
	next := times.Next(after)
	if !mayBeSkipped(next) {
		return
	}
	ctx, cancel := context.WithTimeout(ctx, callTimeout)
	defer cancel()
	if err := j.Systemd.StartAt(ctx, "lock-clock-change-"+j.short(), timerTemplate+"@"+j.Unit.Name, next); err != nil {
		j.report(fmt.Sprintf("Warning: the clocks may skip the next due time, and there is no timer for %s: %v", clockTime(next), err))
	}
}
