package systemd

import (
	"context"
	"fmt"
	"strings"
	"syscall"
	"time"

	sddbus "github.com/coreos/go-systemd/v22/dbus"
	"github.com/godbus/dbus/v5"

	"github.com/coordd/coordd/locksmith/internal/host/bus"
	"github.com/coordd/coordd/recipes/input"
	"github.com/coordd/coordd/recipes/retry"
)

// Start queues a job that starts a unit, and does not wait for it. It first clears a failure, and with that the limit of starts.
func (m Manager) Start(ctx context.Context, unit string) error {
	if err := m.ResetFailed(ctx, unit); err != nil {
		return err
	}
	_, _, err := m.queue(ctx, "StartUnit", unit, "replace")
	return err
}

// Stop queues a job that stops a unit, and does not wait for it.
func (m Manager) Stop(ctx context.Context, unit string) error {
	_, _, err := m.queue(ctx, "StopUnit", unit, "replace")
	return unlessUnloaded(err)
}

// StopUnordered is Stop for a job that waits for no other unit. That also holds for a stop that is queued already.
func (m Manager) StopUnordered(ctx context.Context, unit string) error {
	_, _, err := m.queue(ctx, "StopUnit", unit, "ignore-dependencies")
	return unlessUnloaded(err)
}

// QueueRestart queues a job that restarts a unit, and does not wait for it.
func (m Manager) QueueRestart(ctx context.Context, unit string) error {
	_, _, err := m.queue(ctx, "RestartUnit", unit, "replace")
	return err
}

// Restart restarts a unit, or starts it if it does not run, and waits for the end of that
// job. After an error the state of the unit is unknown.
func (m Manager) Restart(ctx context.Context, unit string) error {
	before, job, err := m.queue(ctx, "RestartUnit", unit, "replace")
	if err == nil && job != "" {
		err = awaitJob(ctx, job)
	}
	if err != nil {
		return fmt.Errorf("restart of %s: %w", unit, err)
	}

	after, err := m.Unit(ctx, unit)
	switch {
	case err != nil:
		return fmt.Errorf("restart of %s: %w", unit, err)
	case after.Invocation == before.Invocation && after.Result.name == "start-limit-hit":
		return fmt.Errorf("restart of %s: systemd did not start it; the unit is %s: run 'systemctl reset-failed %s' first", unit, &after, input.ShellWord(unit))
	case after.Invocation == before.Invocation:
		return fmt.Errorf("restart of %s: systemd did not start it; the unit is %s", unit, &after)
	case after.HasFailed():
		return fmt.Errorf("restart of %s: failed; the unit is %s", unit, &after)
	}
	return nil
}

// jobInterval is the time between two checks of a job.
const jobInterval = 250 * time.Millisecond

// awaitJob waits until systemd no longer knows a job.
func awaitJob(ctx context.Context, path dbus.ObjectPath) error {
	for {
		err := property(ctx, jobAt(path), "State", new(string))
		switch {
		case bus.IsRefused(err, bus.UnknownObject):
			return nil
		case err != nil:
			return err
		case !retry.Sleep(ctx, jobInterval):
			return fmt.Errorf("the job did not finish: %w", context.Cause(ctx))
		}
	}
}

// Kill sends SIGKILL to all processes of a unit at once, without a job.
func (Manager) Kill(ctx context.Context, unit string) error {
	return unlessUnloaded(manager.Call(ctx, "KillUnit", []any{unit, "all", int32(syscall.SIGKILL)}))
}

// ResetFailed makes a failed unit inactive.
func (Manager) ResetFailed(ctx context.Context, unit string) error {
	return unlessUnloaded(ask(ctx, "ResetFailedUnit", []any{unit}))
}

// Reload runs the generators, and reads all units again.
func (Manager) Reload(ctx context.Context) error { return ask(ctx, "Reload", nil) }

// StartAt makes a transient timer and its service, which start a unit once if it is still enabled. It replaces the timer of an earlier
// call with the same name, which has no type.
func (m Manager) StartAt(ctx context.Context, name, unit string, at time.Time) error {
	// systemd logs an error if the name of a transient unit returns after a reload, so each name ends with its time.
	const digits = 10
	unique := fmt.Sprintf("%s-%0*d", name, digits, at.Unix())
	timers, err := listUnits(ctx, "ListUnitsByPatterns", []string{}, []string{name + "-" + strings.Repeat("[0-9]", digits) + ".timer"})
	if err != nil {
		return err
	}
	for _, earlier := range timers {
		if earlier == unique+".timer" {
			continue
		}
		if err := m.Stop(ctx, earlier); err != nil {
			return err
		}
	}
	return startTransientTimer(ctx, unique, unit, at)
}

// startTransientTimer leaves a timer of that name as it is.
func startTransientTimer(ctx context.Context, name, unit string, at time.Time) error {
	description := sddbus.PropDescription("Start of " + unit + " if its timer does not fire")
	calendar := []struct{ Base, Event string }{{"OnCalendar", at.UTC().Format(time.DateTime) + " UTC"}}
	timer := []sddbus.Property{
		description,
		{Name: "TimersCalendar", Value: dbus.MakeVariant(calendar)},
		{Name: "AccuracyUSec", Value: dbus.MakeVariant(uint64(time.Second.Microseconds()))},
		{Name: "RemainAfterElapse", Value: dbus.MakeVariant(false)},
	}
	isEnabled := sddbus.PropExecStart([]string{"/bin/systemctl", "--quiet", "is-enabled", unit}, false)
	service := sddbus.PropertyCollection{Name: name + ".service", Properties: []sddbus.Property{
		description,
		{Name: "ExecCondition", Value: isEnabled.Value},
		sddbus.PropExecStart([]string{"/bin/systemctl", "--no-block", "start", unit}, true),
	}}
	err := ask(ctx, "StartTransientUnit", []any{name + ".timer", "fail", timer, []sddbus.PropertyCollection{service}})
	if bus.IsRefused(err, systemd1+".UnitExists") {
		return nil
	}
	return err
}
