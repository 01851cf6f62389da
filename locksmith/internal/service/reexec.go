package service

import (
	"context"
	"errors"
	"time"

	"github.com/coordd/coordd/locksmith/internal/host/bus"
)

// retryingSystemd repeats the calls on which the run of a job depends. systemd leaves the bus during a daemon-reexec, which
// upgrades of packages cause at any time.
type retryingSystemd struct{ Systemd }

// isUnanswered reports whether systemd was away for longer than one call waits.
func isUnanswered(err error) bool { return bus.IsAway(err) || errors.Is(err, context.DeadlineExceeded) }

// awaitUnit reads the state of a unit, however long systemd is away.
func (j *Job) awaitUnit(ctx context.Context, name string) (c bus.Component, err error) {
	poll(ctx, func() bool {
		c, err = j.readOf(ctx, name)
		return !isUnanswered(err)
	})
	return c, err
}

// untilAnswered repeats a call for as long as systemd is away and ctx lasts.
func untilAnswered[T any](ctx context.Context, call func() (T, error)) (result T, err error) {
	poll(ctx, func() bool {
		result, err = call()
		return !bus.IsAway(err)
	})
	return result, err
}

func (s retryingSystemd) Component(ctx context.Context, name string) (bus.Component, error) {
	return untilAnswered(ctx, func() (bus.Component, error) { return s.Systemd.Component(ctx, name) })
}

func (s retryingSystemd) Timer(ctx context.Context, name string) (bus.Timer, error) {
	return untilAnswered(ctx, func() (bus.Timer, error) { return s.Systemd.Timer(ctx, name) })
}

func (s retryingSystemd) State(ctx context.Context) (string, error) {
	return untilAnswered(ctx, func() (string, error) { return s.Systemd.State(ctx) })
}

func (s retryingSystemd) Start(ctx context.Context, unit string) error {
	_, err := untilAnswered(ctx, func() (struct{}, error) { return struct{}{}, s.Systemd.Start(ctx, unit) })
	return err
}

func (s retryingSystemd) Stop(ctx context.Context, unit string) error {
	_, err := untilAnswered(ctx, func() (struct{}, error) { return struct{}{}, s.Systemd.Stop(ctx, unit) })
	return err
}

func (s retryingSystemd) ResetFailed(ctx context.Context, unit string) error {
	_, err := untilAnswered(ctx, func() (struct{}, error) { return struct{}{}, s.Systemd.ResetFailed(ctx, unit) })
	return err
}

func (s retryingSystemd) StartAt(ctx context.Context, name, unit string, at time.Time) error {
	_, err := untilAnswered(ctx, func() (struct{}, error) { return struct{}{}, s.Systemd.StartAt(ctx, name, unit, at) })
	return err
}
