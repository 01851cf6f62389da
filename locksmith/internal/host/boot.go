package host

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/coordd/coordd/locksmith/internal/host/bus"
	"github.com/coordd/coordd/locksmith/internal/systemd"
	"github.com/coordd/coordd/recipes/input"
)

// A soft reboot keeps the kernel, and with it the boot id. systemd counts soft reboots since
// version 256. On systemd 254 and 255 the host counts those that it requests, in a file.

const softRebootsFile = "soft-reboots" // the kernel's boot id and the number

// boot is a boot of the kernel, with its soft reboots.
type boot struct {
	id     string
	soft   int64     // number of soft reboots
	last   time.Time // when the last one began; zero if systemd counts, because then it also knows the uptime
	byHost bool      // systemd does not count
}

// boot returns the current boot. If a command reboots the machine, there are no soft reboots.
func (h *Host) boot(ctx context.Context) (b boot, err error) {
	text, err := input.ReadFile(h.Settings.Machine.BootIDFile, input.MaxTextBytes)
	if err != nil {
		return b, fmt.Errorf("agent: read boot id: %w", err)
	}
	b.id = strings.TrimSpace(string(text))
	if b.id == "" {
		return b, fmt.Errorf("agent: read boot id: %s is empty", h.Settings.Machine.BootIDFile)
	}
	if len(h.Settings.Reboot.Command) > 0 {
		return b, nil
	}
	if b.soft, err = (systemd.Manager{}).SoftReboots(ctx); err != nil {
		return b, fmt.Errorf("agent: find out the number of soft reboots: %w", err)
	}
	if b.soft >= 0 {
		return b, nil
	}
	counted := boot{byHost: true}
	text, counted.last, _ = h.StateDir.Read(softRebootsFile) // without the file there is no text
	if _, err := fmt.Sscan(string(text), &counted.id, &counted.soft); err != nil || counted.id != b.id {
		return boot{id: b.id, byHost: true}, nil // there was none in this boot
	}
	return counted, nil
}

// BootID returns the kernel's boot id, with the number of soft reboots, or of reboots of a container, if there were any.
func (h *Host) BootID(ctx context.Context) (string, error) {
	b, err := h.boot(ctx)
	if err != nil {
		return "", err
	}
	if b.soft == 0 || b.byHost { // a soft reboot that systemd counts changes its start, too
		if n := h.containerReboots(ctx, b.id); n > 0 {
			b.id = fmt.Sprintf("%s~%d", b.id, n)
		}
	}
	if b.soft == 0 {
		return b.id, nil
	}
	if b.byHost {
		down, err := h.IsShuttingDown(ctx)
		if err != nil {
			return "", fmt.Errorf("agent: find out the number of soft reboots: %w", err)
		}
		if down {
			return "", errors.New("agent: find out the number of soft reboots: a soft reboot is in progress")
		}
	}
	return fmt.Sprintf("%s+%d", b.id, b.soft), nil
}

// softReboot requests a soft reboot. If the host counts, it does so before the request: the
// agent does not see the end of its machine. A count too many is harmless, since the agent then
// takes a restart of itself for a return.
func (h *Host) softReboot(ctx context.Context) error {
	b, err := h.boot(ctx)
	if err != nil {
		return err
	}
	if b.byHost {
		if err := h.StateDir.Write(softRebootsFile, fmt.Sprintln(b.id, b.soft+1)); err != nil {
			return fmt.Errorf("agent: count the soft reboot: %w", err)
		}
	}
	err = h.Logind.Reboot(ctx, h.Settings.Reboot.Timeout, true)
	if b.byHost && err != nil && ctx.Err() == nil && !errors.Is(err, bus.ErrUncertain) {
		return errors.Join(err, h.StateDir.Write(softRebootsFile, fmt.Sprintln(b.id, b.soft)))
	}
	return err
}

// askSoftReboots forbids soft reboots that nobody counts. After one, the agent would request the next.
func (h *Host) askSoftReboots(ctx context.Context) ([]string, error) {
	if n, err := (systemd.Manager{}).SoftReboots(ctx); n >= 0 {
		return nil, err
	}
	return []string{"this systemd does not count soft reboots: use systemd 256, or set STATE_DIRECTORY as locksmithd.service does"}, nil
}

// Uptime is that of systemd, or the time since a soft reboot that the host has counted.
func (h *Host) Uptime(ctx context.Context) (time.Duration, error) {
	if b, err := h.boot(ctx); err == nil && !b.last.IsZero() {
		return max(0, time.Since(b.last)), nil
	}
	return systemdUptime(ctx)
}

func systemdUptime(ctx context.Context) (time.Duration, error) {
	started, err := systemd.Manager{}.Started(ctx)
	if err != nil {
		return 0, fmt.Errorf("read the boot time: %w", err)
	}
	if started == 0 || started > monotonic() {
		return 0, errors.New("read the boot time: systemd reports no start time")
	}
	return monotonic() - started, nil
}
