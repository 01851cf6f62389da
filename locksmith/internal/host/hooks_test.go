package host

import (
	"bytes"
	"context"
	"errors"
	"log/slog"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/coordd/coordd/locksmith/config"
	"github.com/coordd/coordd/locksmith/internal/host/hosttest"
)

// runner returns a host that logs without times. $TRACE names a file for its programs;
// trace returns the lines of that file.
func runner(t *testing.T, c config.Hooks) (r *Host, trace func() []string, log *bytes.Buffer) {
	t.Helper()
	if c.Timeout == 0 {
		c.Timeout = time.Minute
	}
	file := filepath.Join(t.TempDir(), "trace")
	t.Setenv("TRACE", file)
	log = new(bytes.Buffer)
	drop := func(_ []string, a slog.Attr) slog.Attr {
		if a.Key == slog.TimeKey || a.Key == "took" {
			return slog.Attr{}
		}
		return a
	}
	return &Host{Settings: &config.Config{Hooks: c}, Log: slog.New(slog.NewTextHandler(log, &slog.HandlerOptions{ReplaceAttr: drop}))}, func() []string {
		text, err := os.ReadFile(file)
		if err != nil {
			t.Fatal(err)
		}
		return strings.Split(strings.TrimSpace(string(text)), "\n")
	}, log
}

func TestOrderAndEnvironment(t *testing.T) {
	const tell = `echo "$LOCKSMITH_HOOK $LOCKSMITH_REASON $LOCKSMITH_BOOT_ID" >> $TRACE`
	r, trace, log := runner(t, config.Hooks{
		Before: [][]string{hosttest.Shell(tell), hosttest.Shell("echo 2 >> $TRACE; echo drained; echo careful >&2"), hosttest.Shell("echo 3 >> $TRACE")},
		After:  [][]string{hosttest.Shell(tell)},
	})
	reboot := map[string]string{"REASON": "a kernel; $(id)\x00", "BOOT_ID": "b1"}
	if err := r.Hooks(t.Context(), "before", reboot, nil); err != nil {
		t.Fatal(err)
	}
	reboot["BOOT_ID"] = "b2"
	if err := r.Hooks(t.Context(), "after", reboot, nil); err != nil {
		t.Fatal(err)
	}
	want := []string{"before a kernel; $(id)  b1", "2", "3", "after a kernel; $(id)  b2"}
	if got := trace(); !slices.Equal(got, want) {
		t.Errorf("the hooks wrote %q, want %q", got, want)
	}
	for _, line := range []string{
		"level=INFO msg=drained hook=before program=/bin/sh\n",
		"level=INFO msg=careful hook=before program=/bin/sh\n",
		"level=INFO msg=\"hook finished\" hook=after program=/bin/sh\n",
	} {
		if !strings.Contains(log.String(), line) {
			t.Errorf("%q is not in the log:\n%s", line, log)
		}
	}
}

func TestFirstFailureEnds(t *testing.T) {
	for name, c := range map[string]struct {
		program []string
		want    string
	}{
		"an exit code":      {hosttest.Shell("echo pods are left >&2; exit 3"), "hooks: before: /bin/sh: exit code 3: pods are left"},
		"a silent failure":  {hosttest.Shell("exit 1"), "hooks: before: /bin/sh: exit code 1"},
		"a missing program": {[]string{"/nowhere/drain"}, "hooks: before: command: start: fork/exec /nowhere/drain: no such file or directory"},
	} {
		t.Run(name, func(t *testing.T) {
			r, trace, _ := runner(t, config.Hooks{Before: [][]string{hosttest.Shell("echo first >> $TRACE"), c.program, hosttest.Shell("echo third >> $TRACE")}})
			err := r.Hooks(t.Context(), "before", nil, nil)
			if err == nil || err.Error() != c.want {
				t.Errorf("Before returned %v, want %s", err, c.want)
			}
			if got := trace(); !slices.Equal(got, []string{"first"}) {
				t.Errorf("the hooks %q ran, want only the first", got)
			}
		})
	}
}

func TestStopsBetweenPrograms(t *testing.T) {
	r, trace, _ := runner(t, config.Hooks{Before: [][]string{hosttest.Shell("echo first >> $TRACE"), hosttest.Shell("echo second >> $TRACE")}})
	paused := errors.New("paused")
	answers := []error{nil, paused}
	err := r.Hooks(t.Context(), "before", nil, func() (answer error) {
		answer, answers = answers[0], answers[1:]
		return answer
	})
	if got := trace(); !errors.Is(err, paused) || !slices.Equal(got, []string{"first"}) {
		t.Errorf("Hooks returned %v after %q, want the pause after the first", err, got)
	}
}

func TestHangIsKilled(t *testing.T) {
	r, _, _ := runner(t, config.Hooks{After: [][]string{hosttest.Shell(`trap "" TERM; while :; do sleep 60; done`)}, Timeout: 50 * time.Millisecond})
	err := r.Hooks(t.Context(), "after", nil, nil)
	if err == nil || err.Error() != "hooks: after: command: /bin/sh did not finish: timed out after 50ms" {
		t.Errorf("After returned %v, want a timeout", err)
	}
}

// TestEndsWithTheContext: when the agent stops, its hooks end.
func TestEndsWithTheContext(t *testing.T) {
	r, _, _ := runner(t, config.Hooks{After: [][]string{hosttest.Shell("sleep 600")}})
	ctx, cancel := context.WithCancelCause(t.Context())
	stopped := errors.New("the agent stops")
	cancel(stopped)
	if err := r.Hooks(ctx, "after", nil, nil); err == nil || !errors.Is(err, context.Canceled) && !errors.Is(err, stopped) {
		t.Errorf("After returned %v, want the cancellation", err)
	}
}
