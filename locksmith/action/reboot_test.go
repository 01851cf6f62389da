package action

import (
	"errors"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/godbus/dbus/v5"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/coordd/coordd/coordd/coorddtest"
	"github.com/coordd/coordd/e2e/testenv"
	"github.com/coordd/coordd/locksmith/config"
	"github.com/coordd/coordd/locksmith/internal/agent/journal"
	"github.com/coordd/coordd/locksmith/internal/control"
	"github.com/coordd/coordd/locksmith/internal/host/bus"
	"github.com/coordd/coordd/locksmith/internal/host/bus/bustest"
	"github.com/coordd/coordd/locksmith/internal/host/statedir"
	"github.com/coordd/coordd/locksmith/slots"
)

// rebooting is this machine with a fake logind and a store.
type rebooting struct {
	*testing.T
	logind  *bustest.Logind
	machine *Machine
	dryRun  bool
	store   *clientv3.Client
	group   *slots.Group
	id      string
}

func newRebooting(t *testing.T) *rebooting {
	var usual config.Config
	usual.Defaults()
	id, err := usual.Machine.ReadID()
	testenv.Need(t, err) // some containers have no machine ID
	r := &rebooting{T: t, logind: bustest.StartLogind(t), id: id, machine: &Machine{
		Agent: control.SettingsOf(&usual), StateDir: statedir.Dir(t.TempDir() + "/state"),
	}}
	client, err := slots.NewClient(slots.ClientConfig{Endpoints: []string{coorddtest.Start(t)}, Timeout: 10 * time.Second})
	if err != nil {
		t.Fatal(err)
	}
	r.store = client
	t.Cleanup(func() { client.Close() })
	if r.group, err = slots.NewGroup(client, slots.DefaultPrefix, slots.DefaultGroup); err != nil {
		t.Fatal(err)
	}
	// The reboot is announced and cancelled, so that the command does not have to wait for a cancellation.
	r.logind.OnReboot(func() {
		r.logind.Prepare(true)
		time.AfterFunc(2*time.Second, func() { r.logind.Prepare(false) })
	})
	return r
}

// run reboots, and returns the text of the result.
func (r *rebooting) run() (string, error) {
	r.Helper()
	group, err := slots.NewGroup(r.store, slots.DefaultPrefix, slots.DefaultGroup)
	if err != nil {
		r.Fatal(err)
	}
	if r.dryRun {
		group.DryRun()
	}
	m := *r.machine
	connect(&m, r.store, group, r.Output())
	m.Timeout, m.DryRun = 10*time.Second, r.dryRun
	slot, err := m.Reboot(r.Context(), "alice", "a new disk")
	if err != nil {
		return "", m.ExplainReboot(err)
	}
	return m.DescribeReboot(slot), nil
}

// says checks the text of an error that is about the reboot.
func (r *rebooting) says(err error, want string) {
	r.Helper()
	if !errors.Is(err, ErrNotRebooted) || !strings.Contains(err.Error(), want) {
		r.Errorf("error %v, want ErrNotRebooted with %q", err, want)
	}
}

// isFull checks that an error is about the slot.
func (r *rebooting) isFull(err error) {
	r.Helper()
	if !errors.Is(err, slots.ErrFull) || errors.Is(err, ErrNotRebooted) {
		r.Errorf("error %v, want only ErrFull", err)
	}
}

func (r *rebooting) holders() []slots.Record {
	r.Helper()
	s, err := r.group.State(r.Context())
	if err != nil {
		r.Fatal(err)
	}
	return s.Holders
}

func TestReboot(t *testing.T) {
	r := newRebooting(t)
	boot, err := config.ReadID("/proc/sys/kernel/random/boot_id")
	if err != nil {
		t.Fatal(err)
	}
	boot += "+1"               // as the agent reports it after a soft reboot
	r.logind.OnReboot(func() { // the machine shuts down, which ends the bus
		h := r.holders()
		if len(h) != 1 || h[0].ID != r.id || h[0].Phase != slots.Rebooting || h[0].BootID != boot || h[0].Hostname != "as the agent says" || h[0].Zone != "east" || h[0].Member != "one" {
			t.Errorf("at the request to logind, the holders are %+v; want this machine with its location", h)
		}
		r.logind.Prepare(true)
		time.AfterFunc(time.Second, r.logind.Bus.Stop)
	})
	lease, err := r.store.Grant(t.Context(), 60)
	if err != nil {
		t.Fatal(err)
	}
	if err := r.group.Report(t.Context(), lease.ID, slots.Status{ID: r.id, Hostname: "as the agent says", Zone: "east", Member: "one", BootID: boot}); err != nil {
		t.Fatal(err)
	}
	if out, err := r.run(); err != nil || out != "" {
		t.Fatalf("reboot wrote %q, %v", out, err)
	}
	if h := r.holders(); len(h) != 1 || !strings.HasSuffix(h[0].Reason, ": a new disk") {
		t.Errorf("after the reboot request, the holders are %+v; want this machine with the reason", h)
	}
	if boots := journal.Boots(r.machine.StateDir); !slices.Equal(boots, []string{boot}) {
		t.Errorf("the machine remembers the boots %q, want %q", boots, boot)
	}
}

