// Package host is the machine on which an agent runs: what requests its reboot, what forbids that,
// the operator's programs before and after it, the reboot itself, and the checks of its health.
// It only asks and acts. Package agent decides.
package host

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"os/exec"
	"strings"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/coordd/coordd/locksmith/internal/config"
	"github.com/coordd/coordd/locksmith/internal/host/bus"
	"github.com/coordd/coordd/locksmith/internal/host/command"
	"github.com/coordd/coordd/locksmith/internal/pipeline/handover"
	"github.com/coordd/coordd/locksmith/setting"
	"github.com/coordd/coordd/recipes/human"
)

// Host is this machine. logind or a program reboots it. Only one goroutine may use it, beside the
// one of Listen. Blocks and the health checks change nothing, and may run beside both.
type Host struct {
	bus.Logind // asks and warns logged-in users

	Settings *config.Config
	Store    *clientv3.Client // nil: there is none
	StateDir StateDir
	Log      *slog.Logger
	// Candidates tell the health checks which units are meant not to run here.
	Candidates handover.Candidates
	// Changed gets a value when a trigger signals that Wanted may have a new answer. Files and
	// commands do not signal changes.
	Changed chan struct{}

	engine      *updateEngine
	needrestart needrestart
	dnf         dnf
	claimant    claimant
	leaving     bool // logind's last answer was that a shutdown is in progress
}

// New returns the host of a valid configuration. store may be nil. A missing program is
// an error now, and not only when the machine has a slot.
func New(c *config.Config, store *clientv3.Client, state StateDir, log *slog.Logger) (*Host, error) {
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
	h := &Host{Settings: c, Store: store, StateDir: state, Log: log, Changed: make(chan struct{}, 1)}
	h.engine = &updateEngine{changed: h.Changed, log: log, signals: make(chan signal, maxQueuedSignals)}
	h.needrestart.log = log
	return h, errors.Join(f...)
}

// Reboot requests the reboot.
func (h *Host) Reboot(ctx context.Context) error {
	if len(h.Settings.Reboot.Command) > 0 {
		return h.runCommand(ctx)
	}
	if h.Settings.Reboot.Method == config.MethodSoftReboot {
		return h.softReboot(ctx)
	}
	return h.Logind.Reboot(ctx, h.Settings.Reboot.Timeout, false)
}

// runCommand treats the exit status as the answer. If the program was killed, the cause
// may be the shutdown, so the result is uncertain.
func (h *Host) runCommand(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, h.Settings.Reboot.Timeout)
	defer cancel()
	result, err := command.Run(ctx, h.Settings.Reboot.Command, command.Options{})
	if _, ok := errors.AsType[*fs.PathError](err); ok || errors.Is(err, exec.ErrNotFound) {
		return fmt.Errorf("agent: reboot: %w", err)
	}
	if err != nil {
		return fmt.Errorf("agent: reboot: %w: %w", bus.ErrUncertain, err)
	}
	if result.ExitCode != 0 {
		return fmt.Errorf("agent: reboot: %s: %w", h.Settings.Reboot.Command[0], result.ExitError())
	}
	return nil
}

// GoingDown asks logind. If a command reboots the machine, there may be no logind, so an
// error means no, unless logind has confirmed the shutdown: that ends logind too.
func (h *Host) GoingDown(ctx context.Context) (bool, error) {
	down, err := h.IsShuttingDown(ctx)
	switch {
	case err == nil:
		h.leaving = down
	case len(h.Settings.Reboot.Command) > 0 && !h.leaving:
		return false, nil
	}
	return down, err
}

// OtherShutdown tells operators about a shutdown that another program has scheduled, such as shutdown(8) or
// unattended-upgrades. It returns "" if there is none, or only the warning of an agent.
func (h *Host) OtherShutdown(ctx context.Context) (note string, err error) {
	kind, at, err := h.otherShutdown(ctx)
	if kind == "" {
		return "", err
	}
	return fmt.Sprintf("another program has scheduled a shutdown (%s) of this machine at %s, without a slot; to cancel it, run: shutdown -c",
		kind, human.Time(at)), nil
}

// ScheduledShutdown returns the time of the shutdown that [Host.OtherShutdown] tells about, or zero.
func (h *Host) ScheduledShutdown(ctx context.Context) (time.Time, error) {
	_, at, err := h.otherShutdown(ctx)
	return at, err
}

func (h *Host) otherShutdown(ctx context.Context) (kind string, at time.Time, err error) {
	kind, at, err = h.Scheduled(ctx)
	if strings.HasPrefix(kind, "dry-") {
		return "", time.Time{}, err
	}
	return kind, at, err
}
