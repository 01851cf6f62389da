// Package boot tells one boot of this machine from the next, so that an agent knows whether its reboot has happened.
//
// A boot is also what follows a soft reboot, or the reboot of a container. Neither changes the kernel's boot id, so the boot ID of
// this package adds their numbers to it.
package boot

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"strings"
	"time"

	"github.com/coordd/coordd/locksmith/config"
	"github.com/coordd/coordd/locksmith/internal/host/bus"
	"github.com/coordd/coordd/locksmith/internal/host/statedir"
	"github.com/coordd/coordd/locksmith/internal/systemd"
	"github.com/coordd/coordd/locksmith/line"
	"github.com/coordd/coordd/recipes/input"
)

// A soft reboot keeps the kernel, and with it the boot id. systemd counts soft reboots since
// version 256. On systemd 254 and 255 the tracker counts those that it requests, in a file.

const softRebootsFile = "soft-reboots" // the kernel's boot id and the number

// Tracker follows the boots of this machine.
type Tracker struct {
	Settings *config.Config
	StateDir statedir.Dir // for the counts that systemd does not keep
	Log      *slog.Logger
}

// boot is a boot of the kernel, with its soft reboots.
type boot struct {
	id        string
	soft      int64     // number of soft reboots
	last      time.Time // when the last one began; zero if systemd counts, because then it also knows the uptime
	byTracker bool      // systemd does not count
}

// current returns the current boot. If a command reboots the machine, there are no soft reboots.
func (t Tracker) current(ctx context.Context) (b boot, err error) {
	text, err := input.ReadFile(t.Settings.Machine.BootIDFile, input.MaxTextBytes)
	if err != nil {
		return b, fmt.Errorf("agent: read boot id: %w", err)
	}
	b.id = strings.TrimSpace(string(text))
	if b.id == "" {
		return b, fmt.Errorf("agent: read boot id: %s is empty", t.Settings.Machine.BootIDFile)
	}
	if len(t.Settings.Reboot.Command) > 0 {
		return b, nil
	}
	if b.soft, err = (systemd.Manager{}).SoftReboots(ctx); err != nil {
		return b, fmt.Errorf("agent: find out the number of soft reboots: %w", err)
	}
	if b.soft >= 0 {
		return b, nil
	}
	counted := boot{byTracker: true}
	text, counted.last, _ = t.StateDir.Read(softRebootsFile) // without the file there is no text
	if _, err := fmt.Sscan(string(text), &counted.id, &counted.soft); err != nil || counted.id != b.id {
		return boot{id: b.id, byTracker: true}, nil // there was none in this boot
	}
	return counted, nil
}

// BootID returns the kernel's boot id, with the number of soft reboots, or of reboots of a container, if there were any.
func (t Tracker) BootID(ctx context.Context) (string, error) {
	b, err := t.current(ctx)
	if err != nil {
		return "", err
	}
	if b.soft == 0 || b.byTracker { // a soft reboot that systemd counts changes its start, too
		if n := t.containerReboots(ctx, b.id); n > 0 {
			b.id = fmt.Sprintf("%s~%d", b.id, n)
		}
	}
	if b.soft == 0 {
		return b.id, nil
	}
	if b.byTracker {
		down, err := bus.Logind{}.IsShuttingDown(ctx)
		if err != nil {
			return "", fmt.Errorf("agent: find out the number of soft reboots: %w", err)
		}
		if down {
			return "", errors.New("agent: find out the number of soft reboots: a soft reboot is in progress")
		}
	}
	return fmt.Sprintf("%s+%d", b.id, b.soft), nil
}

// SoftReboot requests a soft reboot. If the tracker counts, it does so before the request: the
// agent does not see the end of its machine. A count too many is harmless, since the agent then
// takes a restart of itself for a return.
func (t Tracker) SoftReboot(ctx context.Context) error {
	b, err := t.current(ctx)
	if err != nil {
		return err
	}
	if b.byTracker {
		if err := t.StateDir.Write(softRebootsFile, fmt.Sprintln(b.id, b.soft+1)); err != nil {
			return fmt.Errorf("agent: count the soft reboot: %w", err)
		}
	}
	err = bus.Logind{}.Reboot(ctx, t.Settings.Reboot.Timeout, true)
	if b.byTracker && err != nil && ctx.Err() == nil && !errors.Is(err, bus.ErrUncertain) {
		return errors.Join(err, t.StateDir.Write(softRebootsFile, fmt.Sprintln(b.id, b.soft)))
	}
	return err
}

// Uptime is that of systemd, or the time since a soft reboot that the tracker has counted.
func (t Tracker) Uptime(ctx context.Context) (time.Duration, error) {
	if b, err := t.current(ctx); err == nil && !b.last.IsZero() {
		return max(0, time.Since(b.last)), nil
	}
	return SystemdUptime(ctx)
}

// SystemdUptime returns the time since systemd has started.
func SystemdUptime(ctx context.Context) (time.Duration, error) {
	started, err := systemd.Manager{}.Started(ctx)
	if err != nil {
		return 0, fmt.Errorf("read the boot time: %w", err)
	}
	if started == 0 || started > monotonic() {
		return 0, errors.New("read the boot time: systemd reports no start time")
	}
	return monotonic() - started, nil
}

// AwaitedJobs returns the end of a message about a boot that has not ended, such as "; systemd is waiting for rc-local.service".
// It is "" if no job is running.
func AwaitedJobs(ctx context.Context) string {
	const maxNamed = 5
	units, _ := systemd.Manager{}.RunningJobs(ctx) // the message is true without them
	if len(units) == 0 {
		return ""
	}

	slices.Sort(units)
	return "; systemd is waiting for " + line.Few(units, ", ", maxNamed)
}
