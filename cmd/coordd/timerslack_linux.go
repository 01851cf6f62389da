package main

import (
	"fmt"
	"syscall"
	"time"

	"golang.org/x/sys/unix"
)

const (
	// kernelTimerSlack is what a thread has unless somebody has chosen another value, as with systemd's TimerSlackNSec=.
	kernelTimerSlack = 50 * time.Microsecond

	// timerSlack is how much later than asked the kernel may end a sleep of the member. While the member works or syncs, Go's
	// monitor thread sleeps for only 20 µs at a time, and its wake-ups take a fifth of the CPU time of a lone commit. Raft's
	// timers are far longer than this, and no network event or sync is delayed. The pauses in a burst of handshakes do get longer.
	timerSlack = 2 * time.Millisecond
)

// raiseTimerSlack gives timerSlack to all threads, unless the operator has set a slack. Later threads inherit it. It fails in a
// program with cgo, and where a sandbox forbids it.
func raiseTimerSlack() error {
	current, err := unix.PrctlRetInt(unix.PR_GET_TIMERSLACK, 0, 0, 0, 0)
	if err != nil {
		return fmt.Errorf("read the timer slack: %w", err)
	}
	if time.Duration(current) != kernelTimerSlack {
		return nil
	}

	if _, _, errno := syscall.AllThreadsSyscall(unix.SYS_PRCTL, unix.PR_SET_TIMERSLACK, uintptr(timerSlack), 0); errno != 0 {
		return fmt.Errorf("set the timer slack: %w", errno)
	}
	return nil
}