func TestRebootRefused(t *testing.T) {
	r := newRebooting(t)
	r.logind.Refuse("RebootWithFlags", "org.freedesktop.DBus.Error.AccessDenied", "not today")
	_, err := r.run()
	r.says(err, "not today")
	if h := r.holders(); len(h) != 0 {
		t.Errorf("the machine still holds its slot: %+v", h)
	}
	if _, err := r.group.Acquire(t.Context(), slots.Request{ID: r.id, TakenBy: slots.TakenByOperator}); err != nil {
		t.Fatal(err)
	}
	_, err = r.run()
	r.says(err, "not today")
	if h := r.holders(); len(h) != 1 || h[0].Phase != slots.Held {
		t.Errorf("the machine does not keep the slot that it had before: %+v", h)
	}
}

func TestRebootCancelled(t *testing.T) {
	r := newRebooting(t)
	_, err := r.run()
	r.says(err, "cancelled")
	if h := r.holders(); len(h) != 0 {
		t.Errorf("the machine still holds its slot: %+v", h)
	}
}

func TestRebootNotAsked(t *testing.T) {
	r := newRebooting(t)
	r.dryRun = true
	if out, err := r.run(); err != nil || !strings.Contains(out, "Would take a slot") {
		t.Errorf("the dry run wrote %q, %v", out, err)
	}
	r.logind.Set(func(s *bustest.State) {
		s.Inhibitors = []bus.Inhibitor{{What: "shutdown", Who: "backup", Why: "is writing", Mode: "block"}}
	})
	_, err := r.run()
	r.says(err, "backup (pid 0) blocks shutdown: is writing")
	r.dryRun = false
	_, err = r.run()
	r.says(err, "backup (pid 0) blocks shutdown: is writing")
	r.logind.Set(func(s *bustest.State) { s.Inhibitors = nil })
	if _, err := r.group.Acquire(t.Context(), slots.Request{ID: "other"}); err != nil {
		t.Fatal(err)
	}
	_, err = r.run()
	r.isFull(err)
	r.dryRun = true
	_, err = r.run()
	r.isFull(err)
	if n := len(r.logind.State().Reboots); n != 0 {
		t.Errorf("logind got %d requests, want none", n)
	}
	if h := r.holders(); len(h) != 1 || h[0].ID != "other" {
		t.Errorf("the holders are %+v, want only the other machine", h)
	}
}

// TestRebootOfAClone lets another machine with the same machine ID hold the slot. The reboot must be refused.
func TestRebootOfAClone(t *testing.T) {
	r := newRebooting(t)
	if _, err := r.group.Acquire(t.Context(), slots.Request{ID: r.id, Hostname: "twin", BootID: "twin's", TakenBy: slots.TakenByAgent}); err != nil {
		t.Fatal(err)
	}
	lease, err := r.store.Grant(t.Context(), 60)
	if err != nil {
		t.Fatal(err)
	}
	if err := r.group.Report(t.Context(), lease.ID, slots.Status{ID: r.id, Hostname: "twin", BootID: "twin's"}); err != nil {
		t.Fatal(err)
	}
	_, err = r.run()
	if err == nil || errors.Is(err, ErrNotRebooted) || !strings.Contains(err.Error(), "twin has the same machine id and holds a slot") {
		t.Errorf("error %v, want one about the slot of the twin", err)
	}
	if n := len(r.logind.State().Reboots); n != 0 {
		t.Errorf("logind got %d requests, want none", n)
	}
}

// TestRebootOfUnhealthy checks that a machine that is back but not healthy keeps its slot. The error must say how to
// reboot it again.
func TestRebootOfUnhealthy(t *testing.T) {
	r := newRebooting(t)
	slot, err := r.group.Acquire(t.Context(), slots.Request{ID: r.id, TakenBy: slots.TakenByAgent})
	if err != nil {
		t.Fatal(err)
	}
	for _, phase := range []slots.Phase{slots.Back, slots.Verifying} {
		if err := slot.SetPhase(t.Context(), phase, "boot", ""); err != nil {
			t.Fatal(err)
		}
		for _, r.dryRun = range []bool{true, false} {
			_, err := r.run()
			r.says(err, "not healthy yet")
			if f, ok := errors.AsType[*Error](err); ok && !strings.Contains(f.Hint, "systemctl reboot") {
				t.Errorf("the hint is %q, want one with \"systemctl reboot\"", f.Hint)
			}
		}
		if h := r.holders(); len(h) != 1 || h[0].Phase != phase {
			t.Errorf("the holders are %+v, want this machine in the same phase", h)
		}
	}
	if n := len(r.logind.State().Reboots); n != 0 {
		t.Errorf("logind got %d requests, want none", n)
	}
}

