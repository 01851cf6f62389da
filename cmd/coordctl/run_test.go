//go:build linux

package main

import (
	"context"
	"fmt"
	"io"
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

	"github.com/creack/pty"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/coordd/coordd/cmd/coordctl/internal/exit"
	"github.com/coordd/coordd/coordd/coorddtest"
	"github.com/coordd/coordd/coordd/local"
	"github.com/coordd/coordd/e2e/cluster"
	"github.com/coordd/coordd/e2e/testenv"
	"github.com/coordd/coordd/recipes/fence"
)

// gone checks that no process has the command's standard output open.
func (b *background) gone(t *testing.T) {
	t.Helper()
	if rest, err := b.stdout.ReadString('\n'); rest != "" || err == nil {
		t.Errorf("a process of the command still runs, and wrote %q", rest)
	}
}

// TestRunsOfOneLockFollowEachOther checks that the second run begins when the first has ended, with a greater token.
func TestRunsOfOneLockFollowEachOther(t *testing.T) {
	t.Parallel()
	x, c := runner(t, coorddtest.Start(t))
	log := filepath.Join(t.TempDir(), "log")
	script := fmt.Sprintf("echo $COORDD_TOKEN; echo begin >>%s; sleep 0.3; echo end >>%s", log, log)
	var runs []*background
	for range 3 {
		runs = append(runs, x.start(t, "run", "--lock", "job", "--", "sh", "-c", script))
	}
	var tokens []fence.Token
	for _, b := range runs {
		token, err := fence.Parse(b.line(t))
		if err != nil {
			t.Fatal(err)
		}
		tokens = append(tokens, token)
		if code := b.end(t); code != 0 {
			t.Errorf("exit code %d: %s", code, b.stderr.String())
		}
	}
	for i, token := range tokens[1:] {
		if order, err := token.Compare(tokens[i]); order == 0 || err != nil {
			t.Errorf("the later run has no greater token: %s, then %s: %d, %v", tokens[i], token, order, err)
		}
	}
	if text, err := os.ReadFile(log); err != nil || string(text) != strings.Repeat("begin\nend\n", 3) {
		t.Errorf("the runs were not one after the other: the log is %q, %v", text, err)
	}
	awaitKeys(t, c, "/coordd/locks/", 0)
}

// TestLockedCommandReadsTheTerminal checks that a command can read from a terminal that is not the controlling one.
func TestLockedCommandReadsTheTerminal(t *testing.T) {
	t.Parallel()
	x, _ := runner(t, coorddtest.Start(t))
	keyboard, terminal, err := pty.Open()
	if err != nil {
		t.Fatal(err)
	}
	defer keyboard.Close()
	defer terminal.Close()
	if _, err := keyboard.WriteString("hello\nhello\n"); err != nil {
		t.Fatal(err)
	}
	for command, want := range map[string]string{"run --lock job": "hello", "lock job": "hello"} {
		cmd := exec.CommandContext(t.Context(), x.program, append(strings.Fields("--endpoints "+x.endpoint+" "+command), "--", "sh", "-c", "read line || line=nothing; echo $line")...)
		cmd.Stdin = terminal
		if out, err := cmd.Output(); err != nil || string(out) != want+"\n" {
			t.Errorf("the command of %s read %q, %v; want %s", command, out, err, want)
		}
	}
}

// TestRunPassesSignalsOn checks that the command's whole process group gets the signals, except Ctrl-Z.
func TestRunPassesSignalsOn(t *testing.T) {
	t.Parallel()
	x, c := runner(t, coorddtest.Start(t))
	b := x.start(t, "run", "--lock", "signals", "--", "sh", "-c", `
		for s in INT HUP QUIT USR1 USR2; do trap "echo $s" $s; done
		trap 'echo TERM; exit 9' TERM
		echo ready; while :; do sleep 0.05; done`)
	if got := b.line(t); got != "ready" {
		t.Fatalf("the command's first line is %q, want \"ready\"", got)
	}
	b.Process.Signal(syscall.SIGTSTP)
	for _, s := range []struct {
		signal syscall.Signal
		name   string
	}{
		{syscall.SIGHUP, "HUP"}, {syscall.SIGUSR1, "USR1"}, {syscall.SIGUSR2, "USR2"},
		{syscall.SIGQUIT, "QUIT"}, {syscall.SIGINT, "INT"}, {syscall.SIGTERM, "TERM"},
	} {
		b.Process.Signal(s.signal)
		if got := b.line(t); got != s.name {
			t.Errorf("after %v, the command wrote %q", s.signal, got)
		}
	}
	if code := b.end(t); code != 9 {
		t.Errorf("exit code %d, want the command's 9: %s", code, b.stderr.String())
	}
	awaitKeys(t, c, "/coordd/locks/", 0)
}

