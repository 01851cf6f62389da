package bus

import (
	"context"
	"encoding/hex"
	"fmt"
	"maps"
	"strings"
	"time"

	systemd "github.com/coreos/go-systemd/v22/dbus"
	"github.com/godbus/dbus/v5"
)

const systemd1 = "org.freedesktop.systemd1"

var manager = object{systemd1, "/org/freedesktop/systemd1", systemd1 + ".Manager", nil}

// Systemd is the service manager. Its methods may be called concurrently.
type Systemd struct{}

// Unit is the state of a unit, in systemd's terms.
type Unit struct {
	ID         string // its own name, also if it was read by an alias
	Load       string // loaded, not-found, masked, bad-setting, error
	Active     string // active, reloading, inactive, failed, activating, deactivating
	Sub        string // of the unit's type: running, exited, auto-restart, …
	Invocation string // differs after every start; empty for units that never ran
	WantedBy   []string
	RequiredBy []string
	Upholds    []string // empty before systemd 249
	UpheldBy   []string // likewise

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
func (Systemd) Unit(ctx context.Context, name string) (Unit, error) {
	return readUnit(ctx, name, map[string]any{})
}

// unitProperties is allProperties for a unit. systemd loads a unit when its object is used, so no call has to ask for that.
// A unit without a file has an object too.
func unitProperties(ctx context.Context, name string, values map[string]any) (map[string]dbus.Variant, error) {
	path := manager.path + "/unit/" + dbus.ObjectPath(systemd.PathBusEscape(name))
	all, err := allProperties(ctx, systemd1, path, values)
	if IsRefused(err, UnknownObject) {
		return nil, fmt.Errorf("%q is no valid name of a unit, or lacks its instance", name)
	}
	return all, err
}

// readUnit also stores further properties in values, by name.
func readUnit(ctx context.Context, name string, values map[string]any) (u Unit, err error) {
	var id []byte // empty for some units
	maps.Copy(values, map[string]any{
		"LoadState": &u.Load, "ActiveState": &u.Active, "SubState": &u.Sub, "InvocationID": &id,
		"WantedBy": &u.WantedBy, "RequiredBy": &u.RequiredBy,
	})
	all, err := unitProperties(ctx, name, values)
	u.Invocation = hex.EncodeToString(id)
	u.ID, _ = all["Id"].Value().(string)
	u.Upholds, _ = all["Upholds"].Value().([]string)
	u.UpheldBy, _ = all["UpheldBy"].Value().([]string)
	u.Result, _ = all["Result"].Value().(string)
	u.ExitStatus, _ = all["ExecMainStatus"].Value().(int32)
	u.OneShot = all["Type"].Value() == "oneshot"
	return u, err
}

// jobInterval is the time between two checks of a job.
const jobInterval = 250 * time.Millisecond

// Restart restarts a unit, or starts it if it does not run, and waits for the end of that
// job. After an error the state of the unit is unknown.
func (m Systemd) Restart(ctx context.Context, unit string) error {
	before, err := m.Unit(ctx, unit)
	job := object{service: systemd1, iface: systemd1 + ".Job"}
	if err == nil {
		err = manager.call(ctx, "RestartUnit", []any{unit, "replace"}, &job.path)
	}
	for err == nil {
		if err = job.property(ctx, "State", new(string)); err == nil {
			select {
			case <-time.After(jobInterval):
			case <-ctx.Done():
				err = fmt.Errorf("the job did not finish: %w", ctx.Err())
			}
		}
	}
	if !IsRefused(err, UnknownObject) {
		return fmt.Errorf("restart of %s: %w", unit, err)
	}
	after, err := m.Unit(ctx, unit)
	switch {
	case err != nil:
		return fmt.Errorf("restart of %s: %w", unit, err)
	case after.Invocation == before.Invocation && after.Result == "start-limit-hit":
		return fmt.Errorf("restart of %s: systemd did not start it; the unit is %s: run 'systemctl reset-failed %[1]s' first", unit, after)
	case after.Invocation == before.Invocation:
		return fmt.Errorf("restart of %s: systemd did not start it; the unit is %s", unit, after)
	case after.Active == "failed":
		return fmt.Errorf("restart of %s: failed; the unit is %s", unit, after)
	}
	return nil
}

// QueueRestart queues a job that restarts a unit, and does not wait for it.
func (Systemd) QueueRestart(ctx context.Context, unit string) error {
	return manager.call(ctx, "RestartUnit", []any{unit, "replace"})
}

// State returns the state of the whole system: running, starting, degraded, …
func (Systemd) State(ctx context.Context) (state string, err error) {
	err = manager.property(ctx, "SystemState", &state)
	return state, err
}

// Failed returns the names of the units that have failed.
func (Systemd) Failed(ctx context.Context) (names []string, err error) {
	var units []systemd.UnitStatus
	err = manager.call(ctx, "ListUnitsFiltered", []any{[]string{"failed"}}, &units)
	for _, u := range units {
		names = append(names, u.Name)
	}
	return names, err
}

// ServicesIn returns the names of the services that are in one of the states or substates.
func (Systemd) ServicesIn(ctx context.Context, states ...string) (names []string, err error) {
	var units []systemd.UnitStatus
	err = manager.call(ctx, "ListUnitsByPatterns", []any{states, []string{"*.service"}}, &units)
	for _, u := range units {
		names = append(names, u.Name)
	}
	return names, err
}

// SoftReboots returns the number of soft reboots since the boot. It is -1 if there is no
// service manager, or one that does not count them: systemd before 256.
func (Systemd) SoftReboots(ctx context.Context) (int64, error) {
	var count uint32
	err := manager.property(ctx, "SoftRebootsCount", &count)
	if IsRefused(err, "org.freedesktop.DBus.Error.UnknownProperty", UnknownMethod, UnknownObject, InvalidArgs, NoService) {
		return -1, nil
	}
	return int64(count), err
}

// Started returns when the service manager started, by the monotonic clock. In a container that is the
// start of the container; the kernel would report the boot of the host.
func (Systemd) Started(ctx context.Context) (time.Duration, error) {
	var micros uint64
	err := manager.property(ctx, "UserspaceTimestampMonotonic", &micros)
	return time.Duration(micros) * time.Microsecond, err
}
