//go:build unix

package supervisor

import (
	"encoding/gob"
	"errors"
	"io/fs"
	"math"
	"os"
	"syscall"
	"time"
)

// The caller sends one spec, and then requests. The supervisor sends its state after each change. Both run the same
// executable, so the messages need no version. Unlike JSON, gob preserves arguments that are not UTF-8.

// never is the expiry of a command without a lease. Like all points in time here, it is a value of the clock now.
const never = time.Duration(math.MaxInt64)

// placement says in which process group a command starts.
type placement int

const (
	ownGroup   placement = iota
	ownSession           // also a group of its own, and without a controlling terminal
	callersGroup
)

// spec is the part of a Command that the supervisor needs.
type spec struct {
	Path          string
	Args, Env     []string
	Placement     placement
	AwaitGroup    bool
	Notices       Notices
	Margin, Grace time.Duration
	Expiry        time.Duration
	CallerPID     int
}

type request struct {
	Expiry       time.Duration
	Signal       syscall.Signal // to pass on, or 0
	SentToGroup  bool           // the caller's process group has got Signal already
	TerminateAll bool           // each process gets TERM, if Signal is not that already
	Dismiss      bool           // the supervisor exits, and leaves the remaining processes alone
}

type state struct {
	StartError string
	StartErrno syscall.Errno // the cause of StartError, if a system call has failed

	Exited bool // the command's process has ended
	Ended  bool // the command has reached its normal end: see Command.AwaitGroup
	Empty  bool // no process remains

	Status    syscall.WaitStatus
	Action    Action
	Remaining time.Duration
	Suspended bool

	Unstoppable bool // the supervisor has continued the caller, which must keep its process group running from now on
}

// startError restores the error of exec.Cmd.Start.
func (s state) startError(path string) error {
	switch {
	case s.StartErrno != 0:
		return &fs.PathError{Op: "fork/exec", Path: path, Err: s.StartErrno}
	case s.StartError != "":
		return errors.New(s.StartError)
	}
	return nil
}

// socketPair returns two connected sockets that are closed on exec.
func socketPair() (a, b *os.File, err error) {
	syscall.ForkLock.RLock()
	defer syscall.ForkLock.RUnlock()
	fds, err := syscall.Socketpair(syscall.AF_UNIX, syscall.SOCK_STREAM, 0)
	if err != nil {
		return nil, nil, os.NewSyscallError("socketpair", err)
	}
	return openSocket(fds[0]), openSocket(fds[1]), nil
}

// openSocket returns a file that no command inherits, and whose Close interrupts a read.
func openSocket(fd int) *os.File {
	syscall.CloseOnExec(fd)
	_ = syscall.SetNonblock(fd, true) // fails only for a bad descriptor, which the first read reports
	return os.NewFile(uintptr(fd), "socket")
}

// receive returns the messages of a socket. The channel is closed when either side has closed the socket.
func receive[T any](d *gob.Decoder) <-chan T {
	messages := make(chan T)
	go func() {
		defer close(messages)
		for {
			var message T
			if d.Decode(&message) != nil {
				return
			}
			messages <- message
		}
	}()
	return messages
}
