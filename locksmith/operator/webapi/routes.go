package webapi

import (
	"context"
	"errors"
	"time"

	"github.com/coordd/coordd/locksmith/operator"
	"github.com/coordd/coordd/locksmith/operator/plan"
	"github.com/coordd/coordd/locksmith/slots"
)

// This file has the routes that show groups, and those that change their slots and limits. Each calls the code that locksmithctl calls.
// The handler has checked that the machine and the reason are there: see [request.rejectMissing].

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

func (q *request) turns(ctx context.Context) (any, error) {
	return plan.ReadForecast(ctx, q.in, time.Now())
}

func (q *request) explain(ctx context.Context) (any, error) {
	return plan.Explain(ctx, q.in, q.Machine, time.Now())
}

func (q *request) history(ctx context.Context) (any, error) {
	if q.Lines < 1 {
		return nil, invalid("lines is %d: give at least 1", q.Lines)
	}
	return q.of.History(ctx, q.Lines)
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
