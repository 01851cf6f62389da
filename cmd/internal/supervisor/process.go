//go:build unix

package supervisor

import (
	"os"
	"os/exec"
	"slices"
	"strconv"
	"syscall"
)

// The names of the supervisor and the witness in ps. They share nothing with the caller's name and arguments, so that
// pkill does not hit them together with the caller.
const (
	processName = "lock-supervisor"
	witnessName = "signal-witness"
)

// selfLink is this program's executable, even if an upgrade has replaced the file.
const selfLink = "/proc/self/exe"

// init does the work of the supervisor or the witness and exits, if this package has started the process. From main, that would
// first initialize all packages of the program again, for each command that runs under a lock. Go initializes a package soon
// after its imports, so this package imports only the standard library and x/sys.
func init() {
	switch {
	case len(os.Args) == 2 && os.Args[0] == processName:
		fd, err := strconv.Atoi(os.Args[1])
		if err != nil || !becomeSubreaper() {
			os.Exit(1)
		}
		// Neither job control nor a closed standard error may hit the supervisor. It catches these signals and does not
		// ignore them, because the command would inherit that.
		discarded := make(chan os.Signal, 1)
		catch(discarded, stopSignals...)
		catch(discarded, syscall.SIGPIPE)
		setName(processName)
		serve(openSocket(fd), os.Stdin)
		os.Exit(0)
	case len(os.Args) == 1 && os.Args[0] == witnessName:
		setName(witnessName)
		serveWitness(os.Stdin)
		os.Exit(0)
	}
}

func setName(name string) {
	_ = os.WriteFile("/proc/self/comm", []byte(name), 0) // if this fails, top shows the name of the file
}

// executable returns the path by which this program starts again.
func executable() (path string, ok bool) {
	if hasProcfs() {
		return selfLink, true
	}
	path, err := os.Executable()
	return path, err == nil
}

// supervisorProcess is the supervisor's process, as the caller sees it.
type supervisorProcess struct {
	cmd *exec.Cmd
	// unrelated are the descendants that the caller had before, such as the tee of a shell's process substitution.
	unrelated []Process
}

// startProcess starts the supervisor's process, and hands the socket over to it.
func startProcess(socket, stdin *os.File, where placement) (*supervisorProcess, error) {
	defer socket.Close()
	// A duplicate is inherited under its own number. ExtraFiles would replace descriptor 3, which the command may need.
	fd, err := syscall.Dup(int(socket.Fd()))
	if err != nil {
		return nil, os.NewSyscallError("dup", err)
	}
	defer syscall.Close(fd)
	s := &supervisorProcess{cmd: newCmd(selfLink, []string{processName, strconv.Itoa(fd)}, stdin, where)}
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
