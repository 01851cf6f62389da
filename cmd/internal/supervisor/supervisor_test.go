//go:build linux

package supervisor

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"os/exec"
	"os/signal"
	"strconv"
	"strings"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/coordd/coordd/e2e/testenv"
)

// No test is parallel, because Run wants to be the only one that starts processes.
func TestMain(m *testing.M) {
	if signal.Ignored(syscall.SIGHUP) { // under nohup, the scripts would ignore it too
		signal.Notify(make(chan os.Signal, 1), syscall.SIGHUP)
	}
	m.Run()
}

// With a margin and a grace period of an hour each, these are what remains of a lease.
const (
	safe    = 150 * time.Minute
	termDue = 90 * time.Minute
	killDue = 30 * time.Minute
)

// fakeLease has as much time left as the test says.
type fakeLease struct{ atomic.Int64 }

func (l *fakeLease) set(d time.Duration)      { l.Store(int64(d)) }
func (l *fakeLease) Remaining() time.Duration { return time.Duration(l.Load()) }
func (*fakeLease) Context() context.Context   { return context.Background() }

// script is a shell script under Run. Its standard output and its descriptor 3 are a socket to the test.
type script struct {
	Command
	t      *testing.T
	lease  fakeLease
	socket *os.File
	output *bufio.Reader

	ended  chan struct{}
	result Result
	err    error
}

func newScript(t *testing.T, text string) *script {
	fds, err := syscall.Socketpair(syscall.AF_UNIX, syscall.SOCK_STREAM|syscall.SOCK_CLOEXEC, 0)
	testenv.Must(t, err)
	s := &script{t: t, socket: openSocket(fds[0]), ended: make(chan struct{})}
	t.Cleanup(func() { s.socket.Close() })
	testenv.Must(t, s.socket.SetDeadline(time.Now().Add(time.Minute)))
	s.output = bufio.NewReader(s.socket)
	s.lease.set(safe)
	s.Command = Command{
		Path: "/bin/sh", Args: []string{"sh", "-c", "exec >&0 3<&0; " + text}, Stdin: os.NewFile(uintptr(fds[1]), "socket"),
		Lease: &s.lease, Margin: time.Hour, Grace: time.Hour,
	}
	return s
}

func (s *script) start(separate bool) {
	becomeSubreaper()
	go func() {
		defer close(s.ended)
		defer s.Stdin.Close()
		s.result, s.err = run(s.Command, separate)
	}()
}

func (s *script) line() string {
	s.t.Helper()
	line, err := s.output.ReadString('\n')
	testenv.Must(s.t, err)
	return strings.TrimSuffix(line, "\n")
}

func (s *script) wantLine(want string) {
	s.t.Helper()
	if got := s.line(); got != want {
		s.t.Fatalf("the script wrote %q, want %q", got, want)
	}
}

// wantEnd waits until Run has returned and no process has the socket open.
func (s *script) wantEnd(want Action) {
	s.t.Helper()
	if rest, err := io.ReadAll(s.output); len(rest) > 0 || err != nil {
		s.t.Fatalf("the script wrote %q, %v; want its end", rest, err)
	}
	<-s.ended
	if s.result.Action != want {
		s.t.Errorf("the action is %v, want %v; the error is %v", s.result.Action, want, s.err)
	}
}

func inBothModes(t *testing.T, test func(t *testing.T, separate bool)) {
	t.Run("process", func(t *testing.T) { test(t, true) })
	t.Run("goroutine", func(t *testing.T) { test(t, false) })
}

func TestTERMAndKILLComeBeforeTheExpiry(t *testing.T) {
	testenv.Slow(t)
	inBothModes(t, func(t *testing.T, separate bool) {
		s := newScript(t, `trap 'echo TERM' TERM; (trap '' TERM; kill -STOP $$; echo ready; read x <&3) & wait; wait; wait`)
		s.start(separate)
		s.wantLine("ready")
		s.lease.set(termDue)
		s.wantLine("TERM")
		s.lease.set(killDue)
		s.wantEnd(Killed)
		if s.result.Remaining <= 0 {
			t.Error("KILL came after the expiry")
		}
	})
}