func TestSendNeedReboot(t *testing.T) {
	b := bustest.Start(t)
	conn := b.Connect()
	if err := conn.AddMatchSignal(dbus.WithMatchInterface("com.coreos.update1.Manager"), dbus.WithMatchMember("StatusUpdate")); err != nil {
		t.Fatal(err)
	}
	heard := make(chan *dbus.Signal, 1)
	conn.Signal(heard)
	if err := SendNeedReboot(t.Context()); err != nil {
		t.Fatal(err)
	}
	select {
	case s := <-heard:
		if len(s.Body) != 5 || s.Body[2] != "UPDATE_STATUS_UPDATED_NEED_REBOOT" {
			t.Errorf("the signal has the body %v", s.Body)
		}
	case <-t.Context().Done():
	}
	b.Stop()
	if SendNeedReboot(t.Context()) == nil {
		t.Error("no error without a bus")
	}
}

func TestRebootKeepsTheQuorum(t *testing.T) {
	r := newRebooting(t)
	r.machine.Agent.Source = control.FromAgent
	r.dryRun = true
	if _, err := r.run(); err != nil {
		t.Errorf("on the only member, where waiting cannot help: %v", err)
	}
	r.dryRun = false
	r.machine.Agent.Machine.StoreMember = "unknown"
	_, err := r.run()
	r.says(err, `the store has no member named "unknown"`)
	if h, asked := r.holders(), r.logind.State().Reboots; len(h) > 0 || len(asked) > 0 {
		t.Errorf("without an answer about the quorum: holders %v, reboots %v", h, asked)
	}
}

// TestRebootWithASlotObeysTheRules: a slot that the machine has already is no way around them, and stays as it is.
func TestRebootWithASlotObeysTheRules(t *testing.T) {
	r := newRebooting(t)
	slot, err := r.group.Acquire(t.Context(), slots.Request{ID: r.id, TakenBy: slots.TakenByAgent})
	testenv.Must(t, err)
	testenv.Must(t, r.group.Pause(t.Context(), slots.Pause{By: "ann"}))
	for phase, want := range map[slots.Phase]string{slots.Held: "paused by ann", slots.Draining: "is draining this machine"} {
		testenv.Must(t, slot.SetPhase(t.Context(), phase, "", ""))
		if _, err := r.run(); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("in phase %s the error is %v, want %q", phase, err, want)
		}
		if h := r.holders(); len(h) != 1 || h[0].Phase != phase {
			t.Errorf("the holders are %+v, want one in phase %s", h, phase)
		}
	}
}

// TestLockKnowsWhatTheAgentKnows: it finds another machine by its name, and the kernel that this will boot.
func TestLockKnowsWhatTheAgentKnows(t *testing.T) {
	r := newRebooting(t)
	lease, err := r.store.Grant(t.Context(), 600)
	testenv.Must(t, err)
	canary := slots.Status{ID: "id-1", Hostname: "web-1", State: "idle", Distribution: "debian", Kernel: "6.1.0-18-amd64"}
	late := canary
	late.ID, late.Hostname, late.Stage, late.NextKernel = "id-2", "web-2.example.com", 1, "6.1.0-19-amd64"
	testenv.Must(t, errors.Join(r.group.Report(t.Context(), lease.ID, canary), r.group.Report(t.Context(), lease.ID, late)))

	var notes strings.Builder
	connect(r.machine, r.store, r.group, &notes)
	_, err = r.machine.Lock(t.Context(), "web-2", "")
	testenv.Must(t, err)
	if h := r.holders(); len(h) != 1 || h[0].ID != late.ID || !strings.Contains(notes.String(), "no canary has run kernel "+late.NextKernel) {
		t.Errorf("the holders are %+v, after the warnings %q", h, notes.String())
	}
}

// TestRebootWithoutADrain: where no agent can run the hooks, only --force reboots the machine.
func TestRebootWithoutADrain(t *testing.T) {
	for want, change := range map[string]func(*Machine){
		"locksmithd is not running": func(m *Machine) { m.Agent.Source = control.FromFiles },
		"cannot be read":            func(m *Machine) { m.AgentErr, m.Agent.Rules.HasHooks = errors.New("a typo"), false },
	} {
		t.Run(want, func(t *testing.T) {
			r := newRebooting(t)
			r.machine.Agent.Rules.HasHooks = true
			change(r.machine)
			for _, r.dryRun = range []bool{true, false} {
				_, err := r.run()
				r.says(err, want)
				if f, ok := errors.AsType[*Error](err); !ok || !strings.Contains(f.Hint, "add --force") {
					t.Errorf("the error %#v does not name --force", err)
				}
			}
			if h, asked := r.holders(), r.logind.State().Reboots; len(h) > 0 || len(asked) > 0 {
				t.Errorf("the holders are %v, and logind has got the requests %v", h, asked)
			}
		})
	}
}
