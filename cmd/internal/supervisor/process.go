//go:build unix

package supervisor

import (
	"os"
	"os/exec"
	"slices"
	"strconv"
	"syscall"
)

// processName is the supervisor's name in ps. It shares nothing with the caller's name and arguments, so that pkill
// does not hit both.
const processName = "lock-supervisor"

// Main does the supervisor's work and exits, if Run has started this process. Otherwise it returns at once.
func Main() {
	if len(os.Args) != 2 || os.Args[0] != processName {
		return
	}
	fd, err := strconv.Atoi(os.Args[1])
	if err != nil || !becomeSubreaper() {
		os.Exit(1)
	}
	_ = os.WriteFile("/proc/self/comm", []byte(processName), 0) // if this fails, top shows "exe"
	serve(openSocket(fd), os.Stdin)
	os.Exit(0)
}

// supervisorProcess is the supervisor's process, as the caller sees it.
type supervisorProcess struct {
	cmd *exec.Cmd
	// unrelated are the descendants that the caller had before, such as the tee of a shell's process substitution.
	unrelated []Process
}

// startProcess starts the supervisor's process, and hands the socket over to it.
func startProcess(socket *os.File, c Command) (*supervisorProcess, error) {
	defer socket.Close()
	// A duplicate is inherited under its own number. ExtraFiles would replace descriptor 3, which the command may need.
	fd, err := syscall.Dup(int(socket.Fd()))
	if err != nil {
		return nil, os.NewSyscallError("dup", err)
	}
	defer syscall.Close(fd)
	// The link works even if an upgrade has replaced the executable.
	s := &supervisorProcess{cmd: newCmd("/proc/self/exe", []string{processName, strconv.Itoa(fd)}, c.Stdin, c.Group)}
	if hasChildren() {
		s.unrelated = descendants(nil)
	}
	return s, s.cmd.Start()
}

// resume continues the supervisor, in case somebody has stopped it.
func (s *supervisorProcess) resume() {
	_ = s.cmd.Process.Signal(syscall.SIGCONT) // fails if it has ended
}

func (s *supervisorProcess) wait() *os.ProcessState {
	_ = s.cmd.Wait() // the state says the same
	return s.cmd.ProcessState
}

// descendants returns the command's processes, also after the supervisor's death.
func (s *supervisorProcess) descendants() []Process {
	return slices.DeleteFunc(descendants(s.unrelated), func(p Process) bool {
		return s.cmd.ProcessState == nil && p.PID == s.cmd.Process.Pid
	})
}

// killOrphans kills the processes that the caller has inherited from the dead supervisor, and reports whether there
// were none. That answer is exact: each process descends from a child of the caller, which is listed until it is reaped.
func (s *supervisorProcess) killOrphans() (none bool) {
	orphans := s.descendants()
	for _, p := range orphans {
		p.signal(syscall.SIGKILL)
		_, _ = syscall.Wait4(p.PID, nil, syscall.WNOHANG, nil) // if it is no dead child yet, a later call reaps it
	}
	return len(orphans) == 0
}