func TestSuccessAfterTERMIsNoNormalEnd(t *testing.T) {
	s := newScript(t, `trap 'exit 0' TERM; (echo ready; read x <&3) & wait`)
	s.start(true)
	s.wantLine("ready")
	s.lease.set(termDue)
	s.wantEnd(Terminated)
}

func TestCrashIsNoNormalEnd(t *testing.T) {
	s := newScript(t, `(read x <&3) & kill -USR1 $$`)
	waiting := make(chan []Process, 1)
	s.Waiting = waiting
	s.start(true)
	select {
	case <-waiting:
	case <-s.ended:
		t.Error("Run has returned while a descendant works")
	}
	fmt.Fprintln(s.socket)
	s.wantEnd(None)
}

func TestOwnSignalIsNoInterruption(t *testing.T) {
	s := newScript(t, "kill $$")
	s.SignalWait = time.Millisecond
	s.start(true)
	s.wantEnd(None)
	if s.result.Interrupted || !s.result.Status.Signaled() {
		t.Errorf("the result is %+v, want a death by a signal without an interruption", s.result)
	}
}

func TestSignalAfterTheCommandsDeathIsAnInterruption(t *testing.T) {
	s := newScript(t, "echo $$; kill $$")
	s.SignalWait = time.Hour
	s.start(true)
	for pid := s.line(); ; time.Sleep(minDelay) {
		if _, err := os.Stat("/proc/" + pid); err != nil {
			break
		}
	}

	testenv.Must(t, syscall.Kill(os.Getpid(), syscall.SIGTERM))
	s.wantEnd(None)
	if !s.result.Interrupted {
		t.Errorf("the result is %+v, want an interruption", s.result)
	}
}

func TestStoppedCommandActsOnTERM(t *testing.T) {
	s := newScript(t, `trap 'exit 0' TERM; (kill -STOP $$; echo ready; read x <&3) & wait`)
	stop := make(chan struct{})
	s.Stop = stop
	s.start(true)
	s.wantLine("ready")
	close(stop)
	s.wantEnd(None)
}

func TestNothingStartsWhenKILLIsDue(t *testing.T) {
	inBothModes(t, func(t *testing.T, separate bool) {
		s := newScript(t, "")
		s.Path = "/no/such/program"
		s.lease.set(killDue)
		s.start(separate)
		s.wantEnd(Killed)
	})
}

func TestStartErrorKeepsItsCause(t *testing.T) {
	inBothModes(t, func(t *testing.T, separate bool) {
		_, err := run(Command{Path: "/no/such/program"}, separate)
		if want := exec.Command("/no/such/program").Run(); !errors.Is(err, fs.ErrNotExist) || err.Error() != want.Error() {
			t.Errorf("the error is %v, want %v", err, want)
		}
	})
}

func TestArgumentsAndEnvironmentAreExact(t *testing.T) {
	s := newScript(t, `echo "$0 $# $A"`)
	s.Args, s.Env = append(s.Args, "\xff", ""), []string{"A=outer", "A=\xfe"}
	s.start(true)
	s.wantLine("\xff 1 \xfe")
	s.wantEnd(None)
}

func TestNormalEndLeavesProcessesAlone(t *testing.T) {
	inBothModes(t, func(t *testing.T, separate bool) {
		s := newScript(t, `(read x <&3; echo alive) & exit 5`)
		s.start(separate)
		<-s.ended
		fmt.Fprintln(s.socket)
		s.wantLine("alive")
		s.wantEnd(None)
		if got := s.result.Status.ExitStatus(); got != 5 {
			t.Errorf("exit status %d, want 5", got)
		}
	})
}

