package checks

import (
	"context"
	"fmt"
	"maps"
	"strings"
	"sync"
	"testing"
	"time"

	sddbus "github.com/coreos/go-systemd/v22/dbus"
	"github.com/godbus/dbus/v5"

	"github.com/coordd/coordd/locksmith/config"
	"github.com/coordd/coordd/locksmith/internal/host/bus/bustest"
)

const systemdPath = "/org/freedesktop/systemd1"

// listed is an entry of a list of units.
type listed struct {
	Name, Description, LoadState, ActiveState, SubState, Followed string
	Path                                                          dbus.ObjectPath
	JobID                                                         uint32
	JobType                                                       string
	JobPath                                                       dbus.ObjectPath
}

// fakeSystemd is a service manager whose answers the test sets.
type fakeSystemd struct {
	conn   *dbus.Conn
	mu     sync.Mutex                // guards the fields below
	units  map[string]map[string]any // properties by the unit's name
	state  any
	failed []listed
	jobs   []sddbus.JobStatus
}

func (f *fakeSystemd) set(change func()) {
	f.mu.Lock()
	defer f.mu.Unlock()
	change()
}

func startSystemd(t *testing.T) *fakeSystemd {
	t.Helper()
	f := &fakeSystemd{units: map[string]map[string]any{}, state: "running"}
	bus := bustest.Start(t)
	f.conn = bus.Serve("org.freedesktop.systemd1", systemdPath, "org.freedesktop.systemd1.Manager", f)
	if err := f.conn.Export(fakeProperties{f}, systemdPath, "org.freedesktop.DBus.Properties"); err != nil {
		t.Fatal(err)
	}
	bus.ServeProperties(f.conn, systemdPath+"/unit", fakeUnits{f})
	return f
}

func (f *fakeSystemd) ListUnitsFiltered(states []string) ([]listed, *dbus.Error) {
	f.mu.Lock()
	defer f.mu.Unlock()
	if len(states) != 1 || states[0] != "failed" {
		return nil, dbus.MakeFailedError(fmt.Errorf("states %q", states))
	}
	return f.failed, nil
}

func (f *fakeSystemd) ListJobs() ([]sddbus.JobStatus, *dbus.Error) {
	f.mu.Lock()
	defer f.mu.Unlock()
	return f.jobs, nil
}

type fakeProperties struct{ f *fakeSystemd }

func (p fakeProperties) Get(iface, name string) (dbus.Variant, *dbus.Error) {
	p.f.mu.Lock()
	defer p.f.mu.Unlock()
	if name == "SystemState" {
		return dbus.MakeVariant(p.f.state), nil
	}
	return dbus.Variant{}, dbus.MakeFailedError(fmt.Errorf("no property %s.%s", iface, name))
}

// fakeUnits has an object for every name, like systemd.
type fakeUnits struct{ f *fakeSystemd }

func (u fakeUnits) GetAll(call dbus.Message, _ string) (map[string]any, *dbus.Error) {
	u.f.mu.Lock()
	defer u.f.mu.Unlock()
	for name, properties := range u.f.units {
		if call.Headers[dbus.FieldPath].Value() == systemdPath+"/unit/"+dbus.ObjectPath(sddbus.PathBusEscape(name)) {
			return maps.Clone(properties), nil
		}
	}
	return inState("inactive", "dead", "LoadState", "not-found"), nil
}

func inState(active, sub string, more ...any) map[string]any {
	u := map[string]any{"LoadState": "loaded", "ActiveState": active, "SubState": sub, "InvocationID": []byte{0xab, 1}, "WantedBy": []string{}, "RequiredBy": []string{}}
	for i := 0; i < len(more); i += 2 {
		u[more[i].(string)] = more[i+1]
	}
	return u
}

// only returns a configuration with only the checks that set adds.
func only(set func(*config.Health)) config.Health {
	c := config.Health{Timeout: 10 * time.Second}
	set(&c)
	return c
}

// report is the result of all checks.
type report struct{ instances, why string }

func check(t *testing.T, c config.Health) report { return checkUntil(t.Context(), c) }

func checkUntil(ctx context.Context, c config.Health) report {
	instances, err := (&Checker{Settings: &config.Config{Health: c}}).Health(ctx)
	if err != nil {
		return report{instances, err.Error()}
	}
	return report{instances: instances}
}

