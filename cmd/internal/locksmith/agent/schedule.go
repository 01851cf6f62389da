package agent

import (
	"context"
	"errors"
	"strings"
	"time"

	"github.com/coordd/coordd/locksmith/slots"
	"github.com/coordd/coordd/locksmith/window"
)

// The store enforces the schedule of the group, in the grant and in the brakes. The agent has a copy for what only it can do:
// it stays out of the queue meanwhile, fits the reboot into the time that both schedules allow, and tells when that is.

// groupSchedulePoll is how often a machine in the queue reads the schedule. Each release of a slot may wake it.
const groupSchedulePoll = time.Minute

// readGroupSchedule brings the copy up to date, unless the machine has a slot. After an error the last one stays.
func (a *Agent) readGroupSchedule(ctx context.Context, now time.Time) {
	if a.slot != nil || a.state == Queued && now.Sub(a.groupScheduleAt).Abs() < groupSchedulePoll {
		return
	}
	a.groupScheduleAt = now
	a.warn("cannot read the schedule of the group", a.inStore(ctx, func(ctx context.Context) error {
		terms, err := a.Group.Terms(ctx)
		if err == nil {
			a.groupSchedule = terms.Schedule
		}
		return err
	}))
}

// doubtGroupSchedule makes the next check read the schedule if a refusal shows that the copy is out of date.
func (a *Agent) doubtGroupSchedule(refusal error) {
	if r, ok := errors.AsType[*slots.RefusedError](refusal); ok && (r.Kind == slots.RefusedClosed || r.Kind == slots.RefusedOnHold) {
		a.groupScheduleAt = time.Time{}
	}
}

// whyClosed returns why the schedules forbid a reboot now, or "".
func (a *Agent) whyClosed(now time.Time) string {
	v := Window(a.Schedule, &a.groupSchedule, a.Self.ID, now, a.wantedSince)
	a.opens = v.Next
	if v.Open {
		return ""
	}
	a.Metrics.blocked.WithLabelValues("window").Inc()
	return closedBecause(v)
}

func closedBecause(v window.Verdict) string {
	why, _, _ := strings.Cut(v.Why, "; opens ") // the time that is left would change at every check
	return why
}

// Window says whether a machine may begin a reboot, by its own schedule and that of its group. If not, the reason is a
// sentence that says which of them forbids it.
func Window(own *window.Schedule, group *slots.Schedule, id string, now, wantedSince time.Time) window.Verdict {
	both, err := group.For(id, own, now)
	if err != nil {
		return window.Verdict{Why: "the group's window is closed: " + err.Error()}
	}
	v := both.At(now, wantedSince)
	if v.Open {
		return v
	}
	alone, hold := own.At(now, wantedSince), group.HoldOf(id, now)
	switch {
	case v.Next.IsZero() && (alone.Open || !alone.Next.IsZero()):
		v.Why = "the group's window never leaves time for a reboot: compare it with this machine's windows and expected_duration"
	case hold != nil:
		v.Why = hold.String()
	case alone.Open:
		v.Why = "the group's window is " + v.Why
	default:
		v.Why = "the window is " + v.Why
	}
	return v
}
