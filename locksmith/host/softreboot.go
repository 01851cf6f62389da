package host

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/coordd/coordd/locksmith/bus"
)

// A soft reboot keeps the kernel, and with it the boot id. systemd counts soft reboots since
// version 256. On systemd 254 and 255 the host counts those that it requests, in a file.

const softRebootsFile = "soft-reboots" // the kernel's boot id and the number

// countSoftReboots returns the number of soft reboots of a boot, and when the last one began.
// That time is zero if systemd counts, because then it also knows the uptime. byHost is true
// if systemd does not count.
func (h *Host) countSoftReboots(ctx context.Context, bootID string) (n int64, last time.Time, byHost bool, err error) {
	if n, err = (bus.Systemd{}).SoftReboots(ctx); n >= 0 || err != nil {
		return n, time.Time{}, false, err
	}
	b, last, err := h.StateDir.Read(softRebootsFile)
	var of string
	if _, scanErr := fmt.Sscan(string(b), &of, &n); err != nil || scanErr != nil || of != bootID {
		return 0, time.Time{}, true, nil // there was none in this boot
	}
	return n, last, true, nil
}

// softReboot requests a soft reboot. If the host counts, it does so before the request: the
// agent does not see the end of its machine. A count too many is harmless, since the agent then
// takes a restart of itself for a return.
func (h *Host) softReboot(ctx context.Context) error {
	id, err := h.kernelBootID()
	if err != nil {
		return err
	}
	n, _, byHost, err := h.countSoftReboots(ctx, id)
	if err != nil {
		return err
	}
	count := func(n int64) error {
		if !byHost {
			return nil
		}
		return h.StateDir.Write(softRebootsFile, fmt.Sprintln(id, n))
	}
	if err := count(n + 1); err != nil {
		return fmt.Errorf("agent: count the soft reboot: %w", err)
	}
	err = h.Logind.Reboot(ctx, h.Settings.Reboot.Timeout, true)
	if err != nil && ctx.Err() == nil && !errors.Is(err, bus.ErrUncertain) {
		return errors.Join(err, count(n))
	}
	return err
}

// askSoftReboots forbids soft reboots that nobody counts. After one, the agent would request the next.
func (h *Host) askSoftReboots(ctx context.Context) ([]string, error) {
	if _, _, byHost, err := h.countSoftReboots(ctx, ""); !byHost {
		return nil, err
	}
	return []string{"this systemd does not count soft reboots: use systemd 256, or set STATE_DIRECTORY as locksmithd.service does"}, nil
}

// Uptime is that of systemd, or the time since a soft reboot that the host has counted.
func (h *Host) Uptime(ctx context.Context) (time.Duration, error) {
	id, err := h.kernelBootID()
	if err != nil {
		return 0, err
	}
	if _, last, _, err := h.countSoftReboots(ctx, id); err == nil && !last.IsZero() {
		return max(0, time.Since(last)), nil
	}
	return systemdUptime(ctx)
}

// withSoftReboots adds the number of soft reboots to a boot id.
func (h *Host) withSoftReboots(ctx context.Context, id string) (string, error) {
	n, _, byHost, err := h.countSoftReboots(ctx, id)
	if err == nil && n > 0 && byHost {
		var down bool
		if down, err = h.IsShuttingDown(ctx); down {
			err = errors.New("a soft reboot is in progress")
		}
	}
	if err != nil {
		return "", fmt.Errorf("agent: find out the number of soft reboots: %w", err)
	}
	if n > 0 {
		id = fmt.Sprintf("%s+%d", id, n)
	}
	return id, nil
}
