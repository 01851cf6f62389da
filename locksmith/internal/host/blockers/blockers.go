// Package blockers asks what forbids a reboot of this machine now.
//
// A blocker is one source of such reasons: logged-in users, logind's inhibitors, a boot that has not ended, a short uptime, a program of
// the operator, alerts, or pods. One that gives no answer forbids the reboot too. Package rules says which entry points obey
// which blocker.
package blockers

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/coordd/coordd/locksmith/config"
	"github.com/coordd/coordd/locksmith/internal/host/alerts"
	"github.com/coordd/coordd/locksmith/internal/host/boot"
	"github.com/coordd/coordd/locksmith/internal/host/bus"
	"github.com/coordd/coordd/locksmith/internal/host/checks"
	"github.com/coordd/coordd/locksmith/internal/host/command"
	"github.com/coordd/coordd/locksmith/internal/host/filelock"
	"github.com/coordd/coordd/locksmith/internal/host/kubernetes"
	"github.com/coordd/coordd/locksmith/internal/host/statedir"
	"github.com/coordd/coordd/locksmith/internal/pipeline/rules"
	"github.com/coordd/coordd/locksmith/internal/reason"
	"github.com/coordd/coordd/locksmith/internal/systemd"
	"github.com/coordd/coordd/locksmith/line"
	"github.com/coordd/coordd/recipes/human"
)

const (
	maxReasons = 10  // of one blocker
	maxReason  = 500 // bytes
)

// Blockers are those that the settings turn on. Asking them changes nothing, so several goroutines may do that.
type Blockers struct {
	Settings *config.Config
	StateDir statedir.Dir
}

// Blocks asks the blockers of some rules at once what forbids a reboot now. A blocker that fails or exceeds its
// timeout forbids it too. Logged-in users who only delay a reboot are not a blocker.
func (b Blockers) Blocks(ctx context.Context, asked []rules.Rule) reason.List {
	c := &b.Settings.Blockers
	var all checks.Probes
	add := func(code reason.Code, ask func(context.Context) ([]string, error)) {
		if rule := rules.Of(code); rule == "" || slices.Contains(asked, rule) { // no way may pass a blocker without a rule
			all.Add(string(code), ask)
		}
	}
	if c.Users.Block && c.Users.Grace == 0 {
		add(reason.Users, func(ctx context.Context) ([]string, error) { return askUsers(ctx, bus.Person{}) })
	}
	add(reason.Uptime, b.askBoot)
	if c.MinUptime > 0 {
		add(reason.Uptime, b.askUptime)
	}
	for _, argv := range c.Commands {
		add(reason.Command, func(ctx context.Context) ([]string, error) { return askProgram(ctx, argv) })
	}
	if c.Prometheus.URL != "" {
		add(reason.Prometheus, func(ctx context.Context) ([]string, error) { return alerts.AskPrometheus(ctx, &c.Prometheus) })
	}
	if c.Alertmanager.URL != "" {
		add(reason.Alertmanager, func(ctx context.Context) ([]string, error) { return alerts.AskAlertmanager(ctx, &c.Alertmanager) })
	}
	if b.Settings.Kubernetes.IsUsed() {
		add(reason.Kubernetes, kubernetes.Local(b.Settings, b.StateDir).AskBlockers)
	}
	if b.Settings.Reboot.Method == config.MethodSoftReboot && b.StateDir == "" {
		add(reason.SoftReboot, askSoftReboots)
	}
	reasons := askAll(ctx, all, c.Timeout)
	if c.Inhibitors && slices.Contains(asked, rules.Inhibitors) {
		return append(Inhibitors(ctx, c.Timeout), reasons...)
	}
	return reasons
}

// askAll asks all blockers at the same time.
func askAll(ctx context.Context, all checks.Probes, timeout time.Duration) (reasons reason.List) {
	all.Run(ctx, len(all), timeout)
	for _, p := range all {
		reasons = append(reasons, answerOf(reason.Code(p.Name), p.Found, p.Err)...)
	}
	return reasons
}

