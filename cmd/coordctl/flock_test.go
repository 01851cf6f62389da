//go:build linux

package main

import (
	"bufio"
	"context"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
	"golang.org/x/sys/unix"

	"github.com/coordd/coordd/coordd/coorddtest"
	"github.com/coordd/coordd/e2e/testenv"
	"github.com/coordd/coordd/recipes"
	"github.com/coordd/coordd/recipes/fence"
)

// Ctrl-C, Ctrl-Z and Ctrl-backslash, by their names in stty.
const (
	intrKey = "\x03"
	suspKey = "\x1a"
	quitKey = "\x1c"
)

// wrappers are the ways to run a command under the lock "job".
var wrappers = map[string]string{
	"flock": "flock job",
	"run":   "coordctl run --lock job --ttl 600 --",
	"lock":  "coordctl lock job --ttl 600 --",
}

// shellFiles are in the directory of a userShell.
var shellFiles = map[string]string{
	// ready waits until a supervisor has left the terminal's session. Before that, a signal may reach the command twice.
	"ready": `while read -r _ name _ caller _ session _ </proc/$PPID/stat &&
		[ "$name" = '(lock-supervisor)' ] && [ $session != $PPID ]; do sleep 0.01; done; echo "caller=$caller;ready"`,
	"ask":      "#!/bin/sh\n. ./ready; read answer; echo got:$answer",
	"password": "#!/bin/sh\nexec </dev/tty; stty -echo; echo Password: >/dev/tty; read answer; stty echo; echo got:$answer",
	"count": "#!/bin/sh\nn=0; trap 'n=$((n+1)); echo caught:$n' INT TERM; trap 'echo total:$n; exit 0' USR1\n" +
		". ./ready; while :; do sleep 0.05 & wait; done",
	"plain": `echo "args:$#:$1"`,
}

// userShell is an interactive bash on a pseudo-terminal, with a store of its own. $LOCKED is the wrapper.
type userShell struct {
	*testing.T
	pid      int
	client   *clientv3.Client
	keyboard *os.File
	screen   *bufio.Reader
	shown    string
}

func startUserShell(t *testing.T, wrapper string) *userShell {
	bash := testenv.NeedProgram(t, "bash")
	x, client := runner(t, coorddtest.Start(t))
	c := exec.Command(bash, "--norc", "--noediting", "-i", "-b", "+o", "history")
	c.Dir = t.TempDir()
	syscall.ForkLock.RLock() // a file cannot be executed while the child of another test has it open for writing
	for name, text := range shellFiles {
		if err := os.WriteFile(filepath.Join(c.Dir, name), []byte(text+"\n"), 0o755); err != nil {
			t.Error(err)
		}
	}
	syscall.ForkLock.RUnlock()
	c.Env = append(os.Environ(), "LOCKED="+wrapper, "PS1=[$?] ", "LC_ALL=C", "TERM=dumb",
		"COORDCTL_ENDPOINTS="+x.endpoint, "COORDCTL_COMMAND_TIMEOUT=1m")
	keyboard := giveTerminal(t, c)
	terminal := c.Stdin.(*os.File)
	c.Stdout = terminal
	c.Stderr = terminal
	testenv.Must(t, c.Start())
	terminal.Close()
	timeout := time.AfterFunc(time.Minute, func() { killSession(c.Process.Pid) })
	t.Cleanup(func() {
		timeout.Stop()
		killSession(c.Process.Pid)
		_ = c.Wait() // it was killed
	})
	s := &userShell{T: t, pid: c.Process.Pid, client: client, keyboard: keyboard, screen: bufio.NewReader(keyboard)}
	s.expect("[0] ")
	return s
}

// sessionMembers lists the processes in the session of a shell that the test has started.
func sessionMembers(leader int) (pids []int) {
	entries, _ := os.ReadDir("/proc")
	for _, entry := range entries {
		pid, _ := strconv.Atoi(entry.Name())
		if session, err := unix.Getsid(pid); pid > 0 && err == nil && session == leader {
			pids = append(pids, pid)
		}
	}
	return pids
}

func killSession(leader int) {
	for _, pid := range sessionMembers(leader) {
		_ = syscall.Kill(pid, syscall.SIGKILL) // it may have ended
	}
}

// pendingSignals finds the pending signals in the status of a process that is neither stopped nor dead.
var pendingSignals = regexp.MustCompile(`(?s)State:\s[RSD].*ShdPnd:\s(\w+)`)

// hasPendingKey reports whether a process has yet to act on the signal of a key.
func hasPendingKey(pid int) bool {
	const keySignals = 1<<(syscall.SIGINT-1) | 1<<(syscall.SIGQUIT-1) | 1<<(syscall.SIGTSTP-1)
	status, _ := os.ReadFile(fmt.Sprintf("/proc/%d/status", pid)) // it may have ended
	found := pendingSignals.FindSubmatch(status)
	if found == nil {
		return false
	}
	pending, err := strconv.ParseUint(string(found[1]), 16, 64)
	return err == nil && pending&keySignals != 0
}

