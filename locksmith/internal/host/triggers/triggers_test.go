package triggers

import (
	"bytes"
	"context"
	"errors"
	"log/slog"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"
	"unicode/utf8"

	"github.com/coordd/coordd/e2e/testenv"
	"github.com/coordd/coordd/locksmith/config"
	"github.com/coordd/coordd/locksmith/internal/host/boot"
	"github.com/coordd/coordd/locksmith/internal/host/hosttest"
)

// checkReason checks that a reason is fit for logs, records and terminals.
func checkReason(t *testing.T, why string) {
	t.Helper()
	if len(why) > maxWhy || !utf8.ValidString(why) || strings.ContainsFunc(why, func(r rune) bool { return r < ' ' || r == 0x7f }) {
		t.Errorf("the reason has %d bytes or invalid characters: %q", len(why), why)
	}
}

func withFile(name string) *Triggers {
	return &Triggers{settings: &config.Config{Triggers: config.Triggers{SentinelFile: name}}}
}

func withScript(script string) *Triggers {
	return &Triggers{settings: &config.Config{Triggers: config.Triggers{SentinelCommand: []string{"/bin/sh", "-c", script}}}}
}

func TestSentinelFile(t *testing.T) {
	for name, c := range map[string]struct{ text, packages, want string }{
		"empty":             {"", "", "it exists"},
		"Ubuntu":            {"*** System restart required ***\n", "linux-image-6.1\nlibc6\nlinux-image-6.1\n", "libc6, linux-image-6.1"},
		"no packages":       {"*** System restart required ***\n", "\n", "System restart required"},
		"blank lines":       {"\n\n  \n a new kernel \n more", "", "a new kernel"},
		"terminal controls": {"\x1b[31mred\x00\x07\xff\n", "", "[31mred"},
		"10 MB":             {strings.Repeat("ä", 5<<20), "", strings.Repeat("ä", 148) + "…"},
		"10 MB of packages": {"", strings.Repeat("linux-image\n", 1<<20), "linux-image"},
	} {
		t.Run(name, func(t *testing.T) {
			f := filepath.Join(t.TempDir(), "reboot-required")
			hosttest.Write(t, f, c.text)
			if c.packages != "" {
				hosttest.Write(t, f+".pkgs", c.packages)
			}
			r, err := withFile(f).askSentinelFile(t.Context())
			why := r.Why
			checkReason(t, why)
			if err != nil || why != c.want {
				t.Errorf("Wanted returned %q, %v, want %q", why, err, c.want)
			}
		})
	}
}

// TestSentinelFileIsTouched: if the text is the same, only the time
// distinguishes a second request from the first.
func TestSentinelFileIsTouched(t *testing.T) {
	f := filepath.Join(t.TempDir(), "reboot-required")
	hosttest.Write(t, f, "")
	hosttest.Write(t, f+".pkgs", "linux-image\n")
	for _, c := range []struct{ file, packages, made int64 }{{100, 100, 100}, {200, 100, 200}, {200, 300, 300}} {
		for name, at := range map[string]int64{f: c.file, f + ".pkgs": c.packages} {
			if err := os.Chtimes(name, time.Time{}, time.Unix(at, 0)); err != nil {
				t.Fatal(err)
			}
		}
		if r, err := withFile(f).askSentinelFile(t.Context()); err != nil || r.Why != "linux-image" || r.Made.Unix() != c.made {
			t.Errorf("%+v: Wanted returned %+v made at %v, %v", c, r, r.Made, err)
		}
	}
}