func TestSystemd(t *testing.T) {
	f := startSystemd(t)
	boot := only(func(c *config.Health) { c.BootComplete = true })
	system := only(func(c *config.Health) { c.SystemRunning = true })
	nginx := only(func(c *config.Health) { c.Units = []string{"nginx.service"} })
	wanted := []any{"WantedBy", []string{"systemd-bless-boot.service"}}
	for name, c := range map[string]struct {
		config config.Health
		units  map[string]map[string]any
		state  any
		failed []listed
		why    string
	}{
		"boot complete": {config: boot, units: map[string]map[string]any{"boot-complete.target": inState("active", "active", wanted...)}},
		"boot not complete though the default target is reached": {
			config: boot,
			units: map[string]map[string]any{
				"boot-complete.target": inState("inactive", "dead", wanted...),
				"default.target":       inState("active", "active"),
			},
			why: "boot: boot-complete.target is inactive (dead)",
		},
		"required boot-complete.target": {
			config: boot,
			units: map[string]map[string]any{
				"boot-complete.target": inState("inactive", "dead", "RequiredBy", []string{"mine.service"}),
				"default.target":       inState("active", "active"),
			},
			why: "boot: boot-complete.target is inactive (dead)",
		},
		"no unit wants boot-complete.target": {
			config: boot,
			units: map[string]map[string]any{
				"boot-complete.target": inState("inactive", "dead"),
				"default.target":       inState("active", "active"),
			},
		},
		"no boot-complete.target, still starting": {
			config: boot,
			units:  map[string]map[string]any{"default.target": inState("inactive", "dead")},
			why:    "boot: default.target is inactive (dead)",
		},
		"system running":    {config: system},
		"system starting":   {config: system, state: "starting", why: "system: is starting"},
		"system degraded":   {config: system, state: "degraded", failed: []listed{{Name: "a.service"}, {Name: "b.mount"}}, why: "system: is degraded; failed units: a.service, b.mount"},
		"refused night":     {config: system, state: "degraded", failed: []listed{{Name: "locksmith-night@web.service"}}},
		"many failed units": {config: system, state: "degraded", failed: make([]listed, 7), why: "system: is degraded; failed units: , , , ,  and 2 more"},
		"invalid state":     {config: system, state: []string{"running"}, why: "system: bus: org.freedesktop.DBus.Properties.Get: read the answer: dbus.Store: type mismatch: slice: cannot store a value of []string into string"},
		"unit active":       {config: nginx, units: map[string]map[string]any{"nginx.service": inState("active", "running")}},
		"unit reloading":    {config: nginx, units: map[string]map[string]any{"nginx.service": inState("reloading", "reload")}},
		"unit failed":       {config: nginx, units: map[string]map[string]any{"nginx.service": inState("failed", "failed")}, why: "unit nginx.service: is failed (failed)"},
		"unit restarting":   {config: nginx, units: map[string]map[string]any{"nginx.service": inState("activating", "auto-restart")}, why: "unit nginx.service: is activating (auto-restart)"},
		"unit missing":      {config: nginx, why: "unit nginx.service: is not-found"},
		"unit masked":       {config: nginx, units: map[string]map[string]any{"nginx.service": inState("inactive", "dead", "LoadState", "masked")}, why: "unit nginx.service: is masked"},
		"invalid WantedBy": {
			config: boot,
			units: map[string]map[string]any{
				"boot-complete.target": inState("inactive", "dead", "WantedBy", "mine.service"),
				"default.target":       inState("active", "active"),
			},
			why: "boot: bus: read property WantedBy: dbus.Store: type mismatch: cannot convert string to []string",
		},
	} {
		t.Run(name, func(t *testing.T) {
			for i := range c.failed {
				c.failed[i].Path, c.failed[i].JobPath = "/", "/"
			}
			f.set(func() {
				f.units, f.failed, f.state = c.units, c.failed, "running"
				if c.state != nil {
					f.state = c.state
				}
			})
			r := check(t, c.config)
			if why := r.why; why != c.why {
				t.Errorf("the report %+v has the reason %q, want %q", r, why, c.why)
			}
			if strings.HasPrefix(name, "unit active") && r.instances != "ab01," {
				t.Errorf("the instance is %q, want ab01", r.instances)
			}
		})
	}
}

func TestBootThatNeverEndsNamesItsJob(t *testing.T) {
	f := startSystemd(t)
	f.set(func() {
		f.state = "starting"
		f.units["default.target"] = inState("inactive", "dead")
		f.jobs = []sddbus.JobStatus{
			{Unit: "multi-user.target", Status: "waiting", JobPath: "/", UnitPath: "/"},
			{Unit: "rc-local.service", Status: "running", JobPath: "/", UnitPath: "/"},
		}
	})

	const job = "; systemd is waiting for rc-local.service"
	r := check(t, only(func(c *config.Health) { c.BootComplete, c.SystemRunning = true, true }))
	if want := "boot: default.target is inactive (dead)" + job + "; system: is starting" + job; r.why != want {
		t.Errorf("the reason is %q, want %q", r.why, want)
	}
}

// TestSystemdHangs: the checks end at their timeout.
func TestSystemdHangs(t *testing.T) {
	f := startSystemd(t)
	f.mu.Lock()
	defer f.mu.Unlock()
	r := check(t, config.Health{BootComplete: true, SystemRunning: true, Timeout: 50 * time.Millisecond})
	if strings.Count(r.why, "timed out after 50ms") != 2 {
		t.Errorf("the reason is %q, want two timeouts", r.why)
	}
}

func TestHealthWithoutBus(t *testing.T) {
	t.Setenv("DBUS_SYSTEM_BUS_ADDRESS", "unix:path="+t.TempDir()+"/none")
	r := check(t, only(func(c *config.Health) { c.BootComplete = true }))
	if !strings.Contains(r.why, "boot: bus: connect: ") {
		t.Errorf("the reason is %q, want a failed connection", r.why)
	}
}
