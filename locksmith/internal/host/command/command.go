// Package command runs one program with limits for its time, for its output, and for the
// processes that it leaves behind.
//
// A program is an argument vector, never a shell command. It reads /dev/null and leads a
// process group. When the program or the context ends, the whole group is killed with
// SIGKILL. A program that must leave something running needs systemd-run or setsid.
package command

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"os/user"
	"slices"
	"strings"
	"time"

	"github.com/coordd/coordd/locksmith/setting"
)

// waitDelay is how long Run waits for output from processes that have left the process
// group.
const waitDelay = time.Second

// Options are the optional settings of a run.
type Options struct {
	// Env is added to this process's environment, as KEY=value; the last one wins.
	Env []string
	// Line, if not nil, gets each line of output and errors as it arrives, one at a time,
	// without its end and cut to MaxLine bytes. It gets at most MaxLines lines.
	Line func(line string)
	// MaxStdout, if not 0, replaces MaxOutput for the output.
	MaxStdout int
}

// Result is the output and the exit code of a program.
type Result struct {
	ExitCode int    // 0–255; -1 if it did not end by itself
	Stdout   string // its first MaxOutput bytes
	Stderr   string // likewise
}

// Run runs a program and waits for its end. It returns an error if the program could not
// be started, was killed, or had not ended when ctx did. An exit code other than 0 is not
// an error, unless [setting.Script] explains it.
func Run(ctx context.Context, argv []string, o Options) (Result, error) {
	if err := Validate(argv); err != nil {
		return Result{ExitCode: -1}, fmt.Errorf("command: %w", err)
	}
	lines := &lineWriter{line: o.Line}
	stdout, stderr := capture{lines: lines, limit: cmp.Or(o.MaxStdout, MaxOutput)}, capture{lines: lines, limit: MaxOutput}
	cmd := exec.CommandContext(ctx, argv[0], argv[1:]...)
	cmd.Env = append(environment(), o.Env...)
	cmd.Stdout, cmd.Stderr = &stdout, &stderr
	cmd.Cancel = func() error { return killGroup(cmd.Process.Pid) }
	cmd.WaitDelay = waitDelay
	if err := startGroup(cmd); err != nil {
		if cause := setting.Script(argv); cause != nil {
			err = cause
		}
		return Result{ExitCode: -1}, fmt.Errorf("command: start: %w", err)
	}
	awaitExit(cmd.Process.Pid)
	_ = killGroup(cmd.Process.Pid) // not reaped yet, so its pid is not reused; fails if no process is left
	waitErr := cmd.Wait()
	if cmd.ProcessState == nil {
		return Result{ExitCode: -1}, fmt.Errorf("command: wait for %s: %w", argv[0], waitErr)
	}
	stdout.flush()
	stderr.flush()
	r := Result{ExitCode: cmd.ProcessState.ExitCode(), Stdout: stdout.kept.String(), Stderr: stderr.kept.String()}
	if r.ExitCode > 1 { // 1 is an answer of triggers and blockers
		if cause := setting.Script(argv); cause != nil {
			return r, fmt.Errorf("command: exit code %d: %w", r.ExitCode, cause)
		}
	}
	if cmd.ProcessState.Exited() {
		return r, nil
	}
	if ctx.Err() != nil {
		return r, fmt.Errorf("command: %s did not finish: %w", argv[0], context.Cause(ctx))
	}
	return r, fmt.Errorf("command: %s: %s", argv[0], cmd.ProcessState)
}

// Validate returns what is wrong with an argument vector, or nil. It does not check
// whether the program exists.
func Validate(argv []string) error {
	if len(argv) == 0 || argv[0] == "" {
		return errors.New("the program's name is missing")
	}
	if slices.ContainsFunc(argv, func(s string) bool { return strings.ContainsRune(s, 0) }) {
		return fmt.Errorf("%q has an argument with a zero byte", argv[0])
	}
	return nil
}

// environment returns the environment for programs: that of this process, without variables
// that are only for this process and may include a password. It adds HOME if needed, because
// systemd sets it only for services with User=, and kubectl, ssh and git need it.
func environment() []string {
	env := slices.DeleteFunc(os.Environ(), func(s string) bool {
		key, _, _ := strings.Cut(s, "=")
		return strings.HasPrefix(key, "LOCKSMITHD_") || slices.Contains([]string{"NOTIFY_SOCKET", "WATCHDOG_PID", "WATCHDOG_USEC", "LISTEN_PID", "LISTEN_FDS", "LISTEN_FDNAMES"}, key)
	})
	self, err := user.Current()
	if err != nil {
		return env // the user has no name or no home
	}
	for key, value := range map[string]string{"HOME": self.HomeDir, "USER": self.Username, "LOGNAME": self.Username} {
		if os.Getenv(key) == "" {
			env = append(env, key+"="+value)
		}
	}
	return env
}

// Untranslated returns the variables for a program whose output is parsed. Programs in Python, such as dnf, obey LANGUAGE even
// in the C locale.
func Untranslated() []string { return []string{"LC_ALL=C", "LANGUAGE="} }
