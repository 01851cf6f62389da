//go:build long

package machines_test

import (
	"strings"
	"testing"

	"github.com/coordd/coordd/e2e/internal/doccode"
	"github.com/coordd/coordd/e2e/internal/harness"
	"github.com/coordd/coordd/e2e/internal/machines"
	"github.com/coordd/coordd/e2e/testenv"
)

const (
	sshdConfig = "/etc/ssh/sshd_config"
	hostKey    = "/etc/ssh/ssh_host_ed25519_key"

	// healthLine has the agent run its checks, in its sandbox.
	healthLine = "locksmithd check | grep ^health"
	isHealthy  = healthLine + " | grep 'all checks pass'"
	sshdLog    = "journalctl --sync; journalctl --quiet --identifier=sshd --identifier=sshd-session"
)

// TestGuideChecksSSH runs the checks of sshd that the guide and the example inventory have. They must notice each way in which
// an update breaks sshd, and must not make it log: an agent repeats them all day.
func TestGuideChecksSSH(t *testing.T) {
	testenv.Need(t, lacking)
	testenv.NeedProgram(t, "sshd")
	checks := doccode.Unindent(sshCheck.FindString(doccode.Find(t, "updates", "store:")))
	inventory := doccode.Unindent(sshCheck.FindString(string(harness.ReadFile(t, "../../deploy/ansible/inventory.yml"))))
	_, commands, _ := strings.Cut(checks, "\n")
	if commands == "" || !strings.HasSuffix(inventory, "\n"+commands) {
		t.Fatalf("the guide checks sshd with\n%s\nand the inventory with\n%s", checks, inventory)
	}

	n := &night{rollout: newRollout(t, 1, 1, settings("m1", "health:\n  exec:\n"+commands), func(s *machines.Spec) {
		s.Files[sshdConfig] = ""
	})}
	m := n.Machines[0]
	n.sh(m, "ssh-keygen -t ed25519 -N '' -f "+hostKey+"; systemctl start locksmithd")

	wantSilence := func() {
		t.Helper()
		before := n.sh(m, sshdLog)
		n.await(m, isHealthy)
		if logged := strings.TrimPrefix(n.sh(m, sshdLog), before); logged != "" {
			t.Errorf("the checks make sshd log:\n%s", logged)
		}
	}

	// Newer versions of Ubuntu start sshd only for the first connection.
	n.sh(m, "systemctl start ssh.socket")
	wantSilence()
	n.sh(m, "ssh-keyscan -t ed25519 127.0.0.1 | grep ssh-ed25519")
	n.await(m, sshdLog+" | grep -F 127.0.0.1") // so this log would show a check that connects

	n.sh(m, "systemctl stop ssh.socket; systemctl restart ssh")
	n.await(m, sshdLog+" | tail -1 | grep listening")
	wantSilence()

	for _, fault := range []struct{ name, cause, repair, message string }{
		{"is stopped", "systemctl stop ssh", "systemctl start ssh", "nothing listens"},
		{
			"has moved to another port", "echo Port 2222 >" + sshdConfig + "; systemctl restart ssh",
			": >" + sshdConfig + "; systemctl restart ssh", "nothing listens",
		},
		// With these, the old process keeps the port open.
		{"has a bad setting", "echo Nonsense yes >" + sshdConfig, ": >" + sshdConfig, "Bad configuration option"},
		{"has lost its key", "mv " + hostKey + " /root/key", "mv /root/key " + hostKey, "no hostkeys"},
		{"has a broken program", breakPrograms("/usr/sbin/sshd"), repairPrograms("/usr/sbin/sshd"), "exec sh"},
		{"has lost a library", "mv /usr/lib/*/libwrap.so.0* /root", "mv /root/libwrap* /usr/lib", "libwrap"},
	} {
		n.sh(m, fault.cause)
		if health := n.sh(m, healthLine); !strings.Contains(health, fault.message) {
			t.Errorf("sshd %s, and the agent does not report %q: %s", fault.name, fault.message, health)
		}
		n.sh(m, fault.repair)
		n.await(m, isHealthy)
	}
}
