//go:build long

package machines_test

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/coordd/coordd/e2e/internal/harness"
	"github.com/coordd/coordd/e2e/internal/isolate"
	"github.com/coordd/coordd/e2e/internal/machines"
	"github.com/coordd/coordd/e2e/testenv"
)

var lacking = machines.Lacking()

func TestMain(m *testing.M) {
	if lacking != nil {
		os.Exit(m.Run()) // each test says why it cannot run
	}
	os.Exit(machines.Isolated(m.Run))
}

// newFleet returns a fleet that ends with the test.
func newFleet(t *testing.T) *machines.Fleet {
	t.Helper()
	testenv.Need(t, lacking)
	f := machines.NewFleet(t, t.TempDir())
	t.Cleanup(func() {
		if t.Failed() {
			tell(t, f)
		}
	})
	return f
}

// tell logs the events, consoles and journals of a fleet.
func tell(t *testing.T, f *machines.Fleet) {
	t.Helper()
	ctx, cancel := context.WithTimeout(context.Background(), 30*time.Second)
	defer cancel()
	for _, e := range f.Events() {
		t.Log(e)
	}
	for _, m := range f.Machines {
		journal, err := m.Journal(ctx, "")
		if err != nil {
			t.Log(err)
		}
		if console, err := os.ReadFile(filepath.Join(f.Logs, m.Name+".console")); err == nil {
			t.Logf("console of %s ends with\n%s", m.Name, console[max(0, len(console)-1000):])
		}
		t.Logf("journal of %s ends with\n%s", m.Name, journal[max(0, len(journal)-4000):])
	}
}

func execute(t *testing.T, m *machines.Machine, argv ...string) string {
	t.Helper()
	out, err := m.Exec(harness.WithTimeout(t, rolloutTime), argv...)
	testenv.Must(t, err)
	return strings.TrimSpace(out)
}

// bootMachines adds n machines and waits until all are up.
func bootMachines(t *testing.T, f *machines.Fleet, n int) []*machines.Machine {
	t.Helper()
	for i := range n {
		f.Add(machines.Spec{Name: fmt.Sprintf("m%d", i+1)})
	}
	start := time.Now()
	f.Start()
	for _, m := range f.Machines {
		m.WaitBoots(harness.WithTimeout(t, time.Minute), 1)
	}
	took := time.Since(start)
	var memory int
	for _, m := range f.Machines {
		memory += proportionalKiB(m)
	}
	t.Logf("%d machines up in %v; the processes of each have %d KiB", n, took.Round(10*time.Millisecond), memory/n)
	return f.Machines
}

// proportionalKiB returns the memory of all processes of a machine. Each shared page counts in part.
func proportionalKiB(m *machines.Machine) (sum int) {
	for _, pid := range processes(m.Group()) {
		rollup, _ := os.ReadFile("/proc/" + pid + "/smaps_rollup")
		for line := range strings.Lines(string(rollup)) {
			var kib int
			if n, _ := fmt.Sscanf(line, "Pss: %d kB", &kib); n == 1 {
				sum += kib
			}
		}
	}
	return sum
}

const bootIDFile = "/proc/sys/kernel/random/boot_id"

