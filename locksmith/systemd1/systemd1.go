// Package systemd1 asks the service manager about units and about the system, and
// restarts units.
//
// Each question opens a new connection to the system bus, so a restart of the bus does no
// harm. The names are those of org.freedesktop.systemd1(5).
package systemd1

import (
	"context"
	"encoding/hex"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	systemd "github.com/coreos/go-systemd/v22/dbus"
	"github.com/godbus/dbus/v5"

	"github.com/coordd/coordd/locksmith/bus"
)

const (
	service = "org.freedesktop.systemd1"
	path    = dbus.ObjectPath("/org/freedesktop/systemd1")
	manager = service + ".Manager"
)

// Manager calls the service manager. Its methods may be called concurrently.
type Manager struct{}

// Unit is the state of a unit, in systemd's terms.
type Unit struct {
	Load       string // loaded, not-found, masked, bad-setting, error
	Active     string // active, reloading, inactive, failed, activating, deactivating
	Sub        string // of the unit's type: running, exited, auto-restart, …
	Invocation string // differs after every start; empty for units that never ran
	WantedBy   []string
	RequiredBy []string

	// Not all types of units have the following fields.

	Result     string // success, exit-code, signal, timeout, …
	ExitStatus int32  // of a main process that has ended: exit code or signal
	OneShot    bool   // Type=oneshot
}

func (u Unit) String() string {
	said := []string{u.Active}
	if u.Sub != "" && u.Sub != u.Active {
		said[0] += " (" + u.Sub + ")"
	}
	if u.Result != "" && u.Result != "success" {
		said = append(said, u.Result)
	}
	if u.ExitStatus != 0 {
		said = append(said, fmt.Sprintf("status %d", u.ExitStatus))
	}
	return strings.Join(said, ", ")
}

// Unit reads the state of a unit; systemd loads it if needed. Load says whether it exists.
func (Manager) Unit(ctx context.Context, name string) (u Unit, err error) {
	var at dbus.ObjectPath
	if err := bus.Ask(ctx, service, path, manager+".LoadUnit", []any{name}, &at); err != nil {
		return Unit{}, err
	}
	var id []byte // empty for some units
	all, err := bus.Properties(ctx, service, at, map[string]any{
		"LoadState": &u.Load, "ActiveState": &u.Active, "SubState": &u.Sub, "InvocationID": &id,
		"WantedBy": &u.WantedBy, "RequiredBy": &u.RequiredBy,
	})
	u.Invocation = hex.EncodeToString(id)
	u.Result, _ = all["Result"].Value().(string)
	u.ExitStatus, _ = all["ExecMainStatus"].Value().(int32)
	u.OneShot = all["Type"].Value() == "oneshot"
	return u, err
}

func property(ctx context.Context, name string, value any) error {
	return bus.Ask(ctx, service, path, bus.GetProperty, []any{manager, name}, value)
}

// lookInterval is the time between two checks of a job.
const lookInterval = 250 * time.Millisecond

// Restart restarts a unit, or starts it if it does not run, and waits for the end of that
// job. After an error the state of the unit is unknown.
func (m Manager) Restart(ctx context.Context, unit string) error {
	before, err := m.Unit(ctx, unit)
	var job dbus.ObjectPath
	if err == nil {
		err = bus.Ask(ctx, service, path, manager+".RestartUnit", []any{unit, "replace"}, &job)
	}
	for err == nil {
		if err = bus.Ask(ctx, service, job, bus.GetProperty, []any{service + ".Job", "State"}, new(string)); err == nil {
			select {
			case <-time.After(lookInterval):
			case <-ctx.Done():
				err = fmt.Errorf("the job did not finish: %w", ctx.Err())
			}
		}
	}
	if !bus.IsRefused(err, bus.UnknownObject) {
		return fmt.Errorf("restart of %s: %w", unit, err)
	}
	after, err := m.Unit(ctx, unit)
	switch {
	case err != nil:
		return fmt.Errorf("restart of %s: %w", unit, err)
	case after.Invocation == before.Invocation:
		return fmt.Errorf("restart of %s: systemd did not start it; the unit is %s", unit, after)
	case after.Active == "failed":
		return fmt.Errorf("restart of %s: failed; the unit is %s", unit, after)
	}
	return nil
}

// State returns the state of the whole system: running, starting, degraded, …
func (Manager) State(ctx context.Context) (state string, err error) {
	err = property(ctx, "SystemState", &state)
	return state, err
}

// Failed returns the names of the units that have failed.
func (Manager) Failed(ctx context.Context) (names []string, err error) {
	var units []systemd.UnitStatus
	err = bus.Ask(ctx, service, path, manager+".ListUnitsFiltered", []any{[]string{"failed"}}, &units)
	for _, u := range units {
		names = append(names, u.Name)
	}
	return names, err
}

// SoftReboots returns the number of soft reboots since the boot. It is -1 if there is no
// service manager, or one that does not count them: systemd before 256.
func (Manager) SoftReboots(ctx context.Context) (int64, error) {
	var count uint32
	err := property(ctx, "SoftRebootsCount", &count)
	if bus.IsRefused(err, "org.freedesktop.DBus.Error.UnknownProperty", bus.UnknownMethod, bus.UnknownObject, bus.InvalidArgs, bus.NoService) {
		return -1, nil
	}
	return int64(count), err
}

// Uptime returns how long ago the service manager started. In a container that is the
// start of the container; the kernel would report the boot of the host.
func (Manager) Uptime(ctx context.Context) (time.Duration, error) {
	var started uint64 // microseconds of the monotonic clock
	if err := property(ctx, "UserspaceTimestampMonotonic", &started); err != nil {
		return 0, fmt.Errorf("systemd1: read the boot time: %w", err)
	}
	since := monotonic() - time.Duration(started)*time.Microsecond
	if started == 0 || since < 0 {
		return 0, errors.New("systemd1: systemd reports no start time")
	}
	return since, nil
}

var unitTypes = []string{".service", ".socket", ".target", ".device", ".mount", ".automount", ".swap", ".timer", ".path", ".slice", ".scope"}

// UnitName returns the full name of a unit: nginx is nginx.service.
func UnitName(name string) string {
	if IsFullName(name) {
		return name
	}
	return name + ".service"
}

// IsFullName reports whether a name has a type. The service manager knows no others.
func IsFullName(name string) bool {
	return slices.ContainsFunc(unitTypes, func(t string) bool { return strings.HasSuffix(name, t) })
}
