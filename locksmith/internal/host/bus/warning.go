package bus

import (
	"context"
	"errors"
	"fmt"
	"math"
	"time"

	"github.com/coordd/coordd/recipes/human"
)

// ErrScheduled says that another shutdown is scheduled.
var ErrScheduled = errors.New("another shutdown is scheduled")

// Warn asks logind to tell all logged-in users when the machine will reboot, and why. logind tells them at once if the
// reboot is less than 15 minutes ahead.
//
// logind only announces scheduled shutdowns. So Warn schedules one as a dry run, and cancels it at once: a restarted
// logind would remember the shutdown, but not that it was a dry run, and would execute it.
//
// If another shutdown is scheduled, Warn changes nothing and returns ErrScheduled.
func (l Logind) Warn(ctx context.Context, why string, at time.Time) error {
	return l.announce(ctx, why, at, true)
}

// Unwarn tells all logged-in users that the reboot at that time is cancelled. If another shutdown is scheduled, it
// tells them nothing.
func (l Logind) Unwarn(ctx context.Context, at time.Time) error {
	if err := l.announce(ctx, "", at, false); !errors.Is(err, ErrScheduled) {
		return err
	}
	return nil
}

// announce schedules a dry run and cancels it. With isOn logind announces the schedule, otherwise the cancellation.
// logind has only one scheduled shutdown, so a placeholder must be scheduled again.
func (Logind) announce(ctx context.Context, text string, at time.Time, isOn bool) error {
	kind, scheduled, err := scheduledShutdown(ctx)
	if err != nil {
		return err
	}
	isLeftOver := scheduled.UnixMicro() == at.UnixMicro() // an earlier attempt could not cancel its dry run
	if kind != "" && !isLeftOver && !isPlaceholder(scheduled) {
		return fmt.Errorf("logind: %w: %s at %s", ErrScheduled, kind, human.Time(scheduled.UTC()))
	}
	if err := setWall(ctx, text, isOn); err != nil {
		return err
	}
	err = scheduleDryRun(ctx, at)
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), callTimeout) // even if the caller's ctx has ended
	defer cancel()
	err = errors.Join(err, cancelScheduled(ctx, text, !isOn))
	if isPlaceholder(scheduled) {
		err = errors.Join(err, schedulePlaceholder(ctx))
	}
	return err
}

// setWall sets the message to logged-in users. It lasts until logind is restarted.
func setWall(ctx context.Context, text string, enable bool) error {
	return logind.Call(ctx, "SetWallMessage", []any{text, enable})
}

func scheduleDryRun(ctx context.Context, at time.Time) error {
	return logind.Call(ctx, "ScheduleShutdown", []any{"dry-reboot", uint64(at.UnixMicro())})
}

// cancelScheduled cancels the scheduled shutdown, and leaves text as the message of later ones.
func cancelScheduled(ctx context.Context, text string, tellUsers bool) error {
	return errors.Join(
		setWall(ctx, text, tellUsers),
		logind.Call(ctx, "CancelScheduledShutdown", nil, new(bool)),
		setWall(ctx, text, true))
}

// Scheduled returns the shutdown that shutdown(8) or Warn has scheduled: its kind (reboot, poweroff, halt, …) and its
// time, or "" if there is none. A request for a reboot ends any scheduled shutdown.
func (Logind) Scheduled(ctx context.Context) (kind string, at time.Time, err error) {
	if kind, at, err = scheduledShutdown(ctx); isPlaceholder(at) {
		return "", time.Time{}, nil
	}
	return kind, at, err
}

// scheduledShutdown is Scheduled that also returns a placeholder.
func scheduledShutdown(ctx context.Context) (kind string, at time.Time, err error) {
	var scheduled struct { // (st)
		Kind string
		At   uint64 // µs since 1970
	}
	if err := logind.Property(ctx, "ScheduledShutdown", &scheduled); err != nil {
		return "", time.Time{}, err
	}
	if scheduled.Kind == "" || scheduled.At == 0 || scheduled.At == math.MaxUint64 { // after a cancelled reboot, logind keeps the kind
		return "", time.Time{}, nil
	}
	return scheduled.Kind, time.UnixMicro(int64(scheduled.At)), nil
}
