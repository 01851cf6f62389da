package main

import (
	"context"
	"errors"

	"github.com/spf13/cobra"

	"github.com/coordd/coordd/cmd/internal/locksmith/action"
	"github.com/coordd/coordd/cmd/internal/locksmith/bus"
	"github.com/coordd/coordd/cmd/internal/locksmith/host"
	"github.com/coordd/coordd/locksmith/pipeline"
)

func newRebootCommand(s *session) *cobra.Command {
	var reason string
	cmd := &cobra.Command{
		Use:   "reboot",
		Short: "Take a slot for this machine and reboot it",
		Long: `reboot takes a slot for this machine and reboots it at once. It obeys the limits and the pause of the
machine's group, block inhibitors, and the quorum of a store with three or more members. Of windows, other
blockers, canaries and rollouts it only warns, unless the agent's setting commands.obey names them.
The hooks before a reboot do not run: drain the machine first. If logind refuses, it releases the slot.

After the reboot locksmithd releases the slot when the machine is healthy. Without locksmithd, run
'locksmithctl unlock'. To reboot a machine again that is back but not healthy, run
'systemctl reboot': the machine still has its slot.`,
		Example: `  locksmithctl reboot
  locksmithctl reboot --reason 'a new disk' --dry-run`,
		Args: cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			if s.euid() != 0 && !s.dryRun {
				return &failure{text: "Must be root to initiate reboot."}
			}
			return s.connected(cmd, "locking", func() error {
				s.warnIfEmpty()
				return s.reboot(reason)
			})
		},
	}
	cmd.Flags().StringVar(&reason, "reason", "", "reason, shown in the history")
	return cmd
}

func (s *session) reboot(note string) error {
	why := "locksmithctl reboot by " + operator()
	if note != "" {
		why += ": " + note
	}
	slot, err := s.machine().Reboot(s.cmd.Context(), why)
	switch {
	case err != nil:
		return s.rebootFailure(err)
	case s.dryRun:
		return s.say(slot.Record, "Would take a slot for %s and reboot it, without the hooks before a reboot.\n", slot.Record.ID)
	}
	return s.sayLocked(slot)
}

func (s *session) rebootFailure(err error) error {
	stayedUp, hadSlot := errors.AsType[*action.RebootError](err)
	_, isRefused := errors.AsType[*pipeline.RefusedError](err)
	switch {
	case errors.Is(err, action.ErrClone):
		return &failure{text: "Error locking: " + err.Error() + ".",
			hint: "Each machine needs its own id: see machine-id(5). If it is this machine, run: " + s.unlockCommand()}
	case errors.Is(err, action.ErrNotVerified):
		return &failure{text: "Error rebooting: " + err.Error() + ".",
			hint: "It still has its slot. To reboot it again, run 'systemctl reboot'; locksmithd releases the slot when the machine is healthy."}
	case errors.Is(err, bus.ErrUncertain):
		return &failure{text: "Error rebooting: " + err.Error(),
			hint: "The machine may still shut down, so it keeps its slot. If it stays up, run: " + s.unlockCommand()}
	case hadSlot && stayedUp.Kept != nil:
		return &failure{text: "Error rebooting: " + err.Error(), hint: "The slot was not released: " + stayedUp.Kept.Error() + "\nRun: " + s.unlockCommand()}
	case hadSlot, isRefused:
		return s.explain("rebooting", err)
	}
	return err
}

func newSendNeedRebootCommand(s *session) *cobra.Command {
	return &cobra.Command{
		Use:   "send-need-reboot",
		Short: "Request a reboot from the agent of this machine",
		Long: `send-need-reboot sends update_engine's signal that an update needs a reboot. locksmithd receives it if
triggers.update_engine is true, and remembers it until it ends. The command does not know whether an
agent received the signal. It needs root.`,
		Example: `  locksmithctl send-need-reboot`,
		Args:    cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			if s.dryRun {
				return s.say(map[string]bool{"sent": false}, "Would request a reboot.\n")
			}
			ctx, cancel := context.WithTimeout(cmd.Context(), s.client.Timeout)
			defer cancel()
			if err := host.SendNeedReboot(ctx); err != nil {
				return &failure{text: "Error sending need-reboot: " + err.Error()}
			}
			return s.say(map[string]bool{"sent": true}, "")
		},
	}
}
