package machines

import (
	"cmp"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strconv"
	"strings"
	"syscall"
	"time"

	"github.com/coordd/coordd/e2e/isolate"
)

// stateDir contains the machines' files. It is a tmpfs that only this program sees.
const stateDir = "/run/machines"

// Lacking returns an error if this host cannot run machines.
func Lacking() error {
	if os.Geteuid() != 0 {
		return errors.New("machines: only root can boot machines")
	}
	for _, program := range []string{"systemd-nspawn", "systemd-sysusers", "journalctl", "dbus-daemon", "ip", "nsenter", "setpriv"} {
		if _, err := exec.LookPath(program); err != nil {
			return fmt.Errorf("machines: %w; apt-get install systemd-container dbus iproute2", err)
		}
	}
	_, err := unifiedHierarchy()
	return err
}

// Isolated runs the calling program again in its own namespaces, and calls run there. It returns the exit code
// in both programs. Call it on the main goroutine.
func Isolated(run func() int) int { return isolate.Run(enter, prepare, run) }

// enter runs this program in its own control group and namespaces.
func enter() (code int, err error) {
	hierarchy, err := unifiedHierarchy()
	if err != nil {
		return 0, err
	}
	sweep(hierarchy)
	group := filepath.Join(hierarchy, fmt.Sprintf("%s%d", groupPrefix, os.Getpid()))
	made := os.Mkdir(group, 0o755)
	dir, err := os.Open(group)
	if err := cmp.Or(made, err); err != nil {
		return 0, fmt.Errorf("machines: %w", err)
	}
	defer func() { err = errors.Join(err, dir.Close(), removeGroup(group)) }()
	return isolate.Enter(&syscall.SysProcAttr{
		Cloneflags:  syscall.CLONE_NEWNS | syscall.CLONE_NEWPID | syscall.CLONE_NEWNET | syscall.CLONE_NEWCGROUP,
		UseCgroupFD: true, CgroupFD: int(dir.Fd()),
	})
}

// prepare prepares the namespaces so that machines can boot.
func prepare() error {
	if err := isolate.Prepare(); err != nil {
		return err
	}
	// The same hierarchy cannot be mounted on itself, with another root.
	if err := syscall.Unmount(groupRoot, syscall.MNT_DETACH); err != nil && !errors.Is(err, syscall.EINVAL) {
		return fmt.Errorf("machines: unmount %s: %w", groupRoot, err)
	}
	for _, m := range []struct{ kind, at, options string }{
		{"tmpfs", "/run", "mode=755"},
		{"cgroup2", groupRoot, ""},
		{"tmpfs", stateDir, "mode=755"},
	} {
		if err := cmp.Or(os.MkdirAll(m.at, 0o755), syscall.Mount(m.kind, m.at, m.kind, 0, m.options)); err != nil {
			return fmt.Errorf("machines: mount %s: %w", m.at, err)
		}
	}
	return ip("link set lo up")
}

// ip runs the program ip. Its arguments must not contain blanks.
func ip(command string) error { return runIn("", "ip", strings.Fields(command)...) }

// runIn runs a program in a directory.
func runIn(dir, name string, args ...string) error {
	cmd := exec.Command(name, args...)
	cmd.Dir = dir
	if out, err := cmd.CombinedOutput(); err != nil {
		return fmt.Errorf("%s: %w: %s", strings.Join(cmd.Args, " "), err, out)
	}
	return nil
}

// unifiedHierarchy returns the mount point of the unified control groups.
func unifiedHierarchy() (string, error) {
	mounts, err := os.ReadFile("/proc/self/mounts")
	found := regexp.MustCompile(`(?m)^\S+ (\S+) cgroup2 `).FindAllSubmatch(mounts, -1)
	if len(found) == 0 {
		return "", errors.Join(errors.New("machines: no cgroup2 is mounted on this host"), err)
	}
	return string(found[len(found)-1][1]), nil // the last one may cover an earlier one
}

// sweep removes the control groups of programs that were killed.
func sweep(hierarchy string) {
	left, _ := filepath.Glob(filepath.Join(hierarchy, groupPrefix+"*")) // the pattern is valid
	for _, group := range left {
		pid, err := strconv.Atoi(strings.TrimPrefix(filepath.Base(group), groupPrefix))
		if err == nil && errors.Is(syscall.Kill(pid, 0), syscall.ESRCH) {
			removeGroup(group) // fails if another program does the same
		}
	}
}

const (
	groupPrefix = "coordd-machines."
	groupRoot   = "/sys/fs/cgroup" // where systemd expects the unified hierarchy
)

// killGroup kills all processes in a control group and below.
func killGroup(group string) error {
	err := os.WriteFile(filepath.Join(group, "cgroup.kill"), []byte("1"), 0)
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return fmt.Errorf("machines: %w", err)
	}
	return nil
}

// removeGroup kills the processes in a control group and below, and removes the groups when the processes have ended. The
// kernel has no event for that.
func removeGroup(group string) error {
	if err := killGroup(group); err != nil {
		return err
	}
	const pause, patience = 10 * time.Millisecond, 10 * time.Second
	for tries := patience / pause; ; tries-- {
		err := runIn("", "find", group, "-depth", "-type", "d", "-delete")
		if _, gone := os.Stat(group); errors.Is(gone, fs.ErrNotExist) {
			return nil
		}
		if tries == 0 {
			return err
		}
		time.Sleep(pause)
	}
}
