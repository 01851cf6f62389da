package host

import (
	"cmp"
	"context"
	"fmt"
	"time"

	"github.com/coordd/coordd/cmd/internal/locksmith/command"
	"github.com/coordd/coordd/cmd/internal/locksmith/config"
	"github.com/coordd/coordd/locksmith/line"
)

// Reason is one reason not to reboot now.
type Reason struct{ Blocker, Why string }

func (r Reason) String() string { return r.Blocker + ": " + r.Why }

const (
	maxReasons = 10  // of one blocker
	maxReason  = 500 // bytes
)

// Blocks asks all blockers what forbids a reboot now. A blocker that fails or exceeds its
// timeout forbids it too. Logged-in users who only delay a reboot are not a blocker.
//
// The blockers run at once, except for the quorum: it comes last, because a member may fail while the others run.
func (h *Host) Blocks(ctx context.Context) []Reason {
	c := &h.Settings.Blockers
	var all probes
	if c.Inhibitors {
		all.add("inhibitor", h.askInhibitors)
	}
	if c.Users.Block && c.Users.Grace == 0 {
		all.add("users", h.askUsers)
	}
	if c.MinUptime > 0 {
		all.add("uptime", h.askUptime)
	}
	for _, argv := range c.Commands {
		all.add("command", func(ctx context.Context) ([]string, error) { return askProgram(ctx, argv) })
	}
	if c.Prometheus.URL != "" {
		all.add("prometheus", h.askPrometheus)
	}
	if c.Alertmanager.URL != "" {
		all.add("alertmanager", h.askAlertmanager)
	}
	if h.Settings.Kubernetes.IsUsed() {
		all.add("kubernetes", h.node().askBlockers)
	}
	if h.Settings.Reboot.Method == config.MethodSoftReboot && h.StateDir == "" {
		all.add("soft-reboot", h.askSoftReboots)
	}
	reasons := all.reasons(ctx, c.Timeout)
	for _, r := range h.Quorum(ctx) {
		reasons = append(reasons, Reason{string(r.Code), r.Detail})
	}
	return reasons
}

func (all probes) reasons(ctx context.Context, timeout time.Duration) (reasons []Reason) {
	all.run(ctx, len(all), timeout)
	for _, p := range all {
		if more := len(p.found) - maxReasons; more > 0 {
			p.found = append(p.found[:maxReasons], fmt.Sprintf("and %d more", more))
		}
		for _, why := range p.found {
			reasons = append(reasons, Reason{p.name, line.Of(why, maxReason)})
		}
		if p.err != nil {
			reasons = append(reasons, Reason{p.name, "no answer, so it blocks: " + line.Of(p.err.Error(), maxReason)})
		}
	}
	return reasons
}

// askInhibitors asks logind for locks that block a shutdown. logind checks them too, but
// before systemd 257 it lets root ignore at least root's own locks.
func (h *Host) askInhibitors(ctx context.Context) (why []string, err error) {
	held, err := h.Inhibitors(ctx)
	for _, i := range held {
		why = append(why, fmt.Sprintf("%s (pid %d) blocks shutdown: %s", cmp.Or(i.Who, "somebody"), i.PID, cmp.Or(i.Why, "no reason given")))
	}
	return why, err
}

// askUsers asks logind for logged-in users. They block a reboot until they log out.
func (h *Host) askUsers(ctx context.Context) (why []string, err error) {
	sessions, err := h.Sessions(ctx)
	for _, s := range sessions {
		why = append(why, s.String()+" is logged in")
	}
	return why, err
}

// askUptime blocks a machine that was booted a short time ago. The reason does not change
// from one check to the next, so that the agent logs it once.
func (h *Host) askUptime(ctx context.Context) ([]string, error) {
	minUptime := h.Settings.Blockers.MinUptime
	if uptime, err := systemdUptime(ctx); err != nil || uptime >= minUptime {
		return nil, err
	}
	return []string{fmt.Sprintf("the last boot was less than %v ago", minUptime)}, nil
}

// exitNo is the exit code with which a blocker or a trigger says no. 0 says yes, and every other code is a failure.
const exitNo = 1

// askProgram runs a program of the operator. Exit code 0 allows the reboot, 1 forbids it,
// and the first line of output says why.
func askProgram(ctx context.Context, argv []string) ([]string, error) {
	r, err := command.Run(ctx, argv, command.Options{})
	switch {
	case err != nil, r.ExitCode == 0:
		return nil, err
	case r.ExitCode == exitNo:
		return []string{argv[0] + ": " + cmp.Or(r.FirstLine(), "no reason given")}, nil
	}
	return nil, fmt.Errorf("%s: %w", argv[0], r.ExitError())
}
