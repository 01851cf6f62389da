package machines

import (
	"context"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"time"

	"github.com/coordd/coordd/recipes/retry"
)

// noClock are capabilities that commands of [Machine.Exec] do not get, because they would affect the host.
const noClock = "-sys_time,-sys_module,-sys_rawio,-syslog,-wake_alarm"

// leader returns the process ID, on the host, of the machine's first process. systemd-nspawn gives it this control group.
func (m *Machine) leader() (pid string, err error) {
	ids, err := os.ReadFile(filepath.Join(m.Group(), "payload/init.scope/cgroup.procs"))
	if err != nil || len(ids) == 0 {
		return "", fmt.Errorf("machines: %s is off: %v", m.Name, err)
	}
	return strings.Fields(string(ids))[0], nil
}

// Exec runs a command as root in the machine, which must be on, and returns its output. Use systemd-run for
// processes that must continue.
func (m *Machine) Exec(ctx context.Context, argv ...string) (string, error) {
	leader, err := m.leader()
	if err != nil {
		return "", err
	}
	args := []string{
		"--target", leader, "--mount", "--uts", "--ipc", "--net", "--pid", "--cgroup", "--root", "--wd", "--",
		"setpriv", "--bounding-set", noClock, "--inh-caps", noClock, "--",
	}
	cmd := exec.CommandContext(ctx, "nsenter", append(args, argv...)...)
	cmd.Env = []string{"PATH=/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin", "HOME=/root", "LANG=C.UTF-8"}
	var out strings.Builder
	cmd.Stdout, cmd.Stderr, cmd.WaitDelay = &out, &out, time.Second
	if err := runNsenter(ctx, cmd); err != nil {
		return out.String(), fmt.Errorf("machines: %s: %s: %w: %s", m.Name, strings.Join(argv, " "), err, &out)
	}
	return out.String(), nil
}

// runNsenter keeps nsenter running. It stops itself when its child is stopped, as all processes are for a moment in a shutdown.
// Then it would never reap that child, and the machine could not end.
func runNsenter(ctx context.Context, cmd *exec.Cmd) error {
	if err := cmd.Start(); err != nil {
		return err
	}
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	go retry.Until(ctx, time.Second, func() bool { return cmd.Process.Signal(syscall.SIGCONT) != nil })
	return cmd.Wait()
}

// Journal returns the log of a unit from all boots, or of all units if unit is empty. The machine may be off.
func (m *Machine) Journal(ctx context.Context, unit string) (string, error) {
	args := []string{"--output=short-iso-precise"}
	if unit != "" {
		args = append(args, "--unit="+unit)
	}
	out, err := m.journalctl(ctx, args...).Output()
	if err != nil {
		return "", fmt.Errorf("machines: journal of %s: %w", m.Name, err)
	}
	return string(out), nil
}

// WaitJournal waits until a unit has logged a line that contains text, in this boot or an earlier one, and
// returns the line. It fails the test if ctx ends before.
func (m *Machine) WaitJournal(ctx context.Context, unit, text string) string {
	m.Fleet.t.Helper()
	const interval = 250 * time.Millisecond // journalctl --follow can miss the last line of a journal that then stays quiet
	for more := true; more; more = retry.Sleep(ctx, interval) {
		out, _ := m.journalctl(ctx, "--output=cat", "--unit="+unit).Output() // a journal that is being rotated is read again
		for logged := range strings.SplitSeq(string(out), "\n") {
			if strings.Contains(logged, text) {
				return logged
			}
		}
	}
	m.Fleet.check(fmt.Errorf("%s of %s has not logged %q: %w", unit, m.Name, text, ctx.Err()))
	return ""
}

func (m *Machine) journalctl(ctx context.Context, args ...string) *exec.Cmd {
	args = append([]string{"--directory=" + m.path("var/log/journal"), "--no-pager", "--quiet"}, args...)
	return exec.CommandContext(ctx, "journalctl", args...)
}
