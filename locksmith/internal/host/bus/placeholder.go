package bus

import (
	"context"
	"errors"
	"time"
)

// "shutdown -c" only cancels a scheduled shutdown, and logind sends no signal for it. So while an agent prepares
// a reboot, it keeps a placeholder scheduled and checks that it is still there. The placeholder is a dry run. It is
// many years ahead, because a restarted logind forgets that it was one.

// Times of a placeholder, in seconds since 1970.
const (
	placeholder32 = 2_145_916_800 // 2038-01-01, which also fits into a time_t of 32 bits
	placeholder64 = 7_258_118_400 // 2200-01-01
)

func isPlaceholder(at time.Time) bool {
	return at.Unix() == placeholder32 || at.Unix() == placeholder64
}

// SetPlaceholder gives "shutdown -c" something to cancel. A shutdown that is already scheduled serves as well.
func (l Logind) SetPlaceholder(ctx context.Context) error {
	down, err := l.IsShuttingDown(ctx)
	if err != nil {
		return err
	}
	if down {
		return errors.New("logind: a shutdown is in progress")
	}
	if has, err := l.HasPlaceholder(ctx); has || err != nil {
		return err
	}
	return schedulePlaceholder(ctx)
}

func schedulePlaceholder(ctx context.Context) error {
	at := time.Unix(placeholder32, 0)
	if time.Now().AddDate(1, 0, 0).After(at) {
		at = time.Unix(placeholder64, 0)
	}
	return scheduleDryRun(ctx, at)
}

// HasPlaceholder reports whether the placeholder, or a shutdown that has replaced it, is still scheduled.
func (Logind) HasPlaceholder(ctx context.Context) (bool, error) {
	kind, _, err := scheduledShutdown(ctx)
	return kind != "", err
}

// RemovePlaceholder cancels the placeholder without a message to users. It leaves any other shutdown alone.
func (Logind) RemovePlaceholder(ctx context.Context) error {
	_, at, err := scheduledShutdown(ctx)
	if err != nil || !isPlaceholder(at) {
		return err
	}
	var text string
	_ = logind.Property(ctx, "WallMessage", &text) // without it, the reboot is announced without its reason
	return cancelScheduled(ctx, text, false)
}