// TestNoSentinelFile: a path that is not a regular file does not reboot the
// machine.
func TestNoSentinelFile(t *testing.T) {
	dir := t.TempDir()
	missing := filepath.Join(dir, "missing")
	fifo := filepath.Join(dir, "fifo")
	if err := syscall.Mkfifo(fifo, 0o600); err != nil {
		t.Fatal(err)
	}
	dangling := filepath.Join(dir, "dangling")
	if err := os.Symlink(missing, dangling); err != nil {
		t.Fatal(err)
	}
	loop := filepath.Join(dir, "loop")
	if err := os.Symlink(loop, loop); err != nil {
		t.Fatal(err)
	}
	for name, c := range map[string]struct {
		file string
		fail bool
	}{
		"missing":               {missing, false},
		"packages alone":        {filepath.Join(dir, "only"), false},
		"no such directory":     {filepath.Join(missing, "file"), false},
		"a dangling link":       {dangling, false},
		"a directory":           {dir, true},
		"a pipe":                {fifo, true},
		"a device":              {"/dev/zero", true},
		"a link to itself":      {loop, true},
		"a file as a directory": {filepath.Join(fifo, "file"), true},
		"a name of 10 000 B":    {"/" + strings.Repeat("x", 10000), true},
	} {
		t.Run(name, func(t *testing.T) {
			hosttest.Write(t, filepath.Join(dir, "only.pkgs"), "linux")
			r, err := withFile(c.file).askSentinelFile(t.Context())
			if r != (Request{}) || (err != nil) != c.fail {
				t.Errorf("Wanted returned %+v, %v, want no request and an error: %t", r, err, c.fail)
			}
		})
	}
}

func TestSentinelCommand(t *testing.T) {
	for name, c := range map[string]struct{ script, why, fails string }{
		"wanted":            {"echo a new kernel; echo more", "a new kernel", ""},
		"wanted silently":   {"echo to nobody >&2", "it exited with 0", ""},
		"a long word":       {"head -c 5000 /dev/zero | tr '\\0' x", strings.Repeat("x", 297), ""},
		"not wanted":        {"echo all is well; exit 1", "", ""},
		"exit code 2":       {"echo usage: >&2; exit 2", "", "exit code 2: usage:"},
		"exit code 127":     {"no-program-has-this-name 2>/dev/null", "", "exit code 127"},
		"killed":            {"kill -9 $$", "", "killed"},
		"10 MB":             {"head -c 10000000 /dev/zero", "", "too long"},
		"10 MB, not wanted": {"head -c 10000000 /dev/zero; exit 1", "", "too long"},
	} {
		t.Run(name, func(t *testing.T) {
			r, err := withScript(c.script).askSentinelCommand(t.Context())
			why := r.Why
			checkReason(t, why)
			if c.fails == "" && (err != nil || c.why == "" && why != "" || !strings.HasPrefix(why, c.why)) {
				t.Errorf("Wanted returned %q, %v, want %q", why, err, c.why)
			}
			if c.fails != "" && (why != "" || err == nil || !strings.Contains(err.Error(), c.fails)) {
				t.Errorf("Wanted returned %q, %v, want an error with %q", why, err, c.fails)
			}
		})
	}
}

// TestSentinelCommandHangs: the program and its children are killed at the
// timeout.
func TestSentinelCommandHangs(t *testing.T) {
	ctx, cancel := context.WithTimeout(t.Context(), 100*time.Millisecond)
	defer cancel()
	r, err := withScript(`trap "" TERM; sleep 600 & echo wanted; wait`).askSentinelCommand(ctx)
	if r.Why != "" || !errors.Is(err, context.DeadlineExceeded) {
		t.Errorf("Wanted returned %+v, %v, want DeadlineExceeded", r, err)
	}
}

