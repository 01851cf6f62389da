package command

import (
	"bytes"
	"context"
	"errors"
	"io/fs"
	"os"
	"os/exec"
	"os/user"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/coordd/coordd/e2e/testenv"
)

func shell(script string) []string { return []string{"/bin/sh", "-c", script} }

func TestRun(t *testing.T) {
	for name, c := range map[string]struct {
		argv   []string
		code   int
		stdout string
		stderr string
	}{
		"success":                {shell("echo yes"), 0, "yes\n", ""},
		"an exit code":           {shell("echo no; echo why >&2; exit 3"), 3, "no\n", "why\n"},
		"no shell":               {[]string{"/bin/echo", "$HOME; ls"}, 0, "$HOME; ls\n", ""},
		"no input":               {[]string{"/bin/cat"}, 0, "", ""},
		"the environment":        {shell("echo $A$NOTIFY_SOCKET$LOCKSMITHD_ETCD_PASSWORD"), 0, "2\n", ""},
		"its own exit code 137":  {shell("exit 137"), 137, "", ""},
		"a signal that it traps": {shell("trap 'exit 7' TERM; kill $$"), 7, "", ""},
	} {
		t.Run(name, func(t *testing.T) {
			t.Setenv("NOTIFY_SOCKET", "/run/systemd/notify")
			t.Setenv("LOCKSMITHD_ETCD_PASSWORD", "s3cret")
			t.Setenv("A", "1")
			r, err := Run(t.Context(), c.argv, Options{Env: []string{"A=2"}})
			if err != nil || r != (Result{ExitCode: c.code, Stdout: c.stdout, Stderr: c.stderr}) {
				t.Errorf("Run returned %+v, %v", r, err)
			}
		})
	}
}

func TestRunFails(t *testing.T) {
	missing := filepath.Join(t.TempDir(), "missing")
	for name, c := range map[string]struct {
		argv []string
		want error
		text string
	}{
		"nothing":                   {nil, nil, "name is missing"},
		"an empty name":             {[]string{""}, nil, "name is missing"},
		"a zero byte":               {[]string{"/bin/echo", "a\x00b"}, nil, "zero byte"},
		"no such file":              {[]string{missing}, fs.ErrNotExist, missing},
		"not in the path":           {[]string{"no-program-has-this-name"}, exec.ErrNotFound, ""},
		"a directory":               {[]string{t.TempDir()}, nil, "permission denied"},
		"a signal":                  {shell("kill -SEGV $$"), nil, "segmentation fault"},
		"killed by another process": {shell("kill -9 $$"), nil, "signal: killed"},
	} {
		t.Run(name, func(t *testing.T) {
			r, err := Run(t.Context(), c.argv, Options{})
			if err == nil || c.want != nil && !errors.Is(err, c.want) || !strings.Contains(err.Error(), c.text) || r.ExitCode != -1 {
				t.Errorf("Run returned %+v, %v, want an error", r, err)
			}
		})
	}
}

// TestKillsTheGroup: at the timeout, children that ignore every other signal
// are killed too.
func TestKillsTheGroup(t *testing.T) {
	ctx, cancel := context.WithCancelCause(t.Context())
	defer cancel(nil)
	late := errors.New("too late")
	var pids []string
	r, err := Run(ctx, shell(`trap "" TERM INT HUP; (trap "" TERM; echo ready; while :; do sleep 60; done) & echo $$; wait; wait`),
		Options{Line: func(line string) {
			pids = append(pids, line)
			if len(pids) == 2 {
				cancel(late)
			}
		}})
	if !errors.Is(err, late) || r.ExitCode != -1 {
		t.Fatalf("Run returned %+v, %v, want the cause of the cancellation", r, err)
	}
	slices.Sort(pids)
	awaitGone(t, pids[0])
}

// TestKillsChildren: a program ends, but its child does not.
func TestKillsChildren(t *testing.T) {
	r, err := Run(t.Context(), shell(`sleep 600 & echo $$`), Options{})
	if err != nil || r.ExitCode != 0 {
		t.Fatalf("Run returned %+v, %v", r, err)
	}
	awaitGone(t, strings.TrimSpace(r.Stdout))
}

// awaitGone waits until only zombies are left in a process group.
func awaitGone(t *testing.T, group string) {
	t.Helper()
	livesInGroup := func(file string) bool {
		stat, err := os.ReadFile(file)
		if err != nil { // the process has ended
			return false
		}
		fields := strings.Fields(string(stat[bytes.LastIndexByte(stat, ')')+1:])) // state, parent, group, …
		return len(fields) > 2 && fields[0] != "Z" && fields[2] == group
	}
	for end := time.Now().Add(time.Minute); time.Now().Before(end); time.Sleep(10 * time.Millisecond) {
		processes, err := filepath.Glob("/proc/[0-9]*/stat")
		if len(processes) == 0 {
			t.Fatalf("/proc shows no processes: %v", err)
		}
		if !slices.ContainsFunc(processes, livesInGroup) {
			return
		}
	}
	t.Fatalf("the process group %s still runs", group)
}

