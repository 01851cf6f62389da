//go:build unix

package supervisor

import (
	"encoding/binary"
	"fmt"
	"os"
	"os/exec"
	"os/signal"
	"slices"
	"syscall"
	"time"

	"golang.org/x/sys/unix"
)

// Terminal lets a command use the caller's controlling terminal. The nil value stands for a caller without one. A
// Terminal is not safe for concurrent use.
//
// A terminal serves one process group at a time, and the caller's group may also contain a script and the rest of a
// pipeline. So the command joins that group. A signal to the group, such as that of Ctrl-C, then reaches the command by
// itself, while the caller must pass on a signal to its own process. Go does not tell how a signal was sent. Therefore an
// idle process in the group, the witness, records the signals that it gets too.
type Terminal struct {
	witness *exec.Cmd // nil if the executable is unknown: then no signal counts as one to the group
	socket  *os.File

	unclaimed   signalSet // the witness has reported these, and claim has not returned them yet
	interrupted bool      // the witness has reported INT
}

// OpenTerminal returns the caller's controlling terminal, or nil if it has none.
func OpenTerminal() (*Terminal, error) {
	if !hasControllingTerminal() {
		return nil, nil
	}
	path, ok := executable()
	if !ok {
		return new(Terminal), nil
	}
	ours, theirs, err := socketPair()
	if err != nil {
		return nil, fmt.Errorf("start %s: %w", witnessName, err)
	}
	defer theirs.Close()
	witness := &exec.Cmd{Path: path, Args: []string{witnessName}, Stdin: theirs}
	if err := witness.Start(); err != nil {
		_ = ours.Close() // nothing was written
		return nil, fmt.Errorf("start %s: %w", witnessName, err)
	}
	t := &Terminal{witness: witness, socket: ours}
	t.poll() // waits until the witness catches signals
	return t, nil
}

func hasControllingTerminal() bool {
	if tty, err := os.OpenFile("/dev/tty", os.O_RDONLY|syscall.O_NONBLOCK, 0); err == nil {
		defer tty.Close()
		return isControllingTerminal(int(tty.Fd()))
	}
	// A chroot may lack the device.
	return slices.ContainsFunc([]int{syscall.Stdin, syscall.Stdout, syscall.Stderr}, isControllingTerminal)
}

func isControllingTerminal(fd int) bool {
	_, err := unix.IoctlGetInt(fd, unix.TIOCGPGRP)
	return err == nil
}

// Close ends the witness.
func (t *Terminal) Close() {
	if t == nil || t.witness == nil {
		return
	}
	_ = t.socket.Close()         // no answer is outstanding
	_ = t.witness.Process.Kill() // fails if the witness has ended
	_ = t.witness.Wait()         // reports the kill
}

// poll asks the witness for the signals that it has got since the last poll. A dead witness reports none.
func (t *Terminal) poll() {
	if t.witness == nil {
		return
	}
	_ = t.witness.Process.Signal(syscall.SIGCONT) // in case somebody has stopped the witness
	if _, err := t.socket.Write([]byte{0}); err != nil {
		return
	}
	var seen signalSet
	if err := binary.Read(t.socket, binary.NativeEndian, &seen); err != nil {
		return
	}
	t.unclaimed |= seen
	t.interrupted = t.interrupted || seen.has(syscall.SIGINT)
}

// claim reports whether a signal that the caller has just caught was sent to its whole process group.
func (t *Terminal) claim(s syscall.Signal) bool {
	t.poll()
	toGroup := t.unclaimed.has(s)
	t.unclaimed &^= setOf(s)
	return toGroup
}

// reset forgets the signals so far, because a command that starts now has not got them.
func (t *Terminal) reset() {
	t.poll()
	t.unclaimed = 0
}

// InterruptedUnderShell reports whether the caller's process group has got INT, as from Ctrl-C, and the caller's parent is
// on the same terminal. A shell or a script is, while sshd and a container's runtime are not.
func (t *Terminal) InterruptedUnderShell() bool {
	if t == nil {
		return false
	}
	t.poll()
	parent := os.Getppid() // 0 for a parent outside the container
	if !t.interrupted || parent == 0 {
		return false
	}
	ours, ourErr := unix.Getsid(0)
	theirs, theirErr := unix.Getsid(parent)
	return ourErr == nil && theirErr == nil && ours == theirs
}

// RaiseINT ends this process by the signal INT. It returns if the process ignores that signal.
func RaiseINT() {
	signal.Reset(syscall.SIGINT)
	_ = syscall.Kill(os.Getpid(), syscall.SIGINT) // a process may signal itself
	time.Sleep(time.Second)                       // another thread may get the signal
}

// serveWitness answers each byte on the socket with the signals since the last answer, until the caller has ended.
func serveWitness(socket *os.File) {
	signal.Ignore(stopSignals...)
	caught := make(chan os.Signal, signalBuffer)
	catch(caught, forwardedSignals...)
	for {
		if _, err := socket.Read(make([]byte, 1)); err != nil {
			return
		}
		var seen signalSet
		flushSignals(caught, func(s syscall.Signal) { seen |= setOf(s) })
		if err := binary.Write(socket, binary.NativeEndian, seen); err != nil {
			return
		}
	}
}