func TestKernel(t *testing.T) {
	// The output of needrestart 3.6.
	const before = "NEEDRESTART-VER: 3.6\nNEEDRESTART-KCUR: 6.1.0-18-amd64\n"
	for name, c := range map[string]struct{ out, why, fails string }{
		"unknown":                    {"NEEDRESTART-VER: 3.6\nNEEDRESTART-KCUR: 6.18.44\nNEEDRESTART-KSTA: 0\nNEEDRESTART-UCSTA: 1\nNEEDRESTART-UCCUR: 0x1000065\nNEEDRESTART-UCEXP: \n", "", ""},
		"current":                    {before + "NEEDRESTART-KEXP: 6.1.0-18-amd64\nNEEDRESTART-KSTA: 1\n", "", ""},
		"another build":              {before + "NEEDRESTART-KEXP: 6.1.0-18-amd64\nNEEDRESTART-KSTA: 2\n", "kernel 6.1.0-18-amd64 is running, a newer build is installed", ""},
		"another version":            {before + "NEEDRESTART-KEXP: 6.1.0-21-amd64\nNEEDRESTART-KSTA: 3\nNEEDRESTART-SVC: ssh.service\n", "kernel 6.1.0-18-amd64 is running, 6.1.0-21-amd64 is installed", ""},
		"in a container":             {"NEEDRESTART-VER: 3.6\n", "", "no NEEDRESTART-KSTA"},
		"nothing":                    {"", "", "no NEEDRESTART-KSTA"},
		"an unknown status":          {before + "NEEDRESTART-KSTA: 4\n", "", `"4"`},
		"33 is not 3":                {before + "NEEDRESTART-KSTA: 33\n", "", `"33"`},
		"no status":                  {before + "NEEDRESTART-KSTA:\n", "", "no NEEDRESTART-KSTA"},
		"two statuses":               {before + "NEEDRESTART-KSTA: 1\nNEEDRESTART-KSTA: 3\n", "", "two values"},
		"not text":                   {"\x00\xff\x1b NEEDRESTART-KSTA: 3\n", "", "no NEEDRESTART-KSTA"},
		"a status that is not text":  {"NEEDRESTART-KSTA: \x1b[31m" + strings.Repeat("3", 1000), "", "NEEDRESTART-KSTA is"},
		"a version that is not text": {"NEEDRESTART-KCUR: \x1b[31m" + strings.Repeat("6", 1000) + "\nNEEDRESTART-KSTA: 2", "kernel", ""},
	} {
		t.Run(name, func(t *testing.T) {
			k, err := parseKernel(c.out)
			why := k.why
			checkReason(t, why)
			if c.fails == "" && (err != nil || c.why == "" && why != "" || !strings.HasPrefix(why, c.why)) {
				t.Errorf("parseKernel returned %q, %v, want %q", why, err, c.why)
			}
			if c.fails != "" && (why != "" || err == nil || !strings.Contains(err.Error(), c.fails) || len(err.Error()) > 2*maxWhy) {
				t.Errorf("parseKernel returned %q, %v, want an error with %q", why, err, c.fails)
			}
		})
	}
}

// fakeNeedrestart replaces needrestart with a script.
func fakeNeedrestart(t *testing.T, script string) {
	t.Helper()
	hosttest.FakePrograms(t, map[string]string{"needrestart": script})
}

func TestNeedrestart(t *testing.T) {
	const wanted = "echo NEEDRESTART-KCUR: 1; echo NEEDRESTART-KEXP: 2; echo NEEDRESTART-KSTA: 3;"
	for name, c := range map[string]struct{ script, why, fails string }{
		"wanted":        {`[ "$*" = "-b -k" ] || exit 9;` + wanted, "kernel 1 is running, 2 is installed", ""},
		"not wanted":    {"echo NEEDRESTART-KSTA: 1", "", ""},
		"an error":      {wanted + "echo broken >&2; exit 255", "", "exit code 255: broken"},
		"exit code 1":   {wanted + "exit 1", "", "exit code 1"},
		"10 MB":         {wanted + "head -c 10000000 /dev/zero", "", "too long"},
		"only warnings": {"echo NEEDRESTART-KSTA: 3 >&2", "", "no NEEDRESTART-KSTA"},
	} {
		t.Run(name, func(t *testing.T) {
			fakeNeedrestart(t, c.script)
			r, err := (&needrestart{log: slog.New(slog.DiscardHandler)}).Wanted(t.Context())
			why := r.Why
			if c.fails == "" && (err != nil || why != c.why) || c.fails != "" && (why != "" || err == nil || !strings.Contains(err.Error(), c.fails)) {
				t.Errorf("Wanted returned %q, %v, want %q or an error with %q", why, err, c.why, c.fails)
			}
		})
	}
}