// TestLeavesASession: a process that has left the group keeps the output open.
// Run waits only briefly for it.
func TestLeavesASession(t *testing.T) {
	testenv.NeedProgram(t, "setsid")
	r, err := Run(t.Context(), shell(`mkfifo $F; setsid sh -c 'echo $$ > $F; exec sleep 600' & cat $F`),
		Options{Env: []string{"F=" + filepath.Join(t.TempDir(), "fifo")}})
	if err != nil || r.ExitCode != 0 {
		t.Fatalf("Run returned %+v, %v", r, err)
	}
	pid, err := strconv.Atoi(strings.TrimSpace(r.Stdout))
	if err != nil {
		t.Fatal(err)
	}
	if err := syscall.Kill(pid, syscall.SIGKILL); err != nil {
		t.Errorf("Run ended a process that had left the group: %v", err)
	}
}

func TestOutputIsBounded(t *testing.T) {
	lines, longest := 0, 0
	r, err := Run(t.Context(), shell(`head -c 10000000 /dev/zero; yes | head -c 10000000; head -c 10000000 /dev/zero >&2; exit 4`),
		Options{Line: func(line string) { lines, longest = lines+1, max(longest, len(line)) }})
	if err != nil || r.ExitCode != 4 {
		t.Fatalf("Run returned exit code %d, %v, want 4", r.ExitCode, err)
	}
	if len(r.Stdout) != MaxOutput || len(r.Stderr) != MaxOutput || lines != MaxLines+1 || longest > MaxLine {
		t.Errorf("the output has %d and %d bytes, %d lines, the longest of %d bytes", len(r.Stdout), len(r.Stderr), lines, longest)
	}
}

func TestLines(t *testing.T) {
	var got []string
	_, err := Run(t.Context(), shell(`printf 'one\n\ntwo\033[31m\nthr'; sleep 0.05; printf 'ee\n\200last'`), Options{Line: func(line string) { got = append(got, line) }})
	if want := []string{"one", "", "two [31m", "three", " last"}; err != nil || !slices.Equal(got, want) {
		t.Errorf("the lines are %q, %v, want %q", got, err, want)
	}
}

func TestFirstLine(t *testing.T) {
	for _, c := range []struct{ stdout, stderr, first, complaint string }{
		{"", "", "", ""},
		{"\n \n a kernel \nmore", "", "a kernel", "a kernel"},
		{"out", "\terr\x00or\r\n", "out", "err or"},
		{strings.Repeat("ä", 1000), "", strings.Repeat("ä", 150), strings.Repeat("ä", 150)},
		{"\xff\xfe", "", "", ""},
	} {
		r := Result{ExitCode: 1, Stdout: c.stdout, Stderr: c.stderr}
		if r.FirstLine() != c.first || !strings.HasSuffix(r.ExitError().Error(), c.complaint) {
			t.Errorf("%q: FirstLine is %q, ExitError is %q", c, r.FirstLine(), r.ExitError())
		}
	}
}

// TestContextIsOver: Run starts no program if its context has ended.
func TestContextIsOver(t *testing.T) {
	ctx, cancel := context.WithDeadline(t.Context(), time.Unix(0, 0))
	defer cancel()
	if r, err := Run(ctx, shell("echo no"), Options{}); !errors.Is(err, context.DeadlineExceeded) || r.Stdout != "" {
		t.Errorf("Run returned %+v, %v, want DeadlineExceeded and no output", r, err)
	}
}

// TestHome: systemd sets no HOME for a service without User=.
func TestHome(t *testing.T) {
	self, err := user.Current()
	testenv.Need(t, err) // in a container, a user may have no name
	for _, key := range []string{"HOME", "USER", "LOGNAME"} {
		t.Setenv(key, "")
	}
	want := self.HomeDir + " " + self.Username + " " + self.Username
	if r, err := Run(t.Context(), shell(`echo "$HOME $USER $LOGNAME"`), Options{}); err != nil || r.FirstLine() != want {
		t.Errorf("the program's variables are %q, %v, want %q", r.FirstLine(), err, want)
	}
	t.Setenv("HOME", "/srv/agent")
	if r, err := Run(t.Context(), shell(`echo $HOME`), Options{}); err != nil || r.FirstLine() != "/srv/agent" {
		t.Errorf("Run changed HOME to %q, %v", r.FirstLine(), err)
	}
}
