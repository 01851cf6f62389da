package systemd

import (
	"context"
	"errors"
	"os"
	"time"

	"github.com/godbus/dbus/v5"

	"github.com/coordd/coordd/locksmith/internal/host/bus"
	"github.com/coordd/coordd/recipes/retry"
)

const systemd1 = "org.freedesktop.systemd1"

var manager = bus.Object{Service: systemd1, Path: "/org/freedesktop/systemd1", Interface: systemd1 + ".Manager"}

const (
	// maxAbsence limits the wait of one call for systemd's return. A systemd that has crashed never returns.
	maxAbsence = time.Minute
	// absencePoll is the time between two calls while systemd is away.
	absencePoll = 100 * time.Millisecond
)

// IsUnanswered reports whether systemd was away for longer than a call has waited.
func IsUnanswered(err error) bool { return bus.IsAway(err) || errors.Is(err, context.DeadlineExceeded) }

// mayReturn reports whether a call has failed because systemd is away for a while, and not because the bus has no systemd.
func mayReturn(err error) bool {
	if bus.IsRefused(err, bus.NoReply) { // it was there when the call began
		return true
	}
	if !bus.IsAway(err) || os.Getenv("DBUS_SYSTEM_BUS_ADDRESS") != "" {
		return false
	}
	_, err = os.Stat("/run/systemd/system") // see sd_booted(3)
	return err == nil
}

// untilAnswered repeats a call while systemd is away. The call must do no harm if systemd executes it twice.
func untilAnswered(ctx context.Context, call func() error) error {
	for began := time.Now(); ; {
		if err := call(); !mayReturn(err) || time.Since(began) > maxAbsence || !retry.Sleep(ctx, absencePoll) {
			return err
		}
	}
}

// ask calls a method of the manager that may be repeated.
func ask(ctx context.Context, method string, args []any, results ...any) error {
	return untilAnswered(ctx, func() error { return manager.Call(ctx, method, args, results...) })
}

// property reads a property of an object of systemd.
func property(ctx context.Context, o bus.Object, name string, value any) error {
	return untilAnswered(ctx, func() error { return o.Property(ctx, name, value) })
}

// properties reads all properties of an object of systemd.
func properties(ctx context.Context, path dbus.ObjectPath) (all bus.Properties, err error) {
	err = untilAnswered(ctx, func() error {
		all, err = bus.AllProperties(ctx, systemd1, path)
		return err
	})
	return all, err
}

// queue queues a job for a unit with a method such as StartUnit. It returns the unit as it was before, and the job, which
// is empty if it is known to be over.
//
// If systemd leaves the bus without a reply, it may have queued the job. A second start could then run a service twice, and
// a second stop could end its next run. So queue asks again only if the unit shows no trace of the job.
func (m Manager) queue(ctx context.Context, method, name, mode string) (before Unit, queued dbus.ObjectPath, err error) {
	if before, err = m.Unit(ctx, name); err != nil {
		return before, "", err
	}
	hasTrace := mayHaveStarted
	if method == "StopUnit" {
		hasTrace = hasEndedSince
	}

	isRepeat := false
	err = untilAnswered(ctx, func() error {
		if isRepeat {
			now, err := m.Unit(ctx, name)
			if err != nil || hasTrace(&before, &now) {
				if now.HasJob {
					queued = now.job.Path
				}
				return err
			}
		}
		isRepeat = true
		return manager.Call(ctx, method, []any{name, mode}, &queued)
	})
	return before, queued, err
}

// hasEndedSince reports whether the run that a unit had before is over.
func hasEndedSince(before, now *Unit) bool {
	hadRun := !before.HasStopped() && !before.AwaitsRestart()
	return hadRun && (now.HasStopped() || now.Starts != before.Starts)
}

// mayHaveStarted reports whether a unit has started or got a job, or has ended the run that a start would have joined.
func mayHaveStarted(before, now *Unit) bool {
	return now.Starts != before.Starts || (now.HasJob && now.job != before.job) || hasEndedSince(before, now)
}
