package webapi

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/coordd/coordd/locksmith/internal/operator/plan"
	"github.com/coordd/coordd/locksmith/slots"
)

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
	if q.Machine == "" {
		return nil, errNoMachine
	}
	return plan.Explain(ctx, q.in, q.Machine, time.Now())
}

func (q *request) history(ctx context.Context) (any, error) {
	if q.Lines < 1 {
		return nil, invalid("lines is %d: give at least 1", q.Lines)
	}
	return q.of.History(ctx, q.Lines)
}

func (q *request) pause(ctx context.Context) (any, error) {
	if q.Reason == "" {
		return nil, errNoReason
	}
	p := slots.Pause{By: q.by, Reason: q.Reason, Since: time.Now().UTC()}
	return q.reports().PauseGroup(ctx, q.in, q.Cluster, p)
}

func (q *request) resume(ctx context.Context) (any, error) {
	t, err := q.of.Terms(ctx)
	was := t.Standing
	if err != nil || was.Pause == nil && was.Failures == 0 {
		return was, err
	}
	return was, q.of.Resume(ctx, q.by, time.Now())
}

func (q *request) setMax(ctx context.Context) (any, error) {
	if q.Max == nil {
		return nil, invalid("max is missing: give the number of machines that may be down at once")
	}
	old, err := q.in.SetMax(ctx, *q.Max)
	return map[string]int{"old_max": old, "max": *q.Max}, err
}

func (q *request) unlock(ctx context.Context) (any, error) {
	switch {
	case q.Machine == "":
		return nil, errNoMachine
	case q.Reason == "":
		return nil, errNoReason
	}
	slot, err := plan.FindSlot(ctx, q.in, q.Machine)
	if damaged, ok := errors.AsType[*slots.DamagedError](err); ok && q.Force {
		removed := map[string]string{"id": q.Machine, "error": damaged.Error()}
		return removed, q.in.RemoveDamaged(ctx, damaged, q.by, q.Reason, time.Now())
	}
	if err != nil {
		return nil, err
	}
	if q.Fence != 0 && q.Fence != slot.Fence() {
		return nil, fmt.Errorf("%w: fence %d was followed by %d", slots.ErrNotHeld, q.Fence, slot.Fence())
	}
	return slot.Record, slot.Unlock(ctx, q.by, q.Reason, time.Now())
}

func (q *request) forget(ctx context.Context) (any, error) {
	switch {
	case q.Machine == "":
		return nil, errNoMachine
	case q.Reason == "":
		return nil, errNoReason
	}
	return plan.Forget(ctx, q.in, q.Machine, q.by, q.Reason, time.Now())
}