// TestNeedrestartDoesNotKnow: the agent logs an unknown status once, not at every check.
func TestNeedrestartDoesNotKnow(t *testing.T) {
	answer := filepath.Join(t.TempDir(), "answer")
	fakeNeedrestart(t, "cat "+answer)
	var log bytes.Buffer
	n := &needrestart{log: slog.New(slog.NewTextHandler(&log, nil))}
	for i, status := range []string{"0", "0", "1", "0"} {
		hosttest.Write(t, answer, "NEEDRESTART-KSTA: "+status+"\n")
		n.since = time.Time{} // long ago
		if r, err := n.Wanted(t.Context()); r.Why != "" || err != nil {
			t.Errorf("check %d returned %+v, %v, want no request", i, r, err)
		}
	}
	if got := strings.Count(log.String(), "does not know"); got != 2 {
		t.Errorf("the log has %d messages about an unknown status, want 2:\n%s", got, &log)
	}
}

// TestRealNeedrestart: the agent can parse the output of the installed
// needrestart.
func TestRealNeedrestart(t *testing.T) {
	testenv.NeedProgram(t, "needrestart")
	why, err := (&needrestart{log: slog.New(slog.DiscardHandler)}).Wanted(t.Context())
	if err != nil && !strings.Contains(err.Error(), "no NEEDRESTART-KSTA") { // as in a container
		t.Error(err)
	}
	t.Logf("needrestart reports %+v", why)
}

// TestNeedrestartRunsRarely: a run costs seconds of CPU time, and the agent
// checks often. After an error needrestart runs again.
func TestNeedrestartRunsRarely(t *testing.T) {
	runs := filepath.Join(t.TempDir(), "runs")
	fakeNeedrestart(t, "echo >>"+runs+"; [ -s "+runs+".broken ] && exit 3; echo NEEDRESTART-KSTA: 2")
	n := &needrestart{log: slog.New(slog.DiscardHandler)}
	ask := func(wantRuns int, fails bool) {
		t.Helper()
		r, err := n.Wanted(t.Context())
		if (err != nil) != fails || (r.Why == "") != fails {
			t.Errorf("Wanted returned %+v, %v, want an error: %t", r, err, fails)
		}
		if b, err := os.ReadFile(runs); err != nil || len(b) != wantRuns {
			t.Errorf("needrestart ran %d times, want %d: %v", len(b), wantRuns, err)
		}
	}
	ask(1, false)
	ask(1, false)
	n.since = n.since.Add(-cacheTTL)
	if err := os.WriteFile(runs+".broken", []byte("x"), 0o644); err != nil {
		t.Fatal(err)
	}
	ask(2, true)
	ask(3, true)
}

func reasonsOf(requests []Request) (reasons []string) {
	for _, r := range requests {
		reasons = append(reasons, r.Why)
	}
	return reasons
}

// TestSources: each reason names its source. A source that fails neither
// requests a reboot nor hides other requests.
func TestSources(t *testing.T) {
	fakeNeedrestart(t, "exit 3")
	file := filepath.Join(t.TempDir(), "reboot-required")
	s := New(&config.Config{Triggers: config.Triggers{SentinelFile: file, SentinelCommand: []string{"sh", "-c", "echo yes; exit $A"}, Needrestart: true}}, boot.Tracker{}, slog.New(slog.DiscardHandler))
	for _, c := range []struct {
		status  string
		file    bool
		reasons []string
	}{
		{"1", false, nil},
		{"0", false, []string{"sentinel command sh: yes"}},
		{"1", true, []string{"sentinel file " + file + ": it exists"}},
		{"0", true, []string{"sentinel file " + file + ": it exists", "sentinel command sh: yes"}},
	} {
		t.Setenv("A", c.status)
		if c.file {
			hosttest.Write(t, file, "")
		}
		requests, err := s.Wanted(t.Context())
		reasons := reasonsOf(requests)
		if !slices.Equal(reasons, c.reasons) || err == nil || err.Error() != "trigger: needrestart: exit code 3" {
			t.Errorf("%+v: Wanted returned %q, %v", c, reasons, err)
		}
	}
	ctx, cancel := context.WithCancel(t.Context())
	cancel()
	s.Listen(ctx) // returns, because no source signals changes
}
