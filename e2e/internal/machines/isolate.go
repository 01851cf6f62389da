package machines

import (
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

	"github.com/coordd/coordd/e2e/internal/experiment"
	"github.com/coordd/coordd/e2e/internal/isolate"
)

// stateDir contains the machines' files. It is a tmpfs that only this program sees.
const stateDir = "/run/machines"

// Lacking returns an error if this host cannot run machines.
func Lacking() error {
	programs := []string{"systemd-nspawn", "systemd-sysusers", "journalctl", "dbus-daemon", "ip", "nsenter", "setpriv"}
	if err := isolate.Lacking(nil, programs, "systemd-container dbus iproute2"); err != nil {
		return fmt.Errorf("machines: %w", err)
	}
	_, err := unifiedHierarchy()
	return err
}

// Isolated runs the calling program again in its own namespaces, and calls run there. It returns the exit code
// in both programs. Call it on the main goroutine.
func Isolated(run func() int) int {
	return isolate.Run(enter, func() (int, error) {
		if err := prepare(); err != nil {
			return 0, err
		}
		return run(), nil
	})
}

// enter runs this program in its own control group and namespaces.
func enter() (code int, err error) {
	hierarchy, err := unifiedHierarchy()
	if err != nil {
		return 0, err
	}
	Sweep(hierarchy)
	group, err := newGroup(filepath.Join(hierarchy, fmt.Sprint(GroupPrefix, os.Getpid())))
	if err != nil {
		return 0, err
	}
	defer group.Close()
	code, err = isolate.Enter(&syscall.SysProcAttr{
		Cloneflags:  syscall.CLONE_NEWNS | syscall.CLONE_NEWPID | syscall.CLONE_NEWNET | syscall.CLONE_NEWCGROUP,
		UseCgroupFD: true, CgroupFD: int(group.Fd()),
	})
	return code, errors.Join(err, removeGroup(group.Name()))
}

// prepare prepares the namespaces so that machines can boot.
func prepare() error {
	// The same hierarchy cannot be mounted on itself, with another root.
	if err := syscall.Unmount(GroupRoot, syscall.MNT_DETACH); err != nil && !errors.Is(err, syscall.EINVAL) {
		return fmt.Errorf("unmount %s: %w", GroupRoot, err)
	}
	for _, m := range []struct{ kind, at, options string }{
		{"tmpfs", "/run", "mode=755"},
		{"cgroup2", GroupRoot, ""},
		{"tmpfs", stateDir, "mode=755"},
	} {
		if err := os.MkdirAll(m.at, 0o755); err != nil {
			return err
		}
		if err := syscall.Mount(m.kind, m.at, m.kind, 0, m.options); err != nil {
			return fmt.Errorf("mount %s: %w", m.at, err)
		}
	}
	return ip("link set lo up")
}

// ip runs the program ip. Its arguments must not contain spaces.
func ip(command string) error { return experiment.Exec(exec.Command("ip", strings.Fields(command)...)) }

// unifiedHierarchy returns the mount point of the unified control groups.
func unifiedHierarchy() (string, error) {
	mounts, err := os.ReadFile("/proc/self/mounts")
	if err != nil {
		return "", err
	}
	found := regexp.MustCompile(`(?m)^\S+ (\S+) cgroup2 `).FindAllSubmatch(mounts, -1)
	if len(found) == 0 {
		return "", errors.New("machines: no cgroup2 is mounted on this host")
	}
	return string(found[len(found)-1][1]), nil // the last one may cover an earlier one
}

// newGroup creates a control group and opens it.
func newGroup(path string) (*os.File, error) {
	if err := os.Mkdir(path, 0o755); err != nil {
		return nil, fmt.Errorf("create a control group: %w", err)
	}
	return os.Open(path)
}

// Sweep removes the control groups of programs that were killed.
func Sweep(hierarchy string) {
	left, _ := filepath.Glob(filepath.Join(hierarchy, GroupPrefix+"*")) // the pattern is valid
	for _, group := range left {
		pid, err := strconv.Atoi(strings.TrimPrefix(filepath.Base(group), GroupPrefix))
		if err == nil && errors.Is(syscall.Kill(pid, 0), syscall.ESRCH) {
			_ = removeGroup(group) // fails if another program does the same
		}
	}
}

// The control groups of programs that run machines.
const (
	GroupPrefix = "coordd-machines."
	GroupRoot   = "/sys/fs/cgroup" // where systemd expects the unified hierarchy
)

// killGroup kills all processes in a control group and below.
func killGroup(group string) error {
	if err := os.WriteFile(filepath.Join(group, "cgroup.kill"), []byte("1"), 0); !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	return nil
}

// removeGroup kills the processes in a control group and below, and removes the groups when the processes have ended. The
// kernel has no event for that.
func removeGroup(group string) error {
	if err := killGroup(group); err != nil {
		return err
	}
	const interval, timeout = 10 * time.Millisecond, 10 * time.Second
	for tries := timeout / interval; ; tries-- {
		err := experiment.Exec(exec.Command("find", group, "-depth", "-type", "d", "-delete"))
		if _, gone := os.Stat(group); errors.Is(gone, fs.ErrNotExist) {
			return nil
		}
		if tries == 0 {
			return err
		}
		time.Sleep(interval)
	}
}
