package play

import (
	"context"
	"os"
	"runtime"
	"time"
	"unsafe"

	"golang.org/x/sys/unix"
)

// notification is struct seccomp_notif; answer is struct seccomp_notif_resp.
type (
	notification struct {
		id         uint64
		pid, flags uint32
		nr         int32
		arch       uint32
		ip         uint64
		args       [6]uint64
	}
	answer struct {
		id    uint64
		val   int64
		error int32
		flags uint32
	}
)

// attachDisk lets the playground slow down the disk of a member without root permissions. The member runs under a seccomp
// filter that reports its fsync and fdatasync calls to the playground, which delays them before the kernel executes them;
// see seccomp_unotify(2). On a system without such filters, the member runs without one. life ends with its next process.
func (p *Playground) attachDisk(life context.Context, n *node) {
	n.Launch = func(start func() error) error {
		// A process inherits the filter of the thread that starts it.
		runtime.LockOSThread() // never unlocked, so that no other goroutine runs under the filter
		if listener, err := filterSyncs(); err != nil {
			n.diskMillis.Store(cannotSlowDisk)
		} else {
			p.spawn(func() { delaySyncs(life, n, listener) })
		}
		return start()
	}
}

// filterSyncs installs the filter on this thread and returns the descriptor that reports the calls.
func filterSyncs() (listener int, err error) {
	filter := []unix.SockFilter{
		{Code: unix.BPF_LD | unix.BPF_W | unix.BPF_ABS}, // the system call number
		{Code: unix.BPF_JMP | unix.BPF_JEQ | unix.BPF_K, K: unix.SYS_FDATASYNC, Jt: 1},
		{Code: unix.BPF_JMP | unix.BPF_JEQ | unix.BPF_K, K: unix.SYS_FSYNC, Jf: 1},
		{Code: unix.BPF_RET | unix.BPF_K, K: unix.SECCOMP_RET_USER_NOTIF},
		{Code: unix.BPF_RET | unix.BPF_K, K: unix.SECCOMP_RET_ALLOW},
	}
	program := unix.SockFprog{Len: uint16(len(filter)), Filter: &filter[0]}
	if err := unix.Prctl(unix.PR_SET_NO_NEW_PRIVS, 1, 0, 0, 0); err != nil {
		return 0, err
	}
	fd, _, errno := unix.Syscall(unix.SYS_SECCOMP, unix.SECCOMP_SET_MODE_FILTER,
		unix.SECCOMP_FILTER_FLAG_NEW_LISTENER|unix.SECCOMP_FILTER_FLAG_WAIT_KILLABLE_RECV, uintptr(unsafe.Pointer(&program)))
	if errno != 0 {
		return 0, errno
	}
	return int(fd), nil
}

// delaySyncs continues each reported call after the member's delay, until life ends.
func delaySyncs(life context.Context, n *node, listener int) {
	file := os.NewFile(uintptr(listener), "seccomp")
	defer file.Close()
	open, _ := file.SyscallConn() // fails only for nil
	control := func(request uintptr, argument unsafe.Pointer) (errno unix.Errno) {
		// After Close, this does nothing: the number of the descriptor may belong to another file.
		_ = open.Control(func(fd uintptr) { _, _, errno = unix.Syscall(unix.SYS_IOCTL, fd, request, uintptr(argument)) })
		return errno
	}
	for life.Err() == nil {
		var call notification
		ready := []unix.PollFd{{Fd: int32(listener), Events: unix.POLLIN}}
		_, _ = unix.Poll(ready, int(pollInterval.Milliseconds())) // after an error, nothing is ready
		if ready[0].Revents&unix.POLLIN == 0 || control(unix.SECCOMP_IOCTL_NOTIF_RECV, unsafe.Pointer(&call)) != 0 {
			continue // no call, or its process was killed in the meantime
		}
		time.AfterFunc(time.Duration(n.diskMillis.Load())*time.Millisecond, func() {
			a := answer{id: call.id, flags: unix.SECCOMP_USER_NOTIF_FLAG_CONTINUE}
			_ = control(unix.SECCOMP_IOCTL_NOTIF_SEND, unsafe.Pointer(&a)) // fails only if the process was killed
		})
	}
}