// press types keys once the earlier ones have taken effect. The shell prompts as soon as its own child has stopped or
// ended, while a descendant may still be in a read that would take the new keys.
func (s *userShell) press(keys string) {
	for slices.ContainsFunc(sessionMembers(s.pid), hasPendingKey) {
		time.Sleep(10 * time.Millisecond)
	}
	_, err := s.keyboard.WriteString(keys)
	testenv.Must(s, err)
}

// expect reads the screen up to a text, and returns what came before that text.
func (s *userShell) expect(text string) string {
	s.Helper()
	start := len(s.shown)
	for !strings.HasSuffix(s.shown[start:], text) {
		r, _, err := s.screen.ReadRune()
		if err != nil {
			s.Fatalf("the screen does not show %q: %v\n%s", text, err, s.shown)
		}
		s.shown += string(r)
	}
	return strings.TrimSuffix(s.shown[start:], text)
}

// dialog has, in turn, keys to press and the text that the screen must show next. The prompt is the last exit code in
// brackets.
type dialog []string

func (s *userShell) play(d dialog) {
	s.Helper()
	for step := range slices.Chunk(d, 2) {
		s.press(step[0])
		s.expect(step[1])
	}
}

// startJob types a command line whose command uses the file ready, and returns the ID of coordctl's process.
func (s *userShell) startJob(line string) int {
	s.play(dialog{line + "\n", "caller="})
	pid, err := strconv.Atoi(s.expect(";ready"))
	testenv.Must(s, err)
	return pid
}

// untilStopped ends a command line. It waits until the shell knows that its job has stopped, however early that happens.
const untilStopped = "until jobs -s >stopped; test -s stopped; do sleep 0.05; done; cat stopped\n"

// situations must look the same under all wrappers.
var situations = map[string]dialog{
	"all streams are the terminal": {"$LOCKED sh -c 'test -t 0 && test -t 1 && test -t 2 && exit 7'\n", "[7]"},
	"a question":                   {"$LOCKED ./ask\n", "ready", "yes\n", "got:yes", "", "[0]"},
	"a password":                   {"$LOCKED ./password\n", "Password:", "yes\n", "got:yes", "", "[0]"},
	"a password in a pipeline":     {"true | $LOCKED ./password 2>&1 | cat\n", "Password:", "yes\n", "got:yes", "", "[0]"},
	"a pager keeps the terminal":   {"$LOCKED yes | { read x; ./password; }\n", "Password:", "yes\n", "got:yes", "", "[0]"},
	"the script keeps the terminal": {
		"sh -c '$LOCKED ./ask; ./ask'\n", "ready", "one\n", "got:one", "", "ready", "two\n", "got:two",
	},
	"an interactive shell": {
		"$LOCKED env 'PS1=inner:$?' sh -i\n", "inner:0", "./ask\n", "ready", intrKey, "inner:130", "exit 7\n", "[7]",
	},

	"input from a pipe":        {"echo yes | $LOCKED ./ask\n", "got:yes"},
	"input from a file":        {"echo yes >file; $LOCKED ./ask <file\n", "got:yes"},
	"a further descriptor":     {"echo yes | $LOCKED sh -c './ask <&3' 3<&0 </dev/null\n", "got:yes"},
	"the reader ends early":    {"$LOCKED yes | head -1; echo $PIPESTATUS\n", "y\r\n141"},
	"nobody reads the errors":  {"$LOCKED sh -c 'yes; exit 7' 2>&1 | true; echo code:$PIPESTATUS\n", "code:7"},
	"a script without #!":      {"$LOCKED ./plain 'a b' c\n", "args:2:a b", "", "[0]"},
	"a relative entry in PATH": {"PATH=$PATH:. $LOCKED plain a\n", "args:1:a"},

	"Ctrl-Z and fg": {"$LOCKED ./ask\n", "ready", suspKey, "[148]", "fg\nyes\n", "got:yes", "", "[0]"},
	"Ctrl-Z in a script": {
		"bash -c '$LOCKED ./ask; exit 7'\n", "ready", suspKey, "[148]", "fg\nyes\n", "got:yes", "", "[7]",
	},
	"Ctrl-Z and bg": {
		"mkfifo gate; $LOCKED sh -c 'exec ./ask <>gate'\n", "ready", suspKey, "[148]", "bg; echo yes >gate\n", "got:yes",
	},
	"Ctrl-Z without a shell":       {"exec $LOCKED ./ask\n", "ready", suspKey + "yes\n", "got:yes"},
	"the command suspends its job": {"$LOCKED sh -c 'kill -TSTP 0; exit 7'\n", "[148]", "fg\n", "[7]"},
	"a question in the background": {"$LOCKED ./ask & " + untilStopped, "Stopped", "fg\nyes\n", "got:yes", "", "[0]"},
	"a password in the background": {"$LOCKED ./password & " + untilStopped, "Stopped", "fg\n", "Password:", "yes\n", "got:yes"},

	"Ctrl-C":                  {"$LOCKED ./ask\n", "ready", intrKey, "[130]"},
	"Ctrl-C ends a loop":      {"for i in 1 2; do $LOCKED ./ask; done\n", "ready", intrKey, "[130]"},
	"Ctrl-C ends bash":        {"bash -c '$LOCKED ./ask; exit 7'\n", "ready", intrKey, "[130]"},
	"Ctrl-C ends sh":          {"sh -c '$LOCKED ./ask; exit 7'\n", "ready", intrKey, "[130]"},
	"Ctrl-C runs a trap":      {"bash -c 'trap \"exit 9\" INT; $LOCKED ./ask; exit 7'\n", "ready", intrKey, "[9]"},
	"Ctrl-backslash":          {"ulimit -c 0; $LOCKED ./ask\n", "ready", quitKey, "[131]"},
	"130 without Ctrl-C":      {"for i in 130 7; do $LOCKED sh -c \"exit $i\"; done\n", "[7]"},
	"the caller ignores INT":  {"(trap '' INT; $LOCKED ./ask)\n", "ready", intrKey + "yes\n", "got:yes", "", "[0]"},
	"the caller ignores TSTP": {"(trap '' TSTP; $LOCKED ./ask)\n", "ready", suspKey + "yes\n", "got:yes", "", "[0]"},
	"nohup":                   {"nohup $LOCKED sh -c 'kill -HUP 0 $PPID; exit 7'\n", "[7]"},
	"nohup without a terminal": {
		"setsid -w nohup $LOCKED sh -c 'kill -HUP 0 $PPID; exit 7'\n", "[7]",
	},
	"a script's background job ignores INT": {"sh -c '$LOCKED sh -c \"kill -INT \\$\\$; exit 7\" & wait $!'\n", "[7]"},
	"no other signal is ignored or blocked": {
		"a=$(grep '^Sig[IB]' /proc/self/status); b=$($LOCKED grep '^Sig[IB]' /proc/self/status); test \"$a\" = \"$b\"\n", "[0]",
	},
}