func TestRebootThroughLogind(t *testing.T) {
	booted := bootMachines(t, newFleet(t), 3)
	m := booted[0]
	if state := execute(t, m, "systemctl", "is-system-running", "--wait"); state != "running" {
		t.Errorf("systemd is %s, want running: %s", state, execute(t, m, "systemctl", "--failed"))
	}
	can := execute(t, m, "busctl", "call", logind, "/org/freedesktop/login1", logind+".Manager", "CanReboot")
	if can != `s "yes"` {
		t.Errorf("logind's CanReboot returns %s, want yes", can)
	}
	first := execute(t, m, "cat", bootIDFile)
	if boots := m.Boots(); len(boots) != 1 || boots[0] != first {
		t.Errorf("Boots returns %v, but the machine has the boot ID %s", boots, first)
	}
	m.WriteFile("/var/lib/stays", "disk")
	m.WriteFile("/run/goes", "memory")
	execute(t, m, "systemd-cat", "--identifier=test", "echo", "before the reboot")

	execute(t, m, "systemctl", "reboot")
	m.WaitBoots(harness.WithTimeout(t, time.Minute), 2)
	second := execute(t, m, "cat", bootIDFile)
	if second == first || m.Boots()[1] != second {
		t.Errorf("Boots returns %v, but the machine has the boot ID %s", m.Boots(), second)
	}
	if got := execute(t, m, "ls", "/var/lib/stays"); got != "/var/lib/stays" {
		t.Errorf("after the reboot, ls of a file on the disk prints %q", got)
	}
	if out, err := m.Exec(t.Context(), "ls", "/run/goes"); err == nil {
		t.Errorf("a file in /run still exists after the reboot: %s", out)
	}
	if list := execute(t, m, "journalctl", "--list-boots", "--quiet"); strings.Count(list, "\n") != 1 {
		t.Errorf("the journal has the boots %s, want two", list)
	}
	journal, err := m.Journal(t.Context(), "")
	testenv.Must(t, err)
	if !strings.Contains(journal, "before the reboot") || !strings.Contains(journal, "System is rebooting") {
		t.Errorf("the journal does not mention the reboot: %s", journal)
	}
	for _, other := range booted[1:] {
		if got := other.Boots(); len(got) != 1 || got[0] == first || got[0] == second {
			t.Errorf("the other machine %s has the boots %v, want one of its own", other.Name, got)
		}
	}
	var story []machines.What
	for _, e := range m.Fleet.Events() {
		if e.Machine == m.Name {
			story = append(story, e.What)
		}
	}
	if want := []machines.What{machines.Booting, machines.Up, machines.Stopping, machines.Ended, machines.Booting, machines.Up}; !slices.Equal(story, want) {
		t.Errorf("the machine's events are %v, want %v", story, want)
	}
}

// answers returns nil if a machine is reachable: it refuses connections to a port without a listener.
func answers(m *machines.Machine) error {
	conn, err := net.DialTimeout("tcp", m.IP+":9", 2*time.Second)
	if err == nil {
		conn.Close()
	}
	if errors.Is(err, syscall.ECONNREFUSED) {
		return nil
	}
	return fmt.Errorf("%s does not refuse port 9: %v", m.Name, err)
}

func TestPowerAndNetworkCuts(t *testing.T) {
	f := newFleet(t)
	booted := bootMachines(t, f, 3)
	a, b, c := booted[0], booted[1], booted[2]

	execute(t, a, "systemctl", "poweroff")
	a.WaitEnd(harness.WithTimeout(t, time.Minute))

	b.PowerCut()
	b.StayOff()
	for _, m := range []*machines.Machine{a, b} {
		if out, err := m.Exec(t.Context(), "true"); err == nil {
			t.Errorf("%s is off, but runs a command: %s", m.Name, out)
		}
	}
	for _, e := range f.Events() {
		if e.Machine == b.Name && e.What == machines.Stopping {
			t.Error("a machine with a power cut has reported a shutdown")
		}
	}
	b.Start()
	b.WaitBoots(harness.WithTimeout(t, time.Minute), 2)

	if got := execute(t, c, "getent", "hosts", b.Name); !strings.HasPrefix(got, b.IP) {
		t.Errorf("the name %s resolves to %q, want %s", b.Name, got, b.IP)
	}
	if err := answers(b); err != nil {
		t.Error(err)
	}
	b.Part()
	if err := answers(b); err == nil {
		t.Errorf("%s answers while its network is cut", b.Name)
	}
	b.Join()
	if err := answers(b); err != nil {
		t.Error(err)
	}

	c.StayOff()
	execute(t, c, "systemctl", "reboot")
	c.WaitEnd(harness.WithTimeout(t, time.Minute))
	execute(t, b, "true")
	if got := c.Boots(); len(got) != 1 {
		t.Errorf("a machine that must stay off has the boots %v", got)
	}
}

const logind = "org.freedesktop.login1"

