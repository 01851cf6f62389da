package smoke

import (
	"testing"

	"github.com/coordd/coordd/e2e/internal/agenttest"
	"github.com/coordd/coordd/e2e/internal/harness"
)

// boot starts a machine whose agent is in a group with one slot.
func (s site) boot(t *testing.T, group, name string) *agenttest.Machine {
	t.Helper()
	m := agenttest.New(t, name)
	m.Set("store.credentials", s.machines)
	m.Set("machine.group", group)
	m.Boot()
	m.AwaitLog("state=idle")
	return m
}

// testRebootInTurn checks that the second machine stays up until the first is back.
func (s site) testRebootInTurn(t *testing.T) {
	first, second := s.boot(t, "db", "db-1"), s.boot(t, "db", "db-2")
	first.Want()
	first.AwaitDown()
	second.Want()
	second.AwaitLog("every slot is taken")

	first.Boot()
	second.AwaitDown()
	second.Boot()
	second.AwaitLog("state=idle")
}

// testRestartInTurn checks that the second machine restarts its service only when that of the first passes its check.
func (s site) testRestartInTurn(t *testing.T) {
	restart := func(m *agenttest.Machine) (*process, *agenttest.Systemd) {
		systemd := m.StartSystemd("nginx.service")
		cmd := harness.Command(t, harness.Locksmithctl, "restart", "nginx", "--stable-for", "0s", "--check", "[/bin/sh, -c, test -e healthy]")
		cmd.Dir, cmd.Env = m.Path(""), m.Environ()
		return start(t, cmd), systemd
	}
	first, second := s.boot(t, "web", "web-1"), s.boot(t, "web", "web-2")
	firstCommand, firstSystemd := restart(first)
	harness.Await(t, "web-1 does not restart its service", func() bool { return firstSystemd.Restarts() > 0 })

	harness.WriteFile(t, second.Path("healthy"), nil)
	secondCommand, secondSystemd := restart(second)
	secondCommand.await("web-1") // it says for whom it waits
	if secondSystemd.Restarts() > 0 {
		t.Fatal("web-2 restarts its service while that of web-1 is not healthy")
	}

	harness.WriteFile(t, first.Path("healthy"), nil)
	firstCommand.wantExit(0)
	secondCommand.wantExit(0)
	if a, b := firstSystemd.Restarts(), secondSystemd.Restarts(); a != 1 || b != 1 {
		t.Errorf("the services were restarted %d and %d times, want once each", a, b)
	}
}
