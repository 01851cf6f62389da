package blockers

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"strings"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/coordd/coordd/locksmith/config"
	"github.com/coordd/coordd/locksmith/internal/host/bus"
	"github.com/coordd/coordd/locksmith/internal/host/bus/bustest"
	"github.com/coordd/coordd/locksmith/internal/host/checks"
	"github.com/coordd/coordd/locksmith/internal/host/hosttest"
	"github.com/coordd/coordd/locksmith/internal/pipeline/rules"
	"github.com/coordd/coordd/locksmith/internal/reason"
)

// blocks returns the reasons of all blockers of a configuration.
func blocks(t *testing.T, c config.Blockers) []string {
	c.Timeout = cmp.Or(c.Timeout, time.Minute)
	all := Blockers{Settings: &config.Config{Blockers: c}}
	return hosttest.Texts(all.Blocks(t.Context(), rules.All()))
}

// TestLogind uses logind's answers over the bus.
func TestLogind(t *testing.T) {
	l := bustest.StartLogind(t)
	c := config.Blockers{Inhibitors: true, Users: config.Users{Block: true}}
	hosttest.Expect(t, blocks(t, c))

	l.Set(func(s *bustest.State) {
		s.Inhibitors = []bus.Inhibitor{
			{What: "shutdown:sleep", Who: "apt", Why: "unattended upgrade", Mode: "block", PID: 412},
			{What: "shutdown", Who: "a \x1b[31mred\n one", Mode: "block", PID: 7},
			{What: "shutdown", Who: "later", Why: "a moment", Mode: "delay", PID: 8},
			{What: "sleep", Who: "player", Why: "a film", Mode: "block", PID: 9},
		}
	})
	l.SetSessions(
		bus.Session{ID: "1", UID: 1000, User: "anna", TTY: "tty1", Class: "user", State: "active"},
		bus.Session{ID: "2", UID: 1001, User: "ben", RemoteHost: "10.0.0.7", TTY: "pts/0", Class: "user", State: "online"},
		bus.Session{ID: "3", UID: 108, User: "gdm", Class: "greeter", State: "active"},
	)
	inhibited := []string{"inhibitor: apt (pid 412) blocks shutdown: unattended upgrade", "inhibitor: a [31mred one (pid 7) blocks shutdown: no reason given"}
	hosttest.Expect(t, blocks(t, c), append(inhibited, "users: anna on tty1 is logged in", "users: ben from 10.0.0.7 is logged in")...)

	c.Users.Grace = time.Minute // then Grace delays the reboot instead
	hosttest.Expect(t, blocks(t, c), inhibited...)
	hosttest.Expect(t, blocks(t, config.Blockers{}))

	l.Bus.Stop()
	c.Users.Grace = 0
	reasons := blocks(t, c)
	if len(reasons) != 2 {
		t.Errorf("without a bus the reasons are %q, want one for inhibitors and one for users", reasons)
	}
	for _, reason := range reasons {
		if !strings.Contains(reason, ": no answer, so it blocks: bus: ") {
			t.Errorf("without a bus the reason is %q", reason)
		}
	}
}

func TestMinUptime(t *testing.T) {
	var now unix.Timespec
	if err := unix.ClockGettime(unix.CLOCK_MONOTONIC, &now); err != nil {
		t.Fatal(err)
	}
	aMomentAgo := uint64(now.Nano()/1000 - 1)
	hosttest.StartSystemd(t, aMomentAgo)
	hosttest.Expect(t, blocks(t, config.Blockers{MinUptime: time.Hour}), "uptime: the last boot was less than 1h ago")
	hosttest.Expect(t, blocks(t, config.Blockers{MinUptime: time.Microsecond}))
	hosttest.Expect(t, blocks(t, config.Blockers{}))
}

func TestCommands(t *testing.T) {
	hang := `trap "" TERM; (trap "" TERM; sleep 600) & while :; do sleep 60; done`
	for name, c := range map[string]struct {
		argv []string
		want []string
	}{
		"allows the reboot":           {hosttest.Shell("echo all is well; exit 0"), nil},
		"forbids the reboot":          {hosttest.Shell("echo; echo a backup runs; echo more; exit 1"), []string{"command: /bin/sh: a backup runs"}},
		"forbids the reboot silently": {hosttest.Shell("echo on stderr >&2; exit 1"), []string{"command: /bin/sh: no reason given"}},
		"prints too much":             {hosttest.Shell("yes no | head -c 10000000; exit 1"), []string{"command: /bin/sh: no"}},
		"fails":                       {hosttest.Shell("echo no disk >&2; exit 2"), []string{"command: no answer, so it blocks: /bin/sh: exit code 2: no disk"}},
		"is missing":                  {[]string{"/nowhere/check"}, []string{"command: no answer, so it blocks: command: start: fork/exec /nowhere/check: no such file or directory"}},
		"crashes":                     {hosttest.Shell("kill -SEGV $$"), []string{"command: no answer, so it blocks: command: /bin/sh: signal: segmentation fault (core dumped)"}},
		"hangs":                       {hosttest.Shell(hang), []string{"command: no answer, so it blocks: command: /bin/sh did not finish: timed out after 100ms"}},
	} {
		t.Run(name, func(t *testing.T) {
			cfg := config.Blockers{Commands: [][]string{c.argv}}
			if name == "hangs" {
				cfg.Timeout = 100 * time.Millisecond
			}
			got := blocks(t, cfg)
			for i := range got {
				got[i] = strings.Replace(got[i], "fault (core dumped)", "fault", 1)
				c.want[i] = strings.Replace(c.want[i], "fault (core dumped)", "fault", 1)
			}
			hosttest.Expect(t, got, c.want...)
		})
	}
}

// meeting is a blocker that answers only after all blockers were asked.
type meeting struct {
	came chan struct{}
	all  chan struct{}
}

func (m meeting) ask(ctx context.Context) ([]string, error) {
	m.came <- struct{}{}
	select {
	case <-m.all:
		return nil, nil
	case <-ctx.Done():
		return nil, context.Cause(ctx)
	}
}

func TestAllAreAskedAtOnce(t *testing.T) {
	m := meeting{make(chan struct{}, 3), make(chan struct{})}
	all := checks.Probes{{Ask: m.ask}, {Ask: m.ask}, {Ask: m.ask}}
	go func() {
		for range 3 {
			<-m.came
		}
		close(m.all)
	}()
	if r := askAll(t.Context(), all, time.Minute); len(r) != 0 {
		t.Errorf("the blockers do not run at the same time: %v", r)
	}
}

// talk is a blocker with too many reasons and an error.
func talk(context.Context) (why []string, err error) {
	for i := range maxReasons + 3 {
		why = append(why, fmt.Sprint(i, " ", strings.Repeat("ä", 10*maxReason)))
	}
	return why, errors.New("one\ntwo")
}

func TestReasonsAreBounded(t *testing.T) {
	r := askAll(t.Context(), checks.Probes{{Name: string(reason.Command), Ask: talk}}, time.Minute)
	if len(r) != maxReasons+2 || r[maxReasons].String() != "command: and 3 more" || r[maxReasons+1].String() != "command: no answer, so it blocks: one two" {
		t.Errorf("the last reasons are %+v", r[min(len(r), maxReasons):])
	}
	for _, why := range r {
		if len(why.Detail) > maxReason || strings.ContainsRune(why.Detail, '\uFFFD') {
			t.Errorf("a reason has %d bytes or invalid UTF-8", len(why.Detail))
		}
	}
}