// situationsOfLock replace those in which coordctl lock follows etcdctl.
var situationsOfLock = map[string]dialog{
	"input from a pipe": {"yes | { read x; $LOCKED ./ask; ./ask; }\n", "does not pass its standard input", "", "got:\r", "", "got:y"},
	"input from a file": {"echo yes >file; $LOCKED ./ask <file\n", "does not pass its standard input", "", "got:\r"},
}

func TestAsTransparentAsFlock(t *testing.T) {
	testenv.NeedProgram(t, "flock")
	t.Parallel()
	for situation, steps := range situations {
		for name, wrapper := range wrappers {
			t.Run(situation+"/"+name, func(t *testing.T) {
				s := startUserShell(t, wrapper)
				if own, differs := situationsOfLock[situation]; differs && name == "lock" {
					s.play(own)
					return
				}
				s.play(steps)
			})
		}
	}
}

// onUserShells runs a test with coordctl run and with coordctl lock.
func onUserShells(t *testing.T, test func(s *userShell)) {
	t.Parallel()
	for _, name := range []string{"run", "lock"} {
		t.Run(name, func(t *testing.T) { test(startUserShell(t, wrappers[name])) })
	}
}

// TestEachSignalArrivesOnce matters because many programs take a second INT or TERM as an order to skip their cleanup.
func TestEachSignalArrivesOnce(t *testing.T) {
	onUserShells(t, func(s *userShell) {
		for _, send := range []func(pid int){
			func(int) { s.press(intrKey) },
			func(pid int) { testenv.Must(s, syscall.Kill(pid, syscall.SIGINT)) },
			func(pid int) { testenv.Must(s, syscall.Kill(pid, syscall.SIGTERM)) },
			func(pid int) { testenv.Must(s, syscall.Kill(-pid, syscall.SIGTERM)) },
		} {
			pid := s.startJob("$LOCKED ./count")
			send(pid)
			s.expect("caught:1")
			testenv.Must(s, syscall.Kill(pid, syscall.SIGUSR1))
			s.expect("total:1")
			s.expect("[0]")
		}
	})
}

func TestTERMReachesDescendantsAndSparesThePipeline(t *testing.T) {
	onUserShells(t, func(s *userShell) {
		pid := s.startJob("$LOCKED sh -c 'sleep 600 & . ./ready; wait' | { cat; exit 7; }")
		testenv.Must(s, syscall.Kill(pid, syscall.SIGTERM))
		s.expect("[7]")
	})
}

