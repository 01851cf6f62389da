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

	"github.com/coordd/coordd/e2e/internal/experiment"
	"github.com/coordd/coordd/e2e/internal/isolate"
)

// stateDir contains the machines' files. It is a tmpfs that only this program sees.
const stateDir = "/run/machines"

// Lacking returns an error if this host cannot run machines.
func Lacking() (err error) {
	defer experiment.Catch(&err)
	programs := []string{"systemd-nspawn", "systemd-sysusers", "journalctl", "dbus-daemon", "ip", "nsenter", "setpriv"}
	experiment.Step("machines", isolate.Lacking(nil, programs, "systemd-container dbus iproute2"))
	unifiedHierarchy()
	return nil
}

// Isolated runs the calling program again in its own namespaces, and calls run there. It returns the exit code
// in both programs. Call it on the main goroutine.
func Isolated(run func() int) int {
	return isolate.Run(enter, func() int {
		prepare()
		return run()
	})
}

// enter runs this program in its own control group and namespaces.
func enter() (code int) {
	hierarchy := unifiedHierarchy()
	Sweep(hierarchy)
	group := newGroup(filepath.Join(hierarchy, fmt.Sprint(GroupPrefix, os.Getpid())))
	defer group.Close()
	defer func() { experiment.Step("remove the control group", removeGroup(group.Name())) }()
	return isolate.Enter(&syscall.SysProcAttr{
		Cloneflags:  syscall.CLONE_NEWNS | syscall.CLONE_NEWPID | syscall.CLONE_NEWNET | syscall.CLONE_NEWCGROUP,
		UseCgroupFD: true, CgroupFD: int(group.Fd()),
	})
}

// prepare prepares the namespaces so that machines can boot.
func prepare() {
	// The same hierarchy cannot be mounted on itself, with another root.
	if err := syscall.Unmount(GroupRoot, syscall.MNT_DETACH); !errors.Is(err, syscall.EINVAL) {
		experiment.Step("unmount "+GroupRoot, err)
	}
	mount := func(kind, at, options string) {
		experiment.Step("mount "+at, cmp.Or(os.MkdirAll(at, 0o755), syscall.Mount(kind, at, kind, 0, options)))
	}
	mount("tmpfs", "/run", "mode=755")
	mount("cgroup2", GroupRoot, "")
	mount("tmpfs", stateDir, "mode=755")
	experiment.Step("loopback", ip("link set lo up"))
}

// ip runs the program ip. Its arguments must not contain blanks.
func ip(command string) error { return experiment.Exec(exec.Command("ip", strings.Fields(command)...)) }

// unifiedHierarchy returns the mount point of the unified control groups.
func unifiedHierarchy() string {
	found := regexp.MustCompile(`(?m)^\S+ (\S+) cgroup2 `).FindAllSubmatch(experiment.Must(os.ReadFile("/proc/self/mounts")), -1)
	if len(found) == 0 {
		experiment.Step("machines", errors.New("no cgroup2 is mounted on this host"))
	}
	return string(found[len(found)-1][1]) // the last one may cover an earlier one
}

// newGroup creates a control group and opens it.
func newGroup(path string) *os.File {
	experiment.Step("create a control group", os.Mkdir(path, 0o755))
	return experiment.Must(os.Open(path))
}

// Sweep removes the control groups of programs that were killed.
func Sweep(hierarchy string) {
	left, _ := filepath.Glob(filepath.Join(hierarchy, GroupPrefix+"*")) // the pattern is valid
	for _, group := range left {
		pid, err := strconv.Atoi(strings.TrimPrefix(filepath.Base(group), GroupPrefix))
		if err == nil && errors.Is(syscall.Kill(pid, 0), syscall.ESRCH) {
			removeGroup(group) // fails if another program does the same
		}
	}
}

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
	const pause, patience = 10 * time.Millisecond, 10 * time.Second
	for tries := patience / pause; ; tries-- {
		err := experiment.Exec(exec.Command("find", group, "-depth", "-type", "d", "-delete"))
		if _, gone := os.Stat(group); errors.Is(gone, fs.ErrNotExist) {
			return nil
		}
		if tries == 0 {
			return err
		}
		time.Sleep(pause)
	}
}
