package browser

import (
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/coordd/coordd/coordd/local"
	"github.com/coordd/coordd/e2e/internal/harness"
	"github.com/coordd/coordd/e2e/testenv"
)

// agentSettings turn off what needs systemd or users. A machine is healthy unless it has the file "broken".
const agentSettings = `machine: {hostname: %s, store_member: none}
blockers: {inhibitors: false, users: {block: false}}
health: {boot_complete: false, stable_for: 1s, deadline: 3s, exec: [[test, "!", -e, %q]]}
`

// machine is a locksmithd process with a boot ID and a state directory. It goes down by ending.
type machine struct {
	*testing.T
	agent *local.Server
	dir   string
	boots int
}

// startMachine boots a machine of the group web.
func startMachine(t *testing.T, member, name string) *machine {
	t.Helper()
	m := &machine{T: t, dir: t.TempDir()}
	m.agent = &local.Server{Name: name, Program: "env", LogFile: m.path("log"), Flags: []string{
		"STATE_DIRECTORY=" + m.dir, "RUNTIME_DIRECTORY=" + m.dir, "DBUS_SYSTEM_BUS_ADDRESS=unix:path=" + m.path("no-bus"),
		testenv.Program(t, "locksmithd"), "--endpoints=" + member, "--group=web", "--machine-id=id-" + name, "--config=" + m.path("settings.yaml"),
		"--boot-id-file=" + m.path("boot-id"), "--sentinel-file=" + m.path("reboot-required"), "--poll=500ms", "--reboot-command=true",
	}}
	for _, variable := range os.Environ() { // the agent reaches the member with the credentials of locksmithctl
		if credential, ok := strings.CutPrefix(variable, "LOCKSMITHCTL_ETCD_"); ok {
			m.agent.Flags = slices.Insert(m.agent.Flags, 0, "LOCKSMITHD_ETCD_"+credential)
		}
	}
	t.Cleanup(func() {
		m.agent.Kill()
		if t.Failed() {
			log, _ := os.ReadFile(m.agent.LogFile)
			t.Logf("the agent of %s has logged:\n%s", name, log)
		}
	})

	m.write("settings.yaml", fmt.Sprintf(agentSettings, name, m.path("broken")))
	m.boot()
	return m
}

func (m *machine) path(name string) string { return filepath.Join(m.dir, name) }

func (m *machine) write(name, text string) {
	m.Helper()
	testenv.Must(m.T, os.WriteFile(m.path(name), []byte(text), 0o600))
}

func (m *machine) boot() {
	m.Helper()
	m.boots++
	m.write("boot-id", fmt.Sprintf("%s-boot-%d\n", m.agent.Name, m.boots))
	testenv.Must(m.T, os.RemoveAll(m.path("reboot-required")))
	testenv.Must(m.T, m.agent.Start())
}

func (m *machine) awaitDown() {
	m.Helper()
	select {
	case <-m.agent.Exited():
	case <-time.After(harness.Timeout):
		m.Fatalf("%s has not rebooted", m.agent.Name)
	}
}

// TestRebootsOfAgents follows three agents on the screen Reboots, and compares each step with locksmithctl plan. It takes over a
// minute, because an agent's lease lasts that long.
func TestRebootsOfAgents(t *testing.T) {
	member := start(t, 1).Members[0].ClientURL
	locksmithctl := locksmithctlFor(t, member, "web")
	p := open(t, member, "#/reboots/web")
	agree := func(name, state string, row ...string) {
		t.Helper()
		p.seesInRow(name, row...)
		line := regexp.MustCompile(`(?m)^` + name + ` +\S+ +` + regexp.QuoteMeta(state) + ` `)
		if plan := locksmithctl("plan", "--all"); !line.Match(plan) {
			t.Fatalf("the page shows %s as %q, but the plan does not have the state %q:\n%s", name, row, state, plan)
		}
	}

	// The first agent becomes the monitor, which finds missing machines. So web-2, which stays up longest, begins.
	second := startMachine(t, member, "web-2")
	agree("web-2", "idle", "idle")
	first, lost := startMachine(t, member, "web-1"), startMachine(t, member, "web-3")
	agree("web-1", "idle", "idle")
	agree("web-3", "idle", "idle")

	// A queue.
	first.write("reboot-required", "")
	first.awaitDown()
	second.write("reboot-required", "")
	agree("web-1", "holds (rebooting)", "holds a slot, reboots")
	agree("web-2", "waits", "waits", "every slot is taken: by web-1")
	p.sees("web-1 has a slot. 1 machine waits. At most 1 machine may be down at once.")

	// A failed machine.
	lost.agent.Kill()
	first.write("broken", "")
	first.boot()
	agree("web-1", "holds (failed)", "failed and keeps its slot")
	p.sees("web-1 has failed")

	// A machine on hold does not take the slot that becomes free.
	p.pressIn("web-2", "Hold…")
	p.fill("reason", "a migration")
	p.confirm("Hold")
	testenv.Must(t, os.Remove(first.path("broken")))
	p.sees("web-1 released its slot: healthy after the deadline")
	agree("web-1", "idle", "idle")
	agree("web-2", "blocked", "blocked", "a migration")
	p.sees("No machine has a slot. 1 machine is blocked.")

	// A missing machine counts as down until it is forgotten. Its reason has the word "missing" before its tag does.
	p.await(`[...document.querySelectorAll("tr .tag")].some((tag) => tag.innerText === "missing")`)
	agree("web-3", "missing", "missing", "it counts as down")
	p.pressIn("web-2", "End hold…")
	p.confirm("End the hold")
	agree("web-2", "waits", "waits", "web-3")
	p.pressIn("web-3", "Forget…")
	p.fill("reason", "scrapped")
	p.confirm("Forget")
	p.sees("web-3 was forgotten: scrapped")
	second.awaitDown()
	agree("web-2", "holds (rebooting)", "holds a slot, reboots")
}
