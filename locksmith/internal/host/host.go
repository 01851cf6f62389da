// Package host is the machine on which an agent runs. It only asks and acts. Package agent decides.
//
// A [Host] joins the packages below this one, each of which has one job. It adds the reboot itself, the hooks, which are
// the operator's programs before and after it, and the claim of the store's member that runs here.
package host

import (
	"errors"
	"log/slog"
	"os/exec"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/coordd/coordd/locksmith/config"
	"github.com/coordd/coordd/locksmith/internal/host/alerts"
	"github.com/coordd/coordd/locksmith/internal/host/blockers"
	"github.com/coordd/coordd/locksmith/internal/host/boot"
	"github.com/coordd/coordd/locksmith/internal/host/bus"
	"github.com/coordd/coordd/locksmith/internal/host/checks"
	"github.com/coordd/coordd/locksmith/internal/host/statedir"
	"github.com/coordd/coordd/locksmith/internal/host/triggers"
	"github.com/coordd/coordd/locksmith/setting"
)

// Host is this machine. logind or a program reboots it. Only one goroutine may use it, beside the
// one of Listen. Blocks and the health checks change nothing, and may run beside both.
type Host struct {
	bus.Logind         // asks and warns logged-in users
	*triggers.Triggers // ask for a reboot
	blockers.Blockers  // forbid it
	alerts.Silencer    // keeps it from paging
	boot.Tracker       // tells that it has happened
	checks.Checker     // looks at the health

	// New gives these to the parts, so they must not change afterwards.
	Settings *config.Config
	Store    *clientv3.Client // nil: there is none
	StateDir statedir.Dir
	Log      *slog.Logger

	claimant claimant
	leaving  bool // logind's last answer was that a shutdown is in progress
}

// New returns the host of a valid configuration. store may be nil. A missing program is
// an error now, and not only when the machine has a slot.
func New(c *config.Config, store *clientv3.Client, state statedir.Dir, log *slog.Logger) (*Host, error) {
	if err := checkNeeds(c, store); err != nil {
		return nil, err
	}

	boots := boot.Tracker{Settings: c, StateDir: state, Log: log}
	return &Host{
		Triggers: triggers.New(c, boots, log),
		Blockers: blockers.Blockers{Settings: c, StateDir: state},
		Silencer: alerts.Silencer{Settings: &c.Silence},
		Tracker:  boots,
		Checker:  checks.Checker{Settings: c, StateDir: state},
		Settings: c,
		Store:    store,
		StateDir: state,
		Log:      log,
	}, nil
}

// checkNeeds returns an error for each setting whose program or store is missing.
func checkNeeds(c *config.Config, store *clientv3.Client) error {
	var f setting.Errors
	needs := func(name string, argv ...string) {
		if len(argv) > 0 {
			_, err := exec.LookPath(argv[0])
			f.Add(name, err)
		}
	}

	needs("triggers.sentinel_command", c.Triggers.SentinelCommand...)
	if c.Triggers.Needrestart {
		needs("triggers.needrestart", "needrestart")
	}
	if c.Triggers.DNF {
		needs("triggers.dnf", "dnf")
	}
	if c.Kubernetes.IsUsed() {
		needs("kubernetes", "kubectl")
	}
	f.If(c.Blockers.Quorum && store == nil, "blockers.quorum", "there is no store to ask")
	needs("reboot.command", c.Reboot.Command...)
	return errors.Join(f...)
}
