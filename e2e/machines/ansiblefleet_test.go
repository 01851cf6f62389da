//go:build long

package machines_test

import (
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/coordd/coordd/e2e/internal/experiment"
	"github.com/coordd/coordd/e2e/internal/harness"
	"github.com/coordd/coordd/e2e/internal/machines"
	"github.com/coordd/coordd/e2e/testenv"
)

const playbookTime = 20 * time.Minute // limit for each run

// ansibleFleet has bare machines with sshd, and a copy of deploy/ansible. The example inventory names a, b and c.
type ansibleFleet struct {
	*night
	d, web *machines.Machine

	dir string          // the copy
	log strings.Builder // the output of all runs
}

func newAnsibleFleet(t *testing.T) *ansibleFleet {
	f := newAnsibleMembers(t)
	f.d = f.addMachine("d")
	f.web = f.addMachine("web")
	f.firstBoot(f.d)
	f.firstBoot(f.web)
	return f
}

// newAnsibleMembers boots only the machines of the example inventory.
func newAnsibleMembers(t *testing.T) *ansibleFleet {
	testenv.Need(t, lacking)
	testenv.NeedProgram(t, "ansible-playbook")
	testenv.NeedProgram(t, "sshd")
	f := &ansibleFleet{
		night: &night{rollout: &rollout{T: t, Fleet: newFleet(t)}},
		dir:   filepath.Join(t.TempDir(), "deploy/ansible"),
	}
	testenv.Must(t, os.CopyFS(f.dir, os.DirFS("../../deploy/ansible")))
	f.writeFile("inventory.yml", address(f.readFile("inventory.yml")))
	f.writeFile("more.yml", "all: {}")
	f.release("v1.0.0")
	testenv.Must(t, experiment.Exec(exec.Command("ssh-keygen", "-t", "ed25519", "-N", "", "-f", filepath.Join(f.dir, "key"))))
	f.a = f.addMachine("a")
	f.b = f.addMachine("b")
	f.c = f.addMachine("c")
	for _, m := range f.Machines {
		f.firstBoot(m)
	}
	return f
}

func (f *ansibleFleet) readFile(name string) string {
	return string(harness.ReadFile(f.T, filepath.Join(f.dir, name)))
}

func (f *ansibleFleet) writeFile(name, content string) {
	testenv.Must(f.T, os.WriteFile(filepath.Join(f.dir, name), []byte(content), 0o600))
}

// release builds packages of a version, at the paths of the example inventory.
func (f *ansibleFleet) release(version string) {
	f.Setenv("VERSION", version)
	packages := buildPackages(f.T)
	bin := filepath.Join(f.dir, "../../bin")
	testenv.Must(f.T, os.MkdirAll(bin, 0o755))
	for _, name := range []string{"coordd", "locksmith"} {
		testenv.Must(f.T, os.Rename(packages["/opt/"+name+".deb"], filepath.Join(bin, name+"_1.0.0_amd64.deb")))
	}
}

func (f *ansibleFleet) addMachine(name string) *machines.Machine {
	return f.Add(machines.Spec{
		Name: name,
		Disk: "/var/lib/locksmith",
		Files: map[string]string{
			"/etc/ssh/sshd_config":       "Subsystem sftp internal-sftp\n",
			"/root/.ssh/authorized_keys": f.readFile("key.pub"),

			"/etc/locksmith/restart.env":                                 "LOCKSMITHCTL_STABLE_FOR=1s\n",
			"/etc/locksmith/locksmithd.yaml.d/60-quick.yaml":             "{poll: 1s, health: {stable_for: 1s}}\n",
			"/etc/systemd/system/locksmithd.service.d/50-container.conf": deployed(f.T, "locksmithd-container.conf"),
		},
	})
}

func (f *ansibleFleet) powerOn(m *machines.Machine) {
	boots := len(m.Boots())
	m.Start()
	m.WaitBoots(harness.WithTimeout(f.T, rolloutTime), boots+1)
}

// firstBoot starts sshd and gives apt a repository. Its packages are empty, because /usr has their programs already.
func (f *ansibleFleet) firstBoot(m *machines.Machine) {
	f.powerOn(m)
	createAptRepository(f.T, m)
	for _, name := range []string{"systemd", "site"} {
		execute(f.T, m, "dpkg", "--install", publishDeb(f.T, m, deb{name: name, version: "1"}))
	}
	for _, name := range []string{"dbus", "needrestart"} {
		publishDeb(f.T, m, deb{name: name, version: "1"})
	}
	f.sh(m, "ssh-keygen -t ed25519 -N '' -f /etc/ssh/ssh_host_ed25519_key; systemctl enable --now ssh")
}

// tryPlay runs the playbook with the example inventory and more.yml. It asks for all output in which a secret could appear.
func (f *ansibleFleet) tryPlay(args ...string) (string, error) {
	f.Logf("ansible-playbook %q", args)
	cmd := exec.CommandContext(harness.WithTimeout(f.T, playbookTime), "ansible-playbook",
		"-i", "inventory.yml", "-i", "more.yml", "site.yml", "--private-key", "key", "--diff", "-vvv")
	cmd.Args = append(cmd.Args, args...)
	cmd.Dir = f.dir
	cmd.WaitDelay = time.Minute
	cmd.Env = []string{
		"PATH=" + os.Getenv("PATH"),
		"HOME=" + f.dir,
		"LANG=C.UTF-8",
		"ANSIBLE_HOST_KEY_CHECKING=false",
		"ANSIBLE_PIPELINING=true",
		"ANSIBLE_SSH_COMMON_ARGS=-F none -o UserKnownHostsFile=/dev/null -o ServerAliveInterval=10",
		"ANSIBLE_SSH_CONTROL_PATH_DIR=" + f.TempDir(), // connections of an earlier run may lead to a machine that is gone
	}
	out, err := cmd.CombinedOutput()
	f.log.Write(out)
	return string(out), err
}

// play expects success, and returns the recap.
func (f *ansibleFleet) play(args ...string) string {
	f.Helper()
	out, err := f.tryPlay(args...)
	if err != nil {
		f.Fatalf("the playbook has failed: %v\n%s", err, failedTask(out))
	}
	_, recap, _ := strings.Cut(out, "PLAY RECAP")
	return recap
}

// refuses expects the playbook to fail with a message.
func (f *ansibleFleet) refuses(message string, args ...string) {
	f.Helper()
	out, err := f.tryPlay(args...)
	if err == nil || !strings.Contains(out, message) {
		f.Fatalf("the playbook has ended with %v, want a failure with %q:\n%s", err, message, failedTask(out))
	}
}

// failedTask returns the beginning of the last failure in the output of a run, or else the end of the output.
func failedTask(out string) string {
	const length = 6000
	start := max(strings.LastIndex(out, "\nfatal: "), strings.LastIndex(out, "\nfailed: "))
	if start < 0 {
		start = max(0, len(out)-length)
	}
	return out[start:min(len(out), start+length)]
}
