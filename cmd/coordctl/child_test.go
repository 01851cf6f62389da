//go:build linux

package main

import (
	"bufio"
	"fmt"
	"maps"
	"os"
	"os/exec"
	"slices"
	"strconv"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/creack/pty"
	clientv3 "go.etcd.io/etcd/client/v3"
	"golang.org/x/sys/unix"

	"github.com/coordd/coordd/cmd/coordctl/internal/exit"
	"github.com/coordd/coordd/coordd/coorddtest"
	"github.com/coordd/coordd/coordd/local"
	"github.com/coordd/coordd/e2e/testenv"
)

// parentCommand is a command of coordctl that runs a child.
type parentCommand struct {
	args     string
	lostCode int // 0: it holds nothing that it can lose
}

var parentCommands = map[string]parentCommand{
	"run":       {"run --lock job", exit.Lost},
	"lock":      {"lock job", exit.Failure},
	"semaphore": {"semaphore acquire job --limit 1", exit.Lost},
	"barrier":   {"barrier enter job --parties 1", 0},
}

// supervised is coordctl with processTree as its child, on a store of its own.
type supervised struct {
	*testing.T
	parentCommand
	coordctl *background
	client   *clientv3.Client
	proxy    *local.Proxy
	keyboard *os.File // nil without a terminal

	lines                       []string // of standard output and standard error, as far as read
	pids                        map[string]int
	descendantGate, commandGate *os.File // closing them ends these processes
}

func openPipe(t *testing.T) (r, w *os.File) {
	r, w, err := os.Pipe()
	testenv.Must(t, err)
	t.Cleanup(func() { r.Close(); w.Close() })
	return r, w
}

// giveTerminal makes a new terminal the standard input and the controlling terminal of a command.
func giveTerminal(t *testing.T, c *exec.Cmd) (keyboard *os.File) {
	keyboard, terminal, err := pty.Open()
	testenv.Must(t, err)
	t.Cleanup(func() { keyboard.Close(); terminal.Close() })
	c.Stdin, c.SysProcAttr = terminal, &syscall.SysProcAttr{Setsid: true, Setctty: true}
	return keyboard
}

func startSupervised(t *testing.T, parent parentCommand, ttlSeconds int, onTerminal bool) *supervised {
	x, client := runner(t, coorddtest.Start(t))
	proxy, err := local.StartProxy(strings.TrimPrefix(x.endpoint, "http://"))
	testenv.Must(t, err)
	t.Cleanup(proxy.Close)
	s := &supervised{T: t, parentCommand: parent, client: client, proxy: proxy, pids: map[string]int{}}
	args := fmt.Sprintf("--endpoints %s --dial-timeout 1m --command-timeout 1m %s --ttl %d -- process-tree", proxy.Address(), parent.args, ttlSeconds)
	c := exec.CommandContext(t.Context(), x.program, strings.Fields(args)...)
	c.SysProcAttr = &syscall.SysProcAttr{Setsid: true}
	if onTerminal {
		s.keyboard = giveTerminal(t, c)
	}
	c.ExtraFiles = make([]*os.File, 2)
	c.ExtraFiles[0], s.descendantGate = openPipe(t)
	c.ExtraFiles[1], s.commandGate = openPipe(t)
	s.start(c)
	for _, name := range append(slices.Collect(maps.Keys(descendantKinds)), "supervisor") {
		s.readPID(name)
	}
	s.await("the supervisor is in a group of its own", func() bool {
		group, err := unix.Getpgid(s.pids["supervisor"])
		return err == nil && group != c.Process.Pid
	})
	return s
}

func (s *supervised) start(c *exec.Cmd) {
	output, w := openPipe(s.T)
	testenv.Must(s, output.SetReadDeadline(time.Now().Add(3*time.Minute)))
	c.Stdout, c.Stderr = w, w
	testenv.Must(s, c.Start())
	w.Close()
	s.Cleanup(func() { _ = c.Wait() }) // it was killed, or has been waited for
	s.coordctl = &background{Cmd: c, stdout: bufio.NewReader(output)}
}

// said waits for a line with a text, and returns what follows that.
func (s *supervised) said(text string) string {
	s.Helper()
	for i := 0; ; i++ {
		if i == len(s.lines) {
			line, err := s.coordctl.stdout.ReadString('\n')
			if err != nil {
				s.Fatalf("no line has %q: %v; the output is:\n%s", text, err, strings.Join(s.lines, ""))
			}
			s.lines = append(s.lines, line)
		}
		if _, rest, found := strings.Cut(s.lines[i], text); found {
			return strings.TrimSpace(rest)
		}
	}
}

