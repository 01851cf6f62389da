package bustest

import (
	"fmt"
	"sync/atomic"
	"time"

	"github.com/godbus/dbus/v5"
	"golang.org/x/sys/unix"

	"github.com/coordd/coordd/locksmith/internal/bus"
)

const systemdPath = dbus.ObjectPath("/org/freedesktop/systemd1")

// StartSystemd serves a service manager that has just booted. It has one unit, which restarts at once and stays active.
func (b *Bus) StartSystemd(unit string, onRestart func()) {
	b.t.Helper()
	var now unix.Timespec
	b.check(unix.ClockGettime(unix.CLOCK_MONOTONIC, &now))
	s := &systemd{unit: unit, started: time.Duration(now.Nano()), onRestart: onRestart}
	conn := b.Serve("org.freedesktop.systemd1", systemdPath, "org.freedesktop.systemd1.Manager", s)
	b.check(conn.ExportSubtree(s, systemdPath, "org.freedesktop.DBus.Properties"))
}

// systemd has the methods of the service manager's interfaces.
type systemd struct {
	unit      string
	started   time.Duration
	onRestart func()
	restarts  atomic.Int64
}

func (*systemd) LoadUnit(string) (dbus.ObjectPath, *dbus.Error) { return systemdPath + "/unit", nil }

func (s *systemd) RestartUnit(_, _ string) (dbus.ObjectPath, *dbus.Error) {
	s.restarts.Add(1)
	s.onRestart()
	return systemdPath + "/job", nil
}

// Get returns the time of the boot. To anything else it answers as for a job that has finished.
func (s *systemd) Get(_, name string) (dbus.Variant, *dbus.Error) {
	if name != "UserspaceTimestampMonotonic" {
		return dbus.Variant{}, dbus.NewError(bus.UnknownObject, []any{"Unknown object"})
	}
	return dbus.MakeVariant(uint64(s.started.Microseconds())), nil
}

// GetAll returns the properties of the unit.
func (s *systemd) GetAll(string) (map[string]any, *dbus.Error) {
	return map[string]any{
		"Id": s.unit, "LoadState": "loaded", "ActiveState": "active", "SubState": "running",
		"InvocationID": fmt.Append(nil, s.restarts.Load()), "WantedBy": []string{}, "RequiredBy": []string{},
	}, nil
}
