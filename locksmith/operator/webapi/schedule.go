package webapi

import (
	"context"
	"time"

	"github.com/coordd/coordd/locksmith/operator"
	"github.com/coordd/coordd/locksmith/slots"
	"github.com/coordd/coordd/recipes/input"
)

// This file has the routes that say when machines may reboot: hold and unhold for one machine, and set-schedule for a group.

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