// TestInterruptionWaitsForAll has commands that exit with 0 after TERM, and one that another signal ends.
func TestInterruptionWaitsForAll(t *testing.T) {
	for name, interrupt := range map[string]string{"Stop": ":", "TERM to the parent": "kill $PPID", "HUP to the command": "kill -HUP $$"} {
		t.Run(name, func(t *testing.T) {
			s := newScript(t, `trap 'exit 0' TERM; (trap '' TERM; echo ready; `+interrupt+`; read x <&3) & wait`)
			stop, waiting := make(chan struct{}), make(chan []Process, 1)
			s.Stop = stop
			s.Waiting = waiting
			s.start(true)
			s.wantLine("ready")
			if name == "Stop" {
				close(stop)
			}
			select {
			case processes := <-waiting:
				if len(processes) != 1 || processes[0].Name != "sh" {
					t.Errorf("Run waits for %v, want one sh", processes)
				}
			case <-s.ended:
				t.Error("Run has returned before the last process has ended")
			}
			fmt.Fprintln(s.socket)
			s.wantEnd(None)
		})
	}
}

func TestStoppedSupervisorStillKills(t *testing.T) {
	s := newScript(t, `kill -STOP $PPID; echo ready; read x`)
	s.start(true)
	s.wantLine("ready")
	s.lease.set(killDue)
	s.wantEnd(Killed)
}

func TestSupervisorsDeathSparesUnrelatedChildren(t *testing.T) {
	unrelated := exec.CommandContext(t.Context(), "/bin/sh", "-c", "read x; exit 0")
	input, err := unrelated.StdinPipe()
	testenv.Must(t, err)
	testenv.Must(t, unrelated.Start())
	s := newScript(t, `(kill -KILL $PPID; read x <&3) & wait`)
	s.start(true)
	s.wantEnd(None)
	if _, ok := errors.AsType[*DiedError](s.err); !ok {
		t.Errorf("the error is %v, want a DiedError", s.err)
	}
	input.Close()
	testenv.Must(t, unrelated.Wait())
}

// TestGoroutineKeepsTheGroupOnATerminal checks the mode of macOS: no prompt can stop the command, and its descendants end.
func TestGoroutineKeepsTheGroupOnATerminal(t *testing.T) {
	s := newScript(t, `read _ _ _ _ _ session _ </proc/$$/stat; (echo "leads:$((session == $$))"; read x <&3) & wait`)
	s.Terminal = new(Terminal)
	s.AwaitGroup = true
	s.start(false)
	s.wantLine("leads:1")
	s.lease.set(killDue)
	s.wantEnd(Killed)
}

func TestSupervisorHasANameOfItsOwn(t *testing.T) {
	s := newScript(t, `read name </proc/$PPID/comm; echo $name`)
	s.start(true)
	s.wantLine(processName)
	s.wantEnd(None)
}

func TestOnlyRelayedSignalsAreMerged(t *testing.T) {
	const usr1, usr2 = syscall.SIGUSR1, syscall.SIGUSR2
	r := relay{
		signals:  make(chan os.Signal),
		relayed:  map[syscall.Signal]time.Duration{usr1: duplicateWindow, usr2: duplicateWindow},
		admitted: map[syscall.Signal]time.Duration{},
	}
	for i, c := range []struct {
		signal syscall.Signal
		at     time.Duration
		want   bool
	}{
		{usr1, 1, true}, {usr1, 2, false}, {usr1, 3, true},
		{syscall.SIGHUP, 4, true}, {syscall.SIGHUP, 5, true},
		{usr2, 6, true}, {usr2, 2 * duplicateWindow, true},
	} {
		if got := r.admit(c.signal, c.at); got != c.want {
			t.Errorf("step %d: admit(%v) = %t, want %t", i, c.signal, got, c.want)
		}
	}
}

func TestParseStat(t *testing.T) {
	want := Process{PID: 9, Name: "a) S 1 (\n", parent: 7, group: 8, startTicks: 1234, zombie: true, ignored: setOf(syscall.SIGQUIT)}
	stat := strconv.Itoa(want.PID) + " (" + want.Name + ") Z 7 8 6 0 -1 4194304 90 0 0 0 0 0 0 0 20 0 1 0 1234 5 6 0 0 0 0 0 0 1 2 4 8\n"
	if got, ok := parseStat(want.PID, stat); !ok || got != want {
		t.Errorf("parseStat returns %#v, %t; want %#v", got, ok, want)
	}
	for _, bad := range []string{"", "9 (a) S 7", strings.Replace(stat, "1234", "x", 1)} {
		if _, ok := parseStat(9, bad); ok {
			t.Errorf("parseStat accepts %q", bad)
		}
	}
}