// answerOf returns the answer of one blocker. It begins with the first maxReasons of found.
func answerOf(code reason.Code, found []string, err error) (reasons reason.List) {
	if more := len(found) - maxReasons; more > 0 {
		found = append(found[:maxReasons], fmt.Sprintf("and %d more", more))
	}
	for _, why := range found {
		reasons = append(reasons, reason.New(code, line.Of(why, maxReason)))
	}
	if err != nil {
		reasons = append(reasons, reason.New(code, "no answer, so it blocks: "+line.Of(err.Error(), maxReason)))
	}
	return reasons
}

// Inhibitors asks logind for locks that block a shutdown. logind checks them too, but
// before systemd 257 it lets root ignore at least root's own locks. A package manager that
// runs counts as such a lock, although dpkg takes none.
func Inhibitors(ctx context.Context, timeout time.Duration) reason.List {
	ctx, cancel := human.WithTimeout(ctx, timeout)
	defer cancel()
	held, err := bus.Logind{}.Inhibitors(ctx)
	var why []string
	for _, i := range held {
		why = append(why, fmt.Sprintf("%s (pid %d) blocks shutdown: %s", cmp.Or(i.Who, "somebody"), i.PID, cmp.Or(i.Why, "no reason given")))
	}
	reasons := answerOf(reason.Inhibitor, why, err)
	for i := range min(len(held), maxReasons) {
		reasons[i].Subject = line.Of(cmp.Or(held[i].Who, "somebody"), maxReason)
	}
	if lock := filelock.HeldPackageLock("/"); lock != "" {
		reasons = append(reasons, reason.Reason{Code: reason.Inhibitor, Subject: lock, Detail: "a package manager holds " + lock})
	}
	return reasons
}

// UsersBesides is the blocker for logged-in users, without the sessions of one person.
func UsersBesides(ctx context.Context, timeout time.Duration, person bus.Person) reason.List {
	ctx, cancel := human.WithTimeout(ctx, timeout)
	defer cancel()
	why, err := askUsers(ctx, person)
	return answerOf(reason.Users, why, err)
}

// askUsers asks logind for logged-in users. They block a reboot until they log out.
func askUsers(ctx context.Context, except bus.Person) (why []string, err error) {
	sessions, err := bus.Logind{}.Sessions(ctx)
	for _, s := range except.Others(sessions) {
		why = append(why, s.String()+" is logged in")
	}
	return why, err
}

// maxBootWait limits the wait for the end of a boot. Some boots never end, and such a machine needs its reboots too.
const maxBootWait = 15 * time.Minute

// askBoot blocks while systemd is still starting the machine. A reboot would cut off what runs only once, such as cloud-init.
func (b Blockers) askBoot(ctx context.Context) ([]string, error) {
	// No setting turns this blocker off, and the agent also runs without systemd. So only a systemd that hangs blocks by its silence.
	state, err := systemd.Manager{}.SystemState(ctx)
	if err != nil {
		return nil, context.Cause(ctx)
	}
	if !state.IsBooting() {
		return nil, nil
	}

	uptime, err := boot.Tracker{Settings: b.Settings, StateDir: b.StateDir}.Uptime(ctx)
	if err != nil || uptime >= maxBootWait {
		return nil, err
	}

	why := fmt.Sprintf("the reboot waits up to %v for the boot to end", human.Duration(maxBootWait))
	return []string{why + boot.AwaitedJobs(ctx)}, nil
}

// askUptime blocks a machine that was booted a short time ago. The reason does not change
// from one check to the next, so that the agent logs it once.
func (b Blockers) askUptime(ctx context.Context) ([]string, error) {
	minUptime := b.Settings.Blockers.MinUptime
	if uptime, err := boot.SystemdUptime(ctx); err != nil || uptime >= minUptime {
		return nil, err
	}
	return []string{fmt.Sprintf("the last boot was less than %v ago", human.Duration(minUptime))}, nil
}

// exitNo is the exit code with which a program forbids a reboot. 0 allows it, and every other code is a failure.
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

// askSoftReboots forbids soft reboots that nobody counts. After one, the agent would request the next.
func askSoftReboots(ctx context.Context) ([]string, error) {
	if n, err := (systemd.Manager{}).SoftReboots(ctx); n >= 0 {
		return nil, err
	}
	return []string{"this systemd does not count soft reboots: use systemd 256, or set STATE_DIRECTORY as locksmithd.service does"}, nil
}
