package daemons

import (
	"context"
	"slices"
	"time"

	"github.com/coordd/coordd/locksmith/internal/pipeline/health"
	"github.com/coordd/coordd/locksmith/internal/systemd"
	"github.com/coordd/coordd/locksmith/line"
)

// Failure returns a [*health.UnitError] if a daemon fails, and otherwise nil. explain says what is wrong with the first one.
func (m Machine) Failure(ctx context.Context, v Verdict, explain func(name string) string) error {
	failing := v.Failing()
	if len(failing) == 0 {
		return nil
	}

	text := explain(failing[0])
	if len(failing) > 1 { // any of them may be the cause; they come first, because the status cuts a long text
		const maxNames = 4
		text = line.Few(failing, ", ", maxNames) + " fail: " + text
	}
	return &health.UnitError{Broken: m.findBroken(ctx, v), Text: text}
}

func (m Machine) findBroken(ctx context.Context, v Verdict) string {
	for _, name := range v.Dead {
		if c, err := m.read(ctx, name); err == nil && c.State() == systemd.Failed {
			return name
		}
	}
	if len(v.Crashing) > 0 {
		return v.Crashing[0]
	}
	return ""
}

// Pending returns the daemons that do not fail, but have yet to keep running.
func (v Verdict) Pending() []string { return slices.Concat(v.Restarting, v.Unsettled) }

// CrashPeriod returns how long a crash fails the checks of a machine that must be stable for some time.
func CrashPeriod(stableFor time.Duration) time.Duration { return max(stableFor, SettleTime) }
