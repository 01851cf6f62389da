package daemon

import (
	"log/slog"
	"strings"
	"testing"
	"time"

	"github.com/coordd/coordd/coordd/coorddtest"
	"github.com/coordd/coordd/e2e/testenv"
	"github.com/coordd/coordd/locksmith/config"
	"github.com/coordd/coordd/locksmith/internal/reason"
)

// TestMissingPrograms checks that the agent finds a missing hook before the
// machine takes a slot and warns users.
func TestMissingPrograms(t *testing.T) {
	var c config.Config
	c.Defaults()
	c.Hooks.Before = [][]string{{"true"}, {"/no/such/drain", "--now"}}
	c.Health.Exec = [][]string{{"no-such-selftest"}}
	got := strings.Join(missingPrograms(&c), "\n")
	if want := "hooks.before[1]: exec: \"/no/such/drain\": stat /no/such/drain: no such file or directory\n" +
		"health.exec[0]: exec: \"no-such-selftest\": executable file not found in $PATH"; got != want {
		t.Errorf("the error is %q, want %q", got, want)
	}
}

// TestQuorumWithoutASlot checks that a machine that takes no slot can still
// check the quorum of the store.
func TestQuorumWithoutASlot(t *testing.T) {
	var c config.Config
	c.Defaults()
	c.Strategy, c.Machine.ID, c.Store.Endpoints = config.StrategyReboot, "m1", []string{coorddtest.Start(t)}
	for _, quorum := range []bool{true, false} {
		c.Blockers = config.Blockers{Quorum: quorum, Timeout: time.Minute}
		p, err := newAgentSetup(&c, discardLog(), nil, openStore)
		if err != nil {
			t.Fatal(err)
		}
		why := p.host.Quorum(t.Context())
		if quorum != (len(why) == 1 && strings.Contains(why[0].String(), "no quorum")) || quorum != (p.host.Store != nil) || p.Group != nil {
			t.Errorf("quorum %t: blocked by %v; client %v, group %v", quorum, why, p.host.Store, p.Group)
		}
		if p.host.Store != nil {
			p.host.Store.Close()
		}
	}
}

func TestStrategyOffSaysHowToLeaveTheGroup(t *testing.T) {
	var loaded config.Loaded
	c := &loaded.Config
	c.Defaults()
	c.Strategy, c.Machine.Group, c.Machine.Hostname = config.StrategyOff, "web", "web-1"

	var log strings.Builder
	testenv.Must(t, Run(t.Context(), config.Input{}, &loaded, "test", slog.New(slog.NewTextHandler(&log, nil))))
	if want := "locksmithctl --group web forget web-1"; !strings.Contains(log.String(), want) {
		t.Errorf("the log is %q, want %q", &log, want)
	}
}

func TestCheckNamesTheUnitThatTheAgentWaitsFor(t *testing.T) {
	var c config.Config
	c.Defaults()
	c.Strategy, c.Machine.ID, c.Blockers.Quorum = config.StrategyReboot, "m1", false
	p, err := newAgentSetup(&c, discardLog(), nil, openStore)
	testenv.Must(t, err)

	for code, want := range map[reason.Code]string{
		reason.Unhealthy:   "health     at the agent's last check: nginx.service\n",
		reason.Stabilizing: "",
	} {
		var out strings.Builder
		p.checkHealth(t.Context(), sayTo(&out), reason.List{reason.New(code, "nginx.service")})
		got := out.String()
		if want == "" && strings.Contains(got, "nginx") || want != "" && (!strings.Contains(got, want) || strings.Contains(got, "pass")) {
			t.Errorf("with the reason %s, check prints %q", code, got)
		}
	}
}
