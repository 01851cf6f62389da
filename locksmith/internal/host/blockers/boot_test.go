package blockers

import (
	"path/filepath"
	"testing"
	"time"

	sddbus "github.com/coreos/go-systemd/v22/dbus"
	"github.com/godbus/dbus/v5"
	"golang.org/x/sys/unix"

	"github.com/coordd/coordd/locksmith/config"
	"github.com/coordd/coordd/locksmith/internal/host/bus/bustest"
	"github.com/coordd/coordd/locksmith/internal/host/hosttest"
	"github.com/coordd/coordd/locksmith/internal/pipeline/rules"
)

// cloudMachine is a systemd that runs the job of cloud-init.
type cloudMachine struct {
	state   string
	started time.Duration // by the monotonic clock
}

func (m cloudMachine) Get(_, name string) (dbus.Variant, *dbus.Error) {
	if name == "SystemState" {
		return dbus.MakeVariant(m.state), nil
	}
	return dbus.MakeVariant(uint64(m.started.Microseconds())), nil
}

func (cloudMachine) ListJobs() ([]sddbus.JobStatus, *dbus.Error) {
	return []sddbus.JobStatus{
		{Unit: "cloud-init.target", Status: "waiting", JobPath: "/", UnitPath: "/"},
		{Unit: "cloud-final.service", Status: "running", JobPath: "/", UnitPath: "/"},
	}, nil
}

func TestRebootWaitsForTheEndOfTheBoot(t *testing.T) {
	waits := []string{"uptime: the reboot waits up to 15m for the boot to end; systemd is waiting for cloud-final.service"}
	for _, c := range []struct {
		state  string
		uptime time.Duration
		want   []string
	}{
		{"initializing", time.Second, waits},
		{"starting", time.Second, waits},
		{"starting", 14 * time.Minute, waits},
		{"starting", 15 * time.Minute, nil},
		{"starting", 1000 * time.Hour, nil},
		{"running", time.Second, nil},
		{"degraded", time.Second, nil},
	} {
		t.Run(c.state+" for "+c.uptime.String(), func(t *testing.T) {
			var now unix.Timespec
			if err := unix.ClockGettime(unix.CLOCK_MONOTONIC, &now); err != nil {
				t.Fatal(err)
			}
			m := cloudMachine{c.state, time.Duration(now.Nano()) - c.uptime} // on a young kernel it is negative, and wraps around

			const path = "/org/freedesktop/systemd1"
			conn := bustest.Start(t).Serve("org.freedesktop.systemd1", path, "org.freedesktop.systemd1.Manager", m)
			if err := conn.Export(m, path, "org.freedesktop.DBus.Properties"); err != nil {
				t.Fatal(err)
			}

			b := Blockers{Settings: &config.Config{Blockers: config.Blockers{Timeout: time.Minute}}}
			hosttest.Expect(t, hosttest.Texts(b.Blocks(t.Context(), []rules.Rule{rules.Uptime})), c.want...)
			hosttest.Expect(t, hosttest.Texts(b.Blocks(t.Context(), []rules.Rule{rules.Blockers})))
		})
	}
}

func TestMachineWithoutSystemdHasNoBootToWaitFor(t *testing.T) {
	t.Setenv("DBUS_SYSTEM_BUS_ADDRESS", "unix:path="+filepath.Join(t.TempDir(), "none"))
	hosttest.Expect(t, blocks(t, config.Blockers{}))
}
