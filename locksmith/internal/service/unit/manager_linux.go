package unit

import (
	"cmp"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"time"

	"golang.org/x/sys/unix"
)

// SetWatchdog sends a notification in the name of another process, as sd_pid_notify(3) does. That needs CAP_SYS_ADMIN. It does
// not wait for a service manager whose queue is full.
func (Manager) SetWatchdog(pid uint32, after time.Duration) error {
	socket, err := syscall.Socket(syscall.AF_UNIX, syscall.SOCK_DGRAM|syscall.SOCK_CLOEXEC|syscall.SOCK_NONBLOCK, 0)
	if err != nil {
		return err
	}
	defer syscall.Close(socket)
	message := fmt.Appendf(nil, "WATCHDOG_USEC=%d", max(after.Microseconds(), 1)) // 0 would turn the watchdog off
	sender := syscall.UnixCredentials(&syscall.Ucred{Pid: int32(pid), Uid: uint32(os.Getuid()), Gid: uint32(os.Getgid())})
	return syscall.Sendmsg(socket, message, sender, &syscall.SockaddrUnix{Name: cmp.Or(os.Getenv("NOTIFY_SOCKET"), "/run/systemd/notify")}, 0)
}

// Uptime includes the time in which the machine was suspended.
func (Manager) Uptime() time.Duration {
	var now unix.Timespec
	_ = unix.ClockGettime(unix.CLOCK_BOOTTIME, &now) // every supported kernel has this clock
	return time.Duration(now.Nano())
}

// KillCgroup needs the unified hierarchy and Linux 5.14.
func (Manager) KillCgroup(path string) {
	if path == "" || path == "/" {
		return
	}
	if file, err := os.OpenFile(filepath.Join("/sys/fs/cgroup", path, "cgroup.kill"), os.O_WRONLY, 0); err == nil {
		_, _ = file.WriteString("1") // the service manager kills too
		_ = file.Close()             // nothing is buffered
	}
}

// KillProcess needs CAP_KILL.
func (Manager) KillProcess(pid uint32) error {
	if pid == 0 { // a process of another PID namespace; kill(2) would take it for the caller's group
		return syscall.EINVAL
	}
	if err := syscall.Kill(int(pid), syscall.SIGKILL); !errors.Is(err, syscall.ESRCH) {
		return err
	}
	return nil
}

// IsDescendant follows the parents in /proc.
func (Manager) IsDescendant(pid, ancestor uint32) bool {
	for pid > 1 {
		if pid == ancestor {
			return true
		}
		status, _ := os.ReadFile(fmt.Sprintf("/proc/%d/status", pid)) // empty if the process has ended
		_, parent, _ := strings.Cut(string(status), "\nPPid:")
		if _, err := fmt.Sscan(parent, &pid); err != nil {
			return false
		}
	}
	return false
}

// CgroupsOfChildren sees the children of the main thread, in the unified hierarchy.
func (Manager) CgroupsOfChildren(pid uint32) (cgroups []string) {
	children, _ := os.ReadFile(fmt.Sprintf("/proc/%d/task/%[1]d/children", pid)) // empty if the process has ended
	for child := range strings.FieldsSeq(string(children)) {
		hierarchies, _ := os.ReadFile("/proc/" + child + "/cgroup") // empty if the child has ended
		for hierarchy := range strings.Lines(string(hierarchies)) {
			if path, isUnified := strings.CutPrefix(hierarchy, "0::"); isUnified {
				cgroups = append(cgroups, strings.TrimSpace(path))
			}
		}
	}
	return cgroups
}
