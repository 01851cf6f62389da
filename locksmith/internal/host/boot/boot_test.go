package boot

import (
	"path/filepath"
	"sync/atomic"
	"testing"
	"time"

	"github.com/godbus/dbus/v5"
	"golang.org/x/sys/unix"

	"github.com/coordd/coordd/locksmith/config"
	"github.com/coordd/coordd/locksmith/internal/host/bus/bustest"
	"github.com/coordd/coordd/locksmith/internal/host/hosttest"
	"github.com/coordd/coordd/locksmith/internal/host/statedir"
)

func TestBootIDFile(t *testing.T) {
	h := &Tracker{Settings: &config.Config{Reboot: config.Reboot{Command: []string{"true"}}}}
	h.Settings.Machine.BootIDFile = filepath.Join(t.TempDir(), "boot-id")
	if id, err := h.BootID(t.Context()); err == nil {
		t.Errorf("BootID returned %q for a missing file", id)
	}
	hosttest.Write(t, h.Settings.Machine.BootIDFile, " \n")
	if id, err := h.BootID(t.Context()); err == nil {
		t.Errorf("BootID returned %q for an empty file", id)
	}
	hosttest.Write(t, h.Settings.Machine.BootIDFile, "b00t\n")
	if id, err := h.BootID(t.Context()); err != nil || id != "b00t" {
		t.Errorf("BootID returned %q, %v, want b00t", id, err)
	}
}

// properties is a fake systemd that counts soft reboots.
type properties struct {
	count   atomic.Int64  // negative: this systemd does not count them
	started atomic.Uint64 // 0: it does not say
}

func (p *properties) Get(_, name string) (dbus.Variant, *dbus.Error) {
	if started := p.started.Load(); started != 0 && name == "UserspaceTimestampMonotonic" {
		return dbus.MakeVariant(started), nil
	}
	count := p.count.Load()
	if count < 0 || name != "SoftRebootsCount" {
		return dbus.Variant{}, dbus.NewError("org.freedesktop.DBus.Error.UnknownProperty", nil)
	}
	return dbus.MakeVariant(uint32(count)), nil
}

// TestSoftReboots: a soft reboot changes the boot id, although the kernel's boot id stays the same.
func TestSoftReboots(t *testing.T) {
	b := bustest.Start(t)
	h := &Tracker{Settings: &config.Config{Machine: config.Machine{BootIDFile: filepath.Join(t.TempDir(), "boot-id")}}}
	hosttest.Write(t, h.Settings.Machine.BootIDFile, "b00t\n")
	want := func(want string) {
		t.Helper()
		if id, err := h.BootID(t.Context()); err != nil || id != want {
			t.Errorf("BootID returned %q, %v, want %q", id, err, want)
		}
	}
	want("b00t") // there is no systemd
	systemd := &properties{}
	systemd.count.Store(-1)
	b.Serve("org.freedesktop.systemd1", "/org/freedesktop/systemd1", "org.freedesktop.DBus.Properties", systemd)
	want("b00t")
	systemd.count.Store(0)
	want("b00t")
	systemd.count.Store(2)
	want("b00t+2")
	b.Stop()
	if id, err := h.BootID(t.Context()); err == nil {
		t.Errorf("BootID returned %q without an answer from systemd", id)
	}
}

// TestContainerReboots: the boot id of a container changes with each boot, although it sees that of its host.
func TestContainerReboots(t *testing.T) {
	b, systemd := bustest.Start(t), &properties{}
	b.Serve("org.freedesktop.systemd1", "/org/freedesktop/systemd1", "org.freedesktop.DBus.Properties", systemd)
	c := &config.Config{Machine: config.Machine{BootIDFile: filepath.Join(t.TempDir(), "boot-id")}, Reboot: config.Reboot{Command: []string{"true"}}}
	state := statedir.Dir(t.TempDir())
	for _, step := range []struct {
		kernel  string
		started uint64
		want    string
	}{
		{"b00t", 0, "b00t"}, {"b00t", 7, "b00t"}, {"b00t", 7, "b00t"},
		{"b00t", 90, "b00t~1"}, {"b00t", 0, "b00t~1"}, {"b00t", 90, "b00t~1"},
		{"b00t", 200, "b00t~2"}, {"other", 8, "other"},
	} {
		hosttest.Write(t, c.Machine.BootIDFile, step.kernel)
		systemd.started.Store(step.started)
		if id, err := (&Tracker{Settings: c, StateDir: state}).BootID(t.Context()); err != nil || id != step.want {
			t.Errorf("%+v: BootID returned %q, %v", step, id, err)
		}
	}
}

func TestUptimeWithoutBus(t *testing.T) {
	t.Setenv("DBUS_SYSTEM_BUS_ADDRESS", "unix:path="+t.TempDir()+"/none")
	if since, err := SystemdUptime(t.Context()); err == nil {
		t.Errorf("Uptime returned %v without a bus", since)
	}
}

func TestUptime(t *testing.T) {
	hosttest.StartSystemd(t, 0)
	if since, err := SystemdUptime(t.Context()); err == nil {
		t.Errorf("Uptime returned %v without a start time", since)
	}

	var now unix.Timespec
	if err := unix.ClockGettime(unix.CLOCK_MONOTONIC, &now); err != nil {
		t.Fatal(err)
	}
	hosttest.StartSystemd(t, 1)
	if since, err := SystemdUptime(t.Context()); err != nil || since < time.Duration(now.Nano())-time.Second {
		t.Errorf("Uptime returned %v, %v", since, err)
	}
}
