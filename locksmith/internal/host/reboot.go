package host

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os/exec"
	"strings"
	"time"

	"github.com/coordd/coordd/locksmith/config"
	"github.com/coordd/coordd/locksmith/internal/host/bus"
	"github.com/coordd/coordd/locksmith/internal/host/command"
	"github.com/coordd/coordd/recipes/human"
)

// Reboot requests the reboot.
func (h *Host) Reboot(ctx context.Context) error {
	if len(h.Settings.Reboot.Command) > 0 {
		return h.runCommand(ctx)
	}
	if h.Settings.Reboot.Method == config.MethodSoftReboot {
		return h.SoftReboot(ctx)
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
