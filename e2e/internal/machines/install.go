package machines

import (
	"crypto/sha256"
	"errors"
	"fmt"
	"maps"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"

	"github.com/coordd/coordd/e2e/internal/experiment"
)

// systemPath returns the path of a file in the system from which machines boot: the tree that E2E_SYSTEM names, or the host's.
func systemPath(name string) string { return os.Getenv("E2E_SYSTEM") + name }

// hostFiles are the files of that system's /etc that a machine gets a copy of. They include no units, so
// services of the host do not start in a machine.
var hostFiles = []string{
	"alternatives", "dbus-1", "group", "gshadow", "ld.so.cache", "ld.so.conf", "ld.so.conf.d", "login.defs",
	"needrestart", "nsswitch.conf", "pam.conf", "pam.d", "passwd", "polkit-1", "security", "shadow",
}

// upUnit reports when the machine is up and when its shutdown begins. It starts before boot-complete.target
// is reached, so it stops after the units that are ordered after that target.
const upUnit = `[Unit]
Description=Reports that the machine is up
After=network-online.target dbus.socket systemd-logind.service %[1]s
Before=boot-complete.target
StartLimitIntervalSec=0

[Service]
Type=oneshot
RemainAfterExit=yes
ExecStartPre=/bin/systemctl is-active --quiet dbus.socket %[1]s
ExecStart=/bin/sh -c 'read boot < /proc/sys/kernel/random/boot_id; echo %[2]s up $boot $(date +%%%%s%%%%N) > /harness/events'
ExecStop=/bin/sh -c 'read boot < /proc/sys/kernel/random/boot_id; echo %[2]s stopping $boot $(date +%%%%s%%%%N) > /harness/events'
Restart=on-failure
RestartSec=250ms
`

// networkUnit sets the address of the machine.
const networkUnit = `[Unit]
Description=The machine's network
DefaultDependencies=no
After=local-fs.target
Before=network-pre.target network.target network-online.target
Wants=network.target

[Service]
Type=oneshot
RemainAfterExit=yes
ExecStart=/sbin/ip addr add %s/24 dev host0
ExecStart=/sbin/ip link set host0 up
`

const journalConfig = `[Journal]
Storage=persistent
SystemMaxUse=16M
SystemMaxFileSize=2M
RateLimitIntervalSec=0
`

// managerConfig makes each version of systemd name units in its messages. One that does not know the second value keeps the first.
const managerConfig = `[Manager]
StatusUnitFormat=name
StatusUnitFormat=combined
`

// install creates the machine's files.
func (m *Machine) install() {
	check := m.Fleet.check
	for _, dir := range []string{
		"upper", "work", "root/dev", "root/etc", "root/harness", "root/home", "root/mnt", "root/opt", "root/proc", "root/root", "root/run",
		"root/srv", "root/sys", "root/tmp", "root/usr", "root/var/log/journal",
	} {
		check(os.MkdirAll(filepath.Join(m.dir, dir), 0o755))
	}
	for _, name := range []string{"bin", "lib", "lib64", "sbin"} {
		check(os.Symlink("usr/"+name, m.path(name)))
	}
	usr, cp := m.sources()
	layers := fmt.Sprintf("lowerdir=%s,upperdir=%s/upper,workdir=%[2]s/work", usr, m.dir)
	check(syscall.Mount("overlay", m.path("usr"), "overlay", 0, layers))
	if m.spec.Disk != "" {
		m.mountDisk()
	}
	check(experiment.Exec(cp))
	m.writeFiles()
	// As the scripts of packages do after the installation.
	check(experiment.Exec(exec.Command("systemd-sysusers", "--root="+m.path())))
	check(os.Link(pipePath, m.path("harness/events")))
}

// sources returns the directory that becomes the machine's /usr, and the command that copies its other files.
func (m *Machine) sources() (usr string, cp *exec.Cmd) {
	if tree := m.spec.Tree; tree != "" {
		return tree + "/usr", exec.Command("cp", "-a", "-t", m.path(), tree+"/etc", tree+"/srv", tree+"/var")
	}

	cp = exec.Command("cp", "-a", "-t", m.path("etc"))
	for _, name := range hostFiles {
		if _, err := os.Lstat(systemPath("/etc/" + name)); err == nil {
			cp.Args = append(cp.Args, systemPath("/etc/"+name))
		}
	}
	return systemPath("/usr"), cp
}

// erase deletes the files of the machine, which must be off.
func (m *Machine) erase() {
	if m.spec.Disk != "" {
		m.Fleet.check(syscall.Unmount(m.path(m.spec.Disk), syscall.MNT_DETACH))
	}
	m.Fleet.check(errors.Join(syscall.Unmount(m.path("usr"), syscall.MNT_DETACH), os.RemoveAll(m.dir)))
}

// Reinstall cuts the machine's power, and gives it new files and another machine ID. It keeps its name and its address, and
// stays off until Start is called. Nothing else may use the machine meanwhile.
func (m *Machine) Reinstall() {
	m.PowerCut()
	m.erase()
	m.ID = fmt.Sprintf("%.16x", sha256.Sum256([]byte(m.ID)))
	m.install()
}

// mountDisk mounts an empty overlay at the spec's Disk.
func (m *Machine) mountDisk() {
	layers := filepath.Join(m.dir, "disk")
	for _, dir := range []string{layers + "/lower", layers + "/upper", layers + "/work", m.path(m.spec.Disk)} {
		m.Fleet.check(os.MkdirAll(dir, 0o755))
	}
	options := fmt.Sprintf("lowerdir=%s/lower,upperdir=%[1]s/upper,workdir=%[1]s/work", layers)
	m.Fleet.check(syscall.Mount("overlay", m.path(m.spec.Disk), "overlay", 0, options))
}

func (m *Machine) writeFiles() {
	files := map[string]string{
		"/etc/hostname":   m.Name + "\n",
		"/etc/machine-id": m.ID + "\n",
		"/etc/systemd/system.conf.d/harness.conf":     managerConfig,
		"/etc/systemd/journald.conf.d/harness.conf":   journalConfig,
		"/etc/systemd/system/harness-up.service":      fmt.Sprintf(upUnit, strings.Join(m.spec.Vital, " "), m.Name),
		"/etc/systemd/system/harness-network.service": fmt.Sprintf(networkUnit, m.IP),
	}
	maps.Copy(files, m.spec.Files)
	for path, content := range files {
		m.WriteFile(path, content)
	}
	// It would change settings of the host.
	m.Fleet.check(os.Symlink("/dev/null", m.path("etc/systemd/system/systemd-sysctl.service")))
	for dir, units := range map[string][]string{
		"boot-complete.target.requires": {"harness-up.service"},
		"network-online.target.wants":   {"harness-network.service"},
		"multi-user.target.wants":       append([]string{"boot-complete.target", "network-online.target"}, m.spec.Units...),
	} {
		dir = m.path("etc/systemd/system", dir)
		m.Fleet.check(os.MkdirAll(dir, 0o755))
		for _, unit := range units {
			m.Fleet.check(os.Symlink("../"+unit, filepath.Join(dir, unit))) // systemd reads only the name of the link
		}
	}
}