// logindRefuses is a D-Bus policy that forbids calls of logind's Reboot.
const logindRefuses = `<!DOCTYPE busconfig PUBLIC "-//freedesktop//DTD D-BUS Bus Configuration 1.0//EN"
 "http://www.freedesktop.org/standards/dbus/1.0/busconfig.dtd">
<busconfig>
  <policy context="mandatory">
    <deny send_destination="org.freedesktop.login1" send_interface="org.freedesktop.login1.Manager" send_member="Reboot"/>
    <deny send_destination="org.freedesktop.login1" send_interface="org.freedesktop.login1.Manager" send_member="RebootWithFlags"/>
  </policy>
</busconfig>
`

// policyFile is the file with the policy in a machine.
const policyFile = "/etc/dbus-1/system.d/harness.conf"

// inhibit takes a shutdown inhibitor and returns when logind lists it.
func inhibit(t *testing.T, m *machines.Machine, mode string) {
	t.Helper()
	execute(t, m, "systemd-run", "--unit=inhibitor",
		"systemd-inhibit", "--what=shutdown", "--who=backup", "--why=a backup runs", "--mode="+mode, "sleep", "infinity")
	await(t, m, "systemd-inhibit --list | grep backup")
}

// TestExecCannotSetTheClock checks the capabilities of commands, because the machines and the host have the same clock.
func TestExecCannotSetTheClock(t *testing.T) {
	m := bootMachines(t, newFleet(t), 1)[0]
	out := execute(t, m, "grep", "CapBnd", "/proc/self/status")
	var rights uint64
	if _, err := fmt.Sscanf(out, "CapBnd: %x", &rights); err != nil {
		t.Fatalf("%s: %v", out, err)
	}
	const sysTime = 25 // CAP_SYS_TIME in linux/capability.h
	if rights&(1<<sysTime) != 0 {
		t.Errorf("a command may set the clock: %s", out)
	}
}

const hangVariable = "COORDD_MACHINES_HANG"

// TestKilledProgramLeavesNothing starts this program again, and kills it while its machine is up.
func TestKilledProgramLeavesNothing(t *testing.T) {
	if os.Getenv(hangVariable) != "" {
		bootMachines(t, newFleet(t), 1)
		fmt.Println(hangVariable)
		select {}
	}
	newFleet(t) // skips the test if this host cannot run machines
	cmd := exec.CommandContext(harness.WithTimeout(t, time.Minute), os.Args[0], "-test.run=^TestKilledProgramLeavesNothing$")
	cmd.Env = append(slices.DeleteFunc(os.Environ(), func(v string) bool { return strings.HasPrefix(v, isolate.Variable) }), hangVariable+"=1")
	cmd.Stderr = os.Stderr
	out, err := cmd.StdoutPipe()
	testenv.Must(t, err)
	testenv.Must(t, cmd.Start())
	lines := bufio.NewReader(out)
	for line := ""; !strings.Contains(line, hangVariable); {
		if line, err = lines.ReadString('\n'); err != nil {
			t.Fatalf("the program ended before its machine was up: %v", err)
		}
	}
	group := filepath.Join(machines.GroupRoot, machines.GroupPrefix+strconv.Itoa(cmd.Process.Pid))
	if procs := processes(group); len(procs) < 5 {
		t.Errorf("the program and its machine have only the processes %v", procs)
	}
	testenv.Must(t, cmd.Process.Kill())
	_, _ = io.Copy(io.Discard, lines) // returns when all processes with this output have ended
	_ = cmd.Wait()                    // it was killed
	machines.Sweep(machines.GroupRoot)
	if _, err := os.Stat(group); !errors.Is(err, fs.ErrNotExist) {
		t.Errorf("the control group %s still exists: %v", group, err)
	}
}

// processes returns the process IDs in a control group and below.
func processes(group string) (pids []string) {
	_ = filepath.WalkDir(group, func(path string, entry fs.DirEntry, err error) error { // the function returns no error
		if err == nil && entry.Name() == "cgroup.procs" {
			here, _ := os.ReadFile(path)
			pids = append(pids, strings.Fields(string(here))...)
		}
		return nil
	})
	return pids
}