func (s *supervised) readPID(name string) {
	pid, err := strconv.Atoi(s.said(name + "="))
	testenv.Must(s, err)
	s.pids[name] = pid
}

func (s *supervised) await(what string, condition func() bool) {
	s.Helper()
	for deadline := time.Now().Add(2 * time.Minute); !condition(); time.Sleep(20 * time.Millisecond) {
		if time.Now().After(deadline) {
			s.Fatalf("it never happens that %s", what)
		}
	}
}

func (s *supervised) signal(signal syscall.Signal) {
	testenv.Must(s, s.coordctl.Process.Signal(signal))
}

func (s *supervised) press(keys string) {
	_, err := s.keyboard.WriteString(keys)
	testenv.Must(s, err)
}

// living returns the kinds of the descendants that exist.
func (s *supervised) living() (kinds []string) {
	for kind := range descendantKinds {
		if syscall.Kill(s.pids[kind], 0) == nil {
			kinds = append(kinds, kind)
		}
	}
	return kinds
}

func (s *supervised) wantLiving(want int) {
	s.Helper()
	if got := s.living(); len(got) != want {
		s.Errorf("the descendants %q exist, want %d", got, want)
	}
}

func (s *supervised) awaitNoneLiving() {
	s.Helper()
	s.await("all descendants have ended", func() bool { return len(s.living()) == 0 })
}

func (s *supervised) awaitTERM() {
	s.Helper()
	for _, kind := range []string{"own group", "own session", "double fork"} {
		s.said(kind + " got TERM")
	}
}

// lease returns the lease of coordctl's keys, or NoLease after the release.
func (s *supervised) lease() clientv3.LeaseID {
	resp, err := s.client.Get(s.Context(), "/coordd/", clientv3.WithPrefix())
	testenv.Must(s, err)
	for _, kv := range resp.Kvs {
		if kv.Lease != 0 {
			return clientv3.LeaseID(kv.Lease)
		}
	}
	return clientv3.NoLease
}

func (s *supervised) wantHeld(want bool) {
	s.Helper()
	if got := s.lease() != clientv3.NoLease; got != want {
		s.Errorf("the store has coordctl's key: %t, want %t", got, want)
	}
}

func (s *supervised) wantExit(want int) {
	s.Helper()
	if got := s.coordctl.end(s.T); got != want {
		s.Errorf("exit code %d, want %d", got, want)
	}
}

// waitsForAll checks what follows a signal that has ended only the command.
func (s *supervised) waitsForAll(signal syscall.Signal) {
	named := s.said("waiting for the processes")
	for kind := range descendantKinds {
		if !strings.Contains(named, fmt.Sprintf("(pid %d)", s.pids[kind])) {
			s.Errorf("coordctl does not name the descendant %q: %s", kind, named)
		}
	}
	s.wantLiving(len(descendantKinds))
	s.signal(syscall.SIGTERM)
	s.awaitTERM()
	s.wantHeld(true)
	s.descendantGate.Close()
	s.wantExit(exit.SignalBase + int(signal))
	s.wantLiving(0)
	s.wantHeld(false)
}

// endings are the ways in which a child ends.
var endings = map[string]struct {
	needsHold bool
	slow      bool // it waits for a part of the TTL
	test      func(*supervised)
}{
	"normal end": {test: func(s *supervised) {
		s.commandGate.Close()
		s.wantExit(7)
		if strings.HasPrefix(s.args, "lock ") { // as etcdctl does
			s.said("Error: exit status 7")
		}
		s.wantLiving(len(descendantKinds))
		s.wantHeld(false)
	}},
	"TERM": {test: func(s *supervised) {
		s.signal(syscall.SIGTERM)
		s.waitsForAll(syscall.SIGTERM)
	}},
	"INT": {test: func(s *supervised) {
		if s.keyboard != nil {
			s.press("\x03")
		} else {
			s.signal(syscall.SIGINT)
		}
		s.waitsForAll(syscall.SIGINT)
	}},
	"broken": {needsHold: true, test: func(s *supervised) {
		_, err := s.client.Revoke(s.Context(), s.lease())
		testenv.Must(s, err)
		s.said("; killed process-tree")
		s.wantLiving(0)
		s.wantExit(s.lostCode)
	}},
	"in danger": {needsHold: true, slow: true, test: func(s *supervised) {
		s.proxy.Close()
		s.said("; killed process-tree")
		s.wantLiving(0)
		s.wantExit(s.lostCode)
	}},
	"coordctl frozen": {needsHold: true, slow: true, test: func(s *supervised) {
		testenv.Must(s, syscall.Kill(-s.coordctl.Process.Pid, syscall.SIGSTOP))
		s.awaitNoneLiving()
		s.signal(syscall.SIGCONT)
		s.wantExit(s.lostCode)
	}},
	"coordctl killed": {test: func(s *supervised) {
		s.signal(syscall.SIGKILL)
		s.awaitTERM()
		s.descendantGate.Close()
		s.awaitNoneLiving()
		s.wantHeld(true)
	}},
	"coordctl's group killed": {slow: true, test: func(s *supervised) {
		testenv.Must(s, syscall.Kill(-s.coordctl.Process.Pid, syscall.SIGKILL))
		s.awaitNoneLiving()
	}},
	"supervisor killed": {test: func(s *supervised) {
		testenv.Must(s, syscall.Kill(s.pids["supervisor"], syscall.SIGKILL))
		s.await("coordctl releases", func() bool { return s.lease() == clientv3.NoLease })
		s.wantLiving(0)
		s.said("the supervisor has died (signal: killed); killed process-tree")
		s.wantExit(exit.SignalBase + int(syscall.SIGKILL))
	}},
}