// TestRunHoldsUntilTheGroupIsGone checks that the lock is held until the command's child processes have ended too.
func TestRunHoldsUntilTheGroupIsGone(t *testing.T) {
	t.Parallel()
	x, c := runner(t, coorddtest.Start(t))
	fifo := filepath.Join(t.TempDir(), "fifo")
	if err := syscall.Mkfifo(fifo, 0o600); err != nil {
		t.Fatal(err)
	}
	b := x.start(t, "run", "--lock", "group", "--", "sh", "-c", "(read x <"+fifo+"; echo late) & echo $$; exit 5")
	pid := b.line(t)
	awaitNoProcess(t, pid)
	awaitKeys(t, c, "/coordd/locks/group/", 1)
	if err := os.WriteFile(fifo, []byte("go\n"), 0o600); err != nil {
		t.Fatal(err)
	}
	if got := b.line(t); got != "late" {
		t.Errorf("the child process wrote %q", got)
	}
	if code := b.end(t); code != 5 {
		t.Errorf("exit code %d, want the command's 5", code)
	}
	awaitKeys(t, c, "/coordd/locks/group/", 0)
}

// awaitNoProcess waits until no process has this ID.
func awaitNoProcess(t *testing.T, pid string) {
	t.Helper()
	for range 1000 {
		if _, err := os.Stat("/proc/" + pid); os.IsNotExist(err) {
			return
		}
		time.Sleep(10 * time.Millisecond)
	}
	t.Fatalf("process %s still exists", pid)
}

// TestRunKillsTheGroupOfALostLock includes a child process that ignores all signals except KILL.
func TestRunKillsTheGroupOfALostLock(t *testing.T) {
	t.Parallel()
	x, c := runner(t, coorddtest.Start(t))
	for name, lose := range map[string]func(key string) error{
		"key deleted": func(key string) error {
			_, err := c.Delete(t.Context(), key)
			return err
		},
		"lease revoked": func(key string) error {
			resp, err := c.Get(t.Context(), key)
			if err == nil {
				_, err = c.Revoke(t.Context(), clientv3.LeaseID(resp.Kvs[0].Lease))
			}
			return err
		},
	} {
		t.Run(name, func(t *testing.T) {
			b := x.start(t, "run", "--lock", name, "--", "sh", "-c", "trap '' TERM INT; (while :; do sleep 600; done) & echo $COORDD_LOCK_KEY; wait")
			if err := lose(b.line(t)); err != nil {
				t.Fatal(err)
			}
			b.gone(t)
			if code := b.end(t); code != exit.Lost {
				t.Errorf("exit code %d, want %d", code, exit.Lost)
			}
			if text := b.stderr.String(); !strings.Contains(text, "Error: lost the lock ") || !strings.Contains(text, "; killed sh") {
				t.Errorf("stderr does not report the lost lock: %s", text)
			}
		})
	}
}

