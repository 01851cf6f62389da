package webapi

import (
	"context"
	"errors"
	"time"

	"github.com/coordd/coordd/locksmith/operator"
	"github.com/coordd/coordd/locksmith/operator/plan"
	"github.com/coordd/coordd/locksmith/slots"
	"github.com/coordd/coordd/recipes/input"
)

// This file has the routes that show groups, and those that change their slots, limits and schedules. Each calls the code that
// locksmithctl calls. The handler has checked that the machine and the reason are there: see [request.rejectMissing].

// Groups are all groups that have keys in the store, by name.
type Groups struct {
	Groups   []*slots.State        `json:"groups"`
	Cluster  slots.Terms           `json:"cluster"`
	Damaged  []*slots.DamagedError `json:"damaged,omitempty"`
	Revision int64                 `json:"revision"`
}

func (q *request) groups(ctx context.Context) (any, error) {
	s, err := q.in.Snapshot(ctx)
	if err != nil {
		return nil, err
	}
	return &Groups{s.States(), s.Terms, s.Damaged, s.Revision}, nil
}

func (q *request) plan(ctx context.Context) (any, error) {
	if q.wantsExcerpt() {
		return q.readPlanExcerpt(ctx)
	}
	return q.reports().Plan(ctx, q.in)
}

func (q *request) updates(ctx context.Context) (any, error) {
	fleet, err := q.in.Snapshot(ctx)
	if err != nil {
		return nil, err
	}

	u := plan.UpdatesOf(fleet, q.Group)
	if q.wantsExcerpt() {
		return q.cutUpdates(u), nil
	}
	return u, nil
}

func (q *request) turns(ctx context.Context) (any, error) {
	fleet, err := q.in.Snapshot(ctx)
	if err != nil {
		return nil, err
	}
	return plan.ReadForecast(ctx, q.in, fleet, time.Now())
}

// explainedMachine is the answer of explain.
type explainedMachine struct {
	*plan.Explanation
	plan.Summary
}

func (q *request) explain(ctx context.Context) (any, error) {
	e, err := plan.Explain(ctx, q.in, q.Machine, time.Now())
	if err != nil {
		return nil, err
	}
	return explainedMachine{e, e.Summary()}, nil
}

func (q *request) history(ctx context.Context) (any, error) {
	if q.Lines < 1 {
		return nil, invalid("lines is %d: give at least 1", q.Lines)
	}
	if q.Cluster {
		return q.in.Fleet.History(ctx, q.Lines)
	}
	return q.in.History(ctx, q.Lines)
}

func (q *request) pause(ctx context.Context) (any, error) {
	return q.actions().Pause(ctx, q.Cluster, q.Reason)
}

func (q *request) resume(ctx context.Context) (any, error) {
	return q.actions().Resume(ctx, q.Cluster, q.Force)
}

func (q *request) setMax(ctx context.Context) (any, error) {
	if q.Max == nil {
		return nil, invalid("max is missing: give the number of machines that may be down at once")
	}
	old, err := q.actions().SetMax(ctx, *q.Max)
	return map[string]int{"old_max": old, "max": *q.Max}, err
}

func (q *request) unlock(ctx context.Context) (any, error) {
	unlocked, err := q.actions().Unlock(ctx, operator.UnlockRequest{Machine: q.Machine, Reason: q.Reason, Fence: q.Fence, Force: q.Force})
	if q.Fence != 0 && errors.Is(err, slots.ErrNotHeld) {
		return nil, errSlotEnded
	}
	return unlocked, err
}

func (q *request) forget(ctx context.Context) (any, error) {
	return q.actions().Forget(ctx, q.Machine, q.Reason)
}

// scheduleFields are the fields of hold and set-schedule. Those that are nil leave their part of the schedule as it is.
type scheduleFields struct {
	For          string    `json:"for"`
	Windows      *[]string `json:"windows"`
	Blackouts    *[]string `json:"blackouts"`
	PauseBetween *string   `json:"pause_between"`
}

func (q *request) hold(ctx context.Context) (any, error) {
	length, err := input.RetentionUpTo(q.For, slots.MaxDuration)
	if err != nil {
		return nil, invalid("for: %v", err)
	}
	return q.actions().Hold(ctx, q.Machine, length, q.Reason, q.Force)
}

func (q *request) unhold(ctx context.Context) (any, error) {
	return q.actions().Unhold(ctx, q.Machine)
}

// changedSchedule is the answer of set-schedule.
type changedSchedule struct {
	slots.Schedule
	operator.Remarks
}

func (q *request) setSchedule(ctx context.Context) (_ any, err error) {
	if q.Windows == nil && q.Blackouts == nil && q.PauseBetween == nil {
		return nil, invalid("give windows, blackouts or pause_between")
	}

	var pause time.Duration
	if q.PauseBetween != nil {
		if pause, err = input.UnambiguousDuration(*q.PauseBetween); err != nil {
			return nil, invalid("pause_between: %v", err)
		}
	}

	changed, err := q.actions().ChangePolicy(ctx, false, func(_ *slots.Policy, s *slots.Schedule) bool {
		if q.Windows != nil {
			s.Windows = *q.Windows
		}
		if q.Blackouts != nil {
			s.Blackouts = *q.Blackouts
		}
		if q.PauseBetween != nil {
			s.PauseBetweenSeconds = int64((pause + time.Second - 1) / time.Second) // rounded up
		}
		return true
	})
	if err != nil {
		return nil, err
	}
	return changedSchedule{changed.Schedule, changed.Remarks}, nil
}
