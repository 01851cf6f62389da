//go:build long

package machines_test

import (
	"fmt"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"github.com/coordd/coordd/e2e/internal/doccode"
	"github.com/coordd/coordd/e2e/internal/experiment"
	"github.com/coordd/coordd/e2e/internal/harness"
	"github.com/coordd/coordd/e2e/testenv"
)

// nginxPlaybook lets nginx answer with a version. The handlers follow.
const nginxPlaybook = `- hosts: all
  gather_facts: false
  tasks:
    - ansible.builtin.copy:
        dest: /etc/nginx/nginx.conf
        content: "pid /run/nginx.pid; events {} http { access_log off; server { listen 80; {{ directive }} 200 {{ version }}; } }"
      notify: Restart nginx
  handlers:
`

// TestAnsibleRestarts follows docs/guides/restarts.md. Ansible changes the configuration of nginx while the restarts for the last
// change are in progress, and one of the two changes is broken. What the servers answer must agree with the result of the last run.
func TestAnsibleRestarts(t *testing.T) {
	testenv.NeedProgram(t, "ansible-playbook")
	testenv.NeedProgram(t, "sshd")
	f := newWebFleet(t)
	check := doccode.Find(t, "restarts", "LOCKSMITHCTL_CHECK")
	startProbe(t, f.Machines, 1)

	t.Log("The second change is broken.")
	f.onAll(fmt.Sprintf("echo '%sLOCKSMITHCTL_WAIT=30s' > /etc/locksmith/restart-nginx.env", check))
	if out, err := f.changeTwice("directive=return version=one", "directive=broken version=two"); err == nil {
		t.Errorf("the run with a broken configuration has succeeded:\n%s", out)
	}
	down := 0
	for _, m := range f.Machines {
		if _, err := f.try(m, "systemctl is-active nginx"); err != nil {
			down++
		}
	}
	if down != 1 {
		t.Errorf("the broken configuration has stopped %d servers, want 1", down)
	}

	t.Log("The first change is broken.")
	f.onAll(fmt.Sprintf("echo '%s' > /etc/locksmith/restart-nginx.env", check))
	if out, err := f.changeTwice("directive=broken version=three", "directive=return version=four"); err != nil {
		t.Fatalf("the run with a good configuration has failed: %v\n%s", err, failedTask(out))
	}
	f.onAll("curl -fsS http://127.0.0.1/ | grep -x four")

	f.sh(f.Machines[0], doccode.Find(t, "restarts", "systemctl restart"))
}

// newWebFleet is newWebServers with sshd, and with nginxPlaybook in place of ours.
func newWebFleet(t *testing.T) *ansibleFleet {
	f := &ansibleFleet{night: &night{rollout: newWebServers(t, harness.NewSecretFile(t))}, dir: t.TempDir()}
	testenv.Must(t, experiment.Exec(exec.Command("ssh-keygen", "-t", "ed25519", "-N", "", "-f", filepath.Join(f.dir, "key"))))
	inventory := "all:\n  vars: {ansible_user: root, ansible_python_interpreter: /usr/bin/python3}\n  hosts:\n"
	for _, m := range f.Machines {
		inventory += fmt.Sprintf("    %s: {ansible_host: %s}\n", m.Name, m.IP)
		m.WriteFile("/etc/ssh/sshd_config", "Subsystem sftp internal-sftp\n")
		m.WriteFile("/root/.ssh/authorized_keys", f.readFile("key.pub"))
	}
	f.onAll("ssh-keygen -t ed25519 -N '' -f /etc/ssh/ssh_host_ed25519_key; systemctl start ssh")

	handler := doccode.Find(t, "restarts", "- name: Restart nginx")
	f.writeFile("site.yml", nginxPlaybook+"    "+strings.ReplaceAll(handler, "\n", "\n    "))
	f.writeFile("inventory.yml", inventory)
	f.writeFile("more.yml", "all: {}")
	return f
}

// changeTwice runs the playbook with two sets of variables. The second run begins as soon as the first has asked all machines for
// their restarts. It returns the result of the second run, when both have ended.
func (f *ansibleFleet) changeTwice(first, second string) (string, error) {
	f.onAll("systemctl show --property=InvocationID " + restartNginx + " > /run/last-restart")
	ended := make(chan struct{})
	go func() {
		defer close(ended)
		other := &ansibleFleet{night: f.night, dir: f.dir} // with a log of its own
		_, _ = other.tryPlay("-e", first)                  // the second change decides its result
	}()
	defer func() { <-ended }()

	for _, m := range f.Machines {
		f.await(m, "! systemctl show --property=InvocationID "+restartNginx+" | cmp /run/last-restart")
	}
	return f.tryPlay("-e", second)
}