// TestRunEndsBeforeAnotherMayHold stops the cluster. The command must get TERM and then KILL while the lock is still
// valid by the local clock.
func TestRunEndsBeforeAnotherMayHold(t *testing.T) {
	testenv.Long(t)
	t.Parallel()
	program := testenv.Program(t, "coordd")
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	coordd, err := cluster.Start(ctx, cluster.Spec{Program: program, Size: 1, Dir: t.TempDir(), Plain: true})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(coordd.Kill)
	x, _ := runner(t, coordd.Endpoints()[0])
	scripts := map[string]string{ // by the way in which coordctl ends them
		"terminated": "trap 'echo asked; exit 3' TERM; echo ready; while :; do sleep 0.05; done",
		"killed":     "trap 'echo asked' TERM; (trap '' TERM; exec sleep 600) & echo ready; while :; do sleep 0.05; done",
	}
	runs := map[string]*background{}
	for did, script := range scripts {
		runs[did] = x.start(t, "run", "--lock", did, "--ttl", "6", "--kill-after", "1s", "--", "sh", "-c", script)
	}
	for _, b := range runs {
		if got := b.line(t); got != "ready" {
			t.Fatalf("the command's first line is %q, want \"ready\": %s", got, b.stderr.String())
		}
	}
	if err := syscall.Kill(coordd.Members[0].PID(), syscall.SIGSTOP); err != nil {
		t.Fatal(err)
	}
	for did, b := range runs {
		if got := b.line(t); got != "asked" {
			t.Errorf("%s: the command wrote %q, want \"asked\"", did, got)
		}
		b.gone(t)
	}
	if err := syscall.Kill(coordd.Members[0].PID(), syscall.SIGCONT); err != nil {
		t.Fatal(err)
	}
	for did, b := range runs {
		if code := b.end(t); code != exit.Lost {
			t.Errorf("%s: exit code %d, want %d", did, code, exit.Lost)
		}
		want := regexp.MustCompile(`the cluster has not renewed the session in time, and another client may get the lock in [0-9.]+m?s; ` + did + ` sh\n`)
		if text := b.stderr.String(); !want.MatchString(text) {
			t.Errorf("%s: stderr does not give the reason: %s", did, text)
		}
	}
}

// TestSilenceAfterFinishedWork lets the store fall silent just before the command ends with success.
func TestSilenceAfterFinishedWork(t *testing.T) {
	testenv.Long(t)
	t.Parallel()
	for args, want := range map[string]struct {
		code int
		text string
	}{
		"run --lock job":               {0, "Warning: the cluster has not confirmed the release"},
		"lock job":                     {0, "Warning: the cluster has not confirmed the release"},
		"run --lock job --once-per 1h": {exit.Failure, "another host may run it again"},
	} {
		t.Run(args, func(t *testing.T) {
			t.Parallel()
			proxy, err := local.StartProxy(strings.TrimPrefix(coorddtest.Start(t), "http://"))
			testenv.Must(t, err)
			defer proxy.Close()
			x := &tool{coordctl(t), proxy.Address()}
			script := "trap 'exit 0' USR1; echo ready; while :; do sleep 0.05; done"
			b := x.start(t, append(strings.Fields(args), "--ttl", "15", "--", "sh", "-c", script)...)
			b.line(t)
			proxy.Hold(local.Requests | local.Replies)
			testenv.Must(t, b.Process.Signal(syscall.SIGUSR1))
			if code := b.end(t); code != want.code || !strings.Contains(b.stderr.String(), want.text) {
				t.Errorf("exit code %d and %q, want %d and %q", code, &b.stderr, want.code, want.text)
			}
		})
	}
}

// TestRunDoesNotLeaveTheCommandBehind kills coordctl. The command must end too.
func TestRunDoesNotLeaveTheCommandBehind(t *testing.T) {
	t.Parallel()
	x, _ := runner(t, coorddtest.Start(t))
	b := x.start(t, "run", "--lock", "killed", "--", "sh", "-c", "echo $$; exec sleep 600")
	b.line(t)
	b.Process.Kill()
	b.gone(t)
}