// TestDescendantsEndWithTheHold tries each ending with each command and all kinds of descendant, with and without a
// terminal. The tests of package supervisor check the times of TERM and KILL.
func TestDescendantsEndWithTheHold(t *testing.T) {
	testenv.Long(t)
	t.Parallel()
	for name, ending := range endings {
		t.Run(name, func(t *testing.T) {
			ttlSeconds := 600
			if ending.slow {
				testenv.Slow(t)
				t.Parallel()
				ttlSeconds = 15
			}
			var cases sync.WaitGroup // they mostly wait, so -parallel need not limit them
			for command, parent := range parentCommands {
				if ending.needsHold && parent.lostCode == 0 {
					continue
				}
				for suffix, onTerminal := range map[string]bool{"": false, " on a terminal": true} {
					cases.Go(func() {
						t.Run(command+suffix, func(t *testing.T) { ending.test(startSupervised(t, parent, ttlSeconds, onTerminal)) })
					})
				}
			}
			cases.Wait()
		})
	}
}

// TestLockKeepsJobControl presses Ctrl-Z. Under a shell with job control, that stops the job until fg. Without one, as
// under ssh -t, it must stop nothing.
func TestLockKeepsJobControl(t *testing.T) {
	t.Parallel()
	x, _ := runner(t, coorddtest.Start(t))
	for name, shell := range map[string]struct{ script, afterCtrlZ string }{
		"with job control": {`set -m; "$@"; echo suspended; fg`, "suspended"},
		"without":          {`exec "$@"`, ""},
	} {
		t.Run(name, func(t *testing.T) {
			c := exec.CommandContext(t.Context(), "sh", "-c", "exec 2>&0; "+shell.script, "sh", x.program, "--endpoints", x.endpoint, "--dial-timeout", "1m",
				"lock", name, "--ttl", "600", "--", "sh", "-c", `echo supervisor=$PPID; read line; echo "got $line"`)
			s := &supervised{T: t, keyboard: giveTerminal(t, c), pids: map[string]int{}}
			s.start(c)
			s.readPID("supervisor")
			s.await("the supervisor is in a session of its own", func() bool {
				session, err := unix.Getsid(s.pids["supervisor"])
				return err == nil && session != c.Process.Pid
			})
			s.press("\x1a")
			s.said(shell.afterCtrlZ)
			s.press("hello\n")
			s.said("got hello")
			s.wantExit(0)
		})
	}
}

// TestLostLockNamesWhatItCannotKill runs coordctl without the right to kill other users' processes. It must not wait
// for such a process once the lock is gone.
func TestLostLockNamesWhatItCannotKill(t *testing.T) {
	t.Parallel()
	testenv.NeedRoot(t)
	setpriv := testenv.NeedProgram(t, "setpriv")
	x, client := runner(t, coorddtest.Start(t))
	c := exec.CommandContext(t.Context(), setpriv, "--bounding-set=-kill", "--inh-caps=-kill", x.program, "--endpoints", x.endpoint, "--dial-timeout", "1m",
		"lock", "job", "--ttl", "600", "--", "sh", "-c", `"$0" --reuid 65534 sh -c 'echo other=$$; read x <&3' & wait`, setpriv)
	gate, _ := openPipe(t)
	c.ExtraFiles = []*os.File{gate}
	s := &supervised{T: t, client: client}
	s.start(c)
	pid := s.said("other=")
	_, err := client.Revoke(t.Context(), s.lease())
	testenv.Must(t, err)
	s.said(`so they continue: "sh" (pid ` + pid + ")")
	s.wantExit(exit.Failure)
}
