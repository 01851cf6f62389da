package main

import (
	"context"
	"errors"

	"github.com/spf13/cobra"

	"github.com/coordd/coordd/locksmith/app"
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
It hands over the services that run under lock-leader@, and fails if one of them needs this machine.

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
				result, err := s.machine.Reboot(cmd.Context(), s.fleet(), reason)
				if errors.Is(err, app.ErrNotRebooted) {
					return s.explain("rebooting", err)
				}
				return s.print(result, err)
			})
		},
	}
	cmd.Flags().StringVar(&reason, "reason", "", "reason, shown in the history")
	return cmd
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
			if err := app.SendNeedReboot(ctx); err != nil {
				return &failure{text: "Error sending need-reboot: " + err.Error()}
			}
			return s.say(map[string]bool{"sent": true}, "")
		},
	}
}