// TestRunOncePer has three hosts start a job with the same timer, one after the other. Only one may run it, whether the
// others start during the run or later, and even if it fails. The next time, one of them must run it again.
func TestRunOncePer(t *testing.T) {
	t.Parallel()
	x, c := runner(t, coorddtest.Start(t))
	log := filepath.Join(t.TempDir(), "log")
	job := []string{"run", "--lock", "report", "--once-per", "1h", "--", "sh", "-c", "echo run >>" + log + "; sleep 0.3; exit 3"}
	for want := 1; want <= 2; want++ {
		codes := map[int]int{}
		first, second := x.start(t, job...), x.start(t, job...)
		codes[first.end(t)]++
		codes[second.end(t)]++
		codes[x.start(t, job...).end(t)]++
		if codes[3] != 1 || codes[0] != 2 {
			t.Errorf("exit codes %v, want 3 once and 0 twice", codes)
		}
		if text, err := os.ReadFile(log); err != nil || string(text) != strings.Repeat("run\n", want) {
			t.Errorf("the job wrote %q, want %d runs: %v", text, want, err)
		}
		ran := "/coordd/locks/report/ran"
		last, err := c.Get(t.Context(), ran)
		if err != nil || len(last.Kvs) != 1 {
			t.Fatalf("the key with the time of the last run: %v, %v", last, err)
		}
		at, err := time.Parse(time.RFC3339Nano, string(last.Kvs[0].Value))
		if err != nil {
			t.Fatal(err)
		}
		if _, err := c.Put(t.Context(), ran, at.Add(-time.Hour).Format(time.RFC3339Nano)); err != nil { // an hour later
			t.Fatal(err)
		}
	}
}

// TestOnlyAnInterruptedRunIsRepeated signals the job of --once-per in its middle. The host that waits runs it again only if coordctl
// has got the signal.
func TestOnlyAnInterruptedRunIsRepeated(t *testing.T) {
	testenv.Long(t)
	t.Parallel()
	x, _ := runner(t, coorddtest.Start(t))
	const sleeps = "echo $$; exec sleep 300"
	const handles = "trap 'exit 0' TERM QUIT; echo $$; while :; do sleep 0.1; done"
	for what, c := range map[string]struct {
		script   string
		signal   syscall.Signal
		coordctl bool // it gets the signal; otherwise only the job does
	}{
		"the host shuts down":         {sleeps, syscall.SIGTERM, true},
		"the job exits with 0 then":   {handles, syscall.SIGTERM, true},
		"the job exits with 0 (QUIT)": {handles, syscall.SIGQUIT, true},
		"only the job gets TERM":      {sleeps, syscall.SIGTERM, false},
	} {
		job := []string{"run", "--lock", what, "--once-per", "1h", "--", "sh", "-c"}
		first := x.start(t, append(job, c.script)...)
		pid, err := strconv.Atoi(first.line(t))
		if err != nil {
			t.Fatal(err)
		}
		second := x.start(t, append(job, "exit 3")...)

		want := 0
		if c.coordctl {
			pid, want = first.Process.Pid, 3
		}
		if err := syscall.Kill(pid, c.signal); err != nil {
			t.Fatal(err)
		}
		first.end(t)
		if code := second.end(t); code != want {
			t.Errorf("%s: the second host exits with %d, want %d; the job exits with 3", what, code, want)
		}
	}
}

func TestJobNamesItsTimesOnlyOnATerminal(t *testing.T) {
	t.Parallel()
	x, _ := runner(t, coorddtest.Start(t))
	job := func(flags ...string) *exec.Cmd {
		args := []string{"--endpoints", x.endpoint, "--command-timeout=1m", "run", "--schedule=02:00 UTC"}
		return exec.CommandContext(t.Context(), x.program, slices.Concat(args, flags, []string{"true"})...)
	}
	onTerminal := func(cmd *exec.Cmd) []byte {
		screen, err := pty.Start(cmd)
		testenv.Must(t, err)
		defer screen.Close()
		shown, _ := io.ReadAll(screen) // a terminal ends with an error
		testenv.Must(t, cmd.Wait())
		return shown
	}
	want := regexp.MustCompile(`^coordctl: running a for \S+ 02:00:00 UTC; it is next due at \S+ 02:00:00 UTC\r\n$`)
	if shown := onTerminal(job("--lock=a")); !want.Match(shown) {
		t.Errorf("the terminal shows %q", shown)
	}
	if shown := onTerminal(job("--lock=b", "--quiet")); len(shown) > 0 {
		t.Errorf("with --quiet, the terminal shows %q", shown)
	}
	if mail, err := job("--lock=c").CombinedOutput(); err != nil || len(mail) > 0 {
		t.Errorf("without a terminal, the output is %q, and the error %v", mail, err)
	}
}
