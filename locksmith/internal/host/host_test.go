package host

import (
	"errors"
	"log/slog"
	"path/filepath"
	"strings"
	"testing"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/coordd/coordd/locksmith/config"
	"github.com/coordd/coordd/locksmith/internal/host/bus"
	"github.com/coordd/coordd/locksmith/internal/host/bus/bustest"
	"github.com/coordd/coordd/locksmith/internal/host/hosttest"
	"github.com/coordd/coordd/locksmith/internal/host/statedir"
	"github.com/coordd/coordd/locksmith/internal/pipeline/rules"
	"github.com/coordd/coordd/recipes/human"
)

func newHost(t *testing.T, c *config.Config, store *clientv3.Client, state statedir.Dir) *Host {
	t.Helper()
	h, err := New(c, store, state, slog.New(slog.DiscardHandler))
	if err != nil {
		t.Fatal(err)
	}
	return h
}

// TestMissingPrograms: they are an error at the start.
func TestMissingPrograms(t *testing.T) {
	t.Setenv("PATH", t.TempDir())
	for want, c := range map[string]config.Config{
		`triggers.sentinel_command: exec: "no-such"`:     {Triggers: config.Triggers{SentinelCommand: []string{"no-such"}}},
		`triggers.sentinel_command: exec: "/etc/passwd"`: {Triggers: config.Triggers{SentinelCommand: []string{"/etc/passwd"}}},
		`triggers.needrestart: exec: "needrestart"`:      {Triggers: config.Triggers{Needrestart: true}},
		`triggers.dnf: exec: "dnf"`:                      {Triggers: config.Triggers{DNF: true}},
		`kubernetes: exec: "kubectl"`:                    {Kubernetes: config.Kubernetes{Drain: true}},
		`reboot.command: exec: "no-such"`:                {Reboot: config.Reboot{Command: []string{"no-such", "now"}}},
	} {
		if _, err := New(&c, nil, "", slog.New(slog.DiscardHandler)); err == nil || !strings.HasPrefix(err.Error(), want) {
			t.Errorf("New returned %v, want %s", err, want)
		}
	}
}

// TestSoftRebootsWithoutACount: systemd 254 and 255 do not count them, so the host does.
func TestSoftRebootsWithoutACount(t *testing.T) {
	logind := bustest.StartLogind(t)
	var c config.Config
	c.Machine.BootIDFile = filepath.Join(t.TempDir(), "boot-id")
	c.Blockers.Timeout = time.Minute
	c.Reboot = config.Reboot{Method: config.MethodSoftReboot, Timeout: 100 * time.Millisecond}
	hosttest.Write(t, c.Machine.BootIDFile, "b00t\n")
	h := newHost(t, &c, nil, "")
	if blocks := h.Blocks(t.Context(), rules.All()); len(blocks) != 1 || !strings.Contains(blocks[0].Detail, "does not count soft reboots") {
		t.Errorf("without a state directory, %v blocks the reboot", blocks)
	}
	h = newHost(t, &c, nil, statedir.Dir(t.TempDir()))
	if blocks := h.Blocks(t.Context(), rules.All()); len(blocks) != 0 {
		t.Errorf("%v blocks the reboot", blocks)
	}
	want := func(want string) {
		t.Helper()
		if id, err := h.BootID(t.Context()); err != nil || id != want {
			t.Errorf("BootID returned %q, %v, want %q", id, err, want)
		}
	}
	want("b00t")
	logind.Set(func(s *bustest.State) { s.Flags |= 1 << 2 }) // systemd 254
	logind.Refuse("RebootWithFlags", "org.freedesktop.DBus.Error.AccessDenied", "Permission denied")
	if err := h.Reboot(t.Context()); err == nil {
		t.Error("Reboot returned no error, although logind refused")
	}
	logind.Refuse("RebootWithFlags", "", "")
	want("b00t")
	for _, after := range []string{"b00t+1", "b00t+2"} {
		logind.OnReboot(func() { logind.Prepare(true) })
		if err := h.Reboot(t.Context()); err != nil {
			t.Fatal(err)
		}
		if id, err := h.BootID(t.Context()); err == nil {
			t.Errorf("BootID returned %q while the machine goes down", id)
		}
		logind.Prepare(false)
		want(after)
		if uptime, err := h.Uptime(t.Context()); err != nil || uptime > time.Hour {
			t.Errorf("after a soft reboot, Uptime returned %v, %v", uptime, err)
		}
	}
	hosttest.Write(t, c.Machine.BootIDFile, "another\n")
	want("another")
}

// TestLogindEndsWithTheShutdown: its silence does not say that the shutdown was cancelled.
func TestLogindEndsWithTheShutdown(t *testing.T) {
	logind := bustest.StartLogind(t)
	h := &Host{Settings: &config.Config{Reboot: config.Reboot{Command: []string{"true"}}}}
	logind.Prepare(true)
	if down, err := h.GoingDown(t.Context()); !down || err != nil {
		t.Fatalf("GoingDown returned %t, %v during a shutdown", down, err)
	}
	logind.Bus.Stop()
	if down, err := h.GoingDown(t.Context()); err == nil {
		t.Errorf("GoingDown returned %t without an answer", down)
	}
	if down, err := (&Host{Settings: h.Settings}).GoingDown(t.Context()); down || err != nil {
		t.Errorf("GoingDown returned %t, %v on a machine without logind", down, err)
	}
}

func TestRebootCommand(t *testing.T) {
	for _, test := range []struct {
		command   []string
		want      string // in the error; empty: success
		uncertain bool
	}{
		{[]string{"true"}, "", false},
		{[]string{"sh", "-c", "echo an inhibitor is active >&2; exit 3"}, "an inhibitor is active", false},
		{[]string{"false"}, "exit code 1", false},
		{[]string{"/nowhere/reboot"}, "no such file", false},
		{[]string{"sh", "-c", "kill -KILL $$"}, "may or may not", true}, // as during a shutdown
		{[]string{"sleep", "60"}, "may or may not", true},
	} {
		timeout := time.Minute
		if test.command[0] == "sleep" {
			timeout = 10 * time.Millisecond
		}
		err := (&Host{Settings: &config.Config{Reboot: config.Reboot{Command: test.command, Timeout: timeout}}}).Reboot(t.Context())
		if (test.want == "") != (err == nil) || err != nil && !strings.Contains(err.Error(), test.want) || errors.Is(err, bus.ErrUncertain) != test.uncertain {
			t.Errorf("%q: %v, want %q, uncertain %t", test.command, err, test.want, test.uncertain)
		}
	}
}

func TestOtherShutdown(t *testing.T) {
	logind, at := bustest.StartLogind(t), time.Date(2020, 1, 1, 13, 0, 0, 0, time.Local)
	for kind, want := range map[string]string{"": "", "dry-reboot": "", "reboot": "(reboot) of this machine at " + human.Time(at)} {
		logind.Set(func(s *bustest.State) { s.Scheduled = bustest.Scheduled{Kind: kind, At: uint64(at.UnixMicro())} })
		if note, err := new(Host).OtherShutdown(t.Context()); err != nil || !strings.Contains(note, want) || (note == "") != (want == "") {
			t.Errorf("%q is scheduled, and OtherShutdown returned %q, %v, want %q", kind, note, err, want)
		}
	}
}