func TestCtrlCReachesACommandWithItsOwnGroup(t *testing.T) {
	onUserShells(t, func(s *userShell) {
		s.startJob("mkfifo gate; $LOCKED setsid sh -c 'exec ./ask <>gate'")
		s.play(dialog{intrKey, "[130]"})
	})
}

// TestCtrlCWhileWaiting checks that no shell goes on without the command, and that kill -INT gives the usual code.
func TestCtrlCWhileWaiting(t *testing.T) {
	t.Parallel()
	s := startUserShell(t, wrappers["run"])
	s.startJob("$LOCKED sh -c '. ./ready; sleep 600' &")
	for _, line := range []string{"bash -c '$LOCKED true; exit 7'\n", "for i in 1 2; do $LOCKED true; done\n"} {
		s.press(line)
		awaitKeys(t, s.client, "job/", 2)
		s.play(dialog{intrKey, "[130]"})
		awaitKeys(t, s.client, "job/", 1)
	}
	s.press("$LOCKED true &\n")
	awaitKeys(t, s.client, "job/", 2)
	s.play(dialog{"kill -INT $!; wait $!\n", "[124]"})
}

func TestSecondCtrlCEndsBackgroundJobs(t *testing.T) {
	onUserShells(t, func(s *userShell) {
		s.startJob("$LOCKED sh -c '(. ./ready; exec sleep 600) & wait'")
		s.play(dialog{intrKey, "interrupt coordctl to signal them", intrKey, "[130]"})
	})
}

func TestRunOnATerminalAwaitsTheGroup(t *testing.T) {
	t.Parallel()
	s := startUserShell(t, wrappers["run"])
	s.play(dialog{
		"$LOCKED sh -c '(while kill -0 $$; do sleep 0.1; done; ./password) & exit 7'\n", "Password:",
		"yes\n", "got:yes", "", "[7]",
	})
}

func TestRunOnATerminalSaysThatItWaits(t *testing.T) {
	t.Parallel()
	s := startUserShell(t, "coordctl run --lock job --")

	testenv.Must(t, recipes.WithLock(t.Context(), s.client, "job", func(context.Context, fence.Token) error {
		s.play(dialog{"$LOCKED sh -c 'exit 7'\n", "coordctl: waiting for the lock job; "})
		return nil
	}))
	s.expect("[7]")
}

// TestStoppedJobDoesNotOutliveItsLock has a command that stops its job at once, and itself works on.
func TestStoppedJobDoesNotOutliveItsLock(t *testing.T) {
	testenv.Long(t)
	t.Parallel()
	for _, stop := range []string{"TSTP", "TTIN", "TTOU"} {
		t.Run(stop, func(t *testing.T) {
			t.Parallel()
			s := startUserShell(t, "coordctl run --lock job --ttl 8 --")
			command := fmt.Sprintf(`trap "" TERM %[1]s; kill -%[1]s 0; echo $$ >pid; exec sleep 600`, stop)
			s.play(dialog{
				"$LOCKED sh -c '" + command + "'\n", "a stopped job does not renew job",
				// A killed process neither sleeps nor is stopped, but it is listed until it is reaped.
				"$LOCKED sh -c 'read pid <pid || exit; grep -s \"^State:.[ST]\" /proc/$pid/status || exit 7'\n", "[7]",
				"fg\n", "coordctl was stopped for too long", "", "[125]",
			})
		})
	}
}

// TestJobThatCannotBeKilledKeepsItsLock stops a job with another user's process, as under sudo, for longer than the TTL.
// The process reads from the terminal, so it stops its group again whenever it is continued in the background.
func TestJobThatCannotBeKilledKeepsItsLock(t *testing.T) {
	testenv.NeedRoot(t)
	testenv.NeedProgram(t, "setpriv")
	testenv.NeedProgram(t, "mount")
	t.Parallel()
	const withoutKill = "setpriv --regid 65533 --clear-groups --bounding-set=-kill,-sys_ptrace --inh-caps=-kill,-sys_ptrace"
	for _, hidepid := range []string{"0", "2"} {
		t.Run("hidepid="+hidepid, func(t *testing.T) {
			t.Parallel()
			s := startUserShell(t, withoutKill+" coordctl run --lock job --ttl 8 --")
			mount := `unshare -m sh -c 'mount -t proc -o hidepid=` + hidepid + ` proc /proc && exec "$@"' - `
			s.play(dialog{
				mount + "$LOCKED setpriv --reuid 65534 sh -c 'echo ready:$?; read answer; echo got:$answer'\n", "ready:0",
				suspKey, "continues in the background and keeps job",
				"coordctl run --lock job --timeout 10s true\n", "[124]",
				"fg\nyes\n", "got:yes", "", "[0]",
			})
		})
	}
}
