package main

import (
	"context"
	"errors"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/coordd/coordd/locksmith/action"
)

func rebootCommand(f *pflag.FlagSet) command {
	var reason string
	addReason(f, &reason, "reason, shown in the history")
	force := addForce(f, "skip the drain, and only warn of blockers; shown in the history, and has no variable")
	return command{
		Use:   "reboot",
		Short: "Take a slot for this machine and reboot it",
		Long: `reboot takes a slot for this machine, and has locksmithd drain and reboot it now. It obeys the limits
and the pause of the machine's group, inhibitors, blockers, the services under lock-leader@, and the
quorum of a store with three or more members. Other logged-in users get their warning time; your own
logins do not count. Of windows, canaries and rollouts it only warns, unless the agent's setting
commands.obey names them.

The command waits until the machine goes down. If it is interrupted, or the drain fails, the machine
stays up and locksmithd undoes the drain. If locksmithd is not running, the command reboots the
machine itself, but fails if there are hooks to run before a reboot.

After the reboot locksmithd releases the slot when the machine is healthy. Without locksmithd, run
'locksmithctl unlock'. To reboot a machine again that is back but not healthy, run
'systemctl reboot': the machine still has its slot.`,
		Example: `  locksmithctl reboot
  locksmithctl reboot --reason 'a new disk' --dry-run`,
		Doing:     "locking",
		LinuxOnly: true,
		Group:     namesGroup,
		Args:      cobra.NoArgs,
		Check: func(r request) error {
			if r.euid() != 0 && !r.dryRun {
				return &failure{text: "Must be root to initiate reboot."}
			}
			return nil
		},
		Run: func(r request) error {
			r.machine.Force = *force
			return r.connect(func(r request) error { return reboot(r, reason) })
		},
	}
}

func reboot(r request, reason string) error {
	r.warnIfEmpty()

	m := r.connectedMachine()
	slot, err := m.Reboot(r.Ctx, caller(), reason)
	if err != nil {
		err = m.ExplainReboot(err)
		if errors.Is(err, action.ErrNotRebooted) { // other errors are about the slot, and begin with "Error locking"
			return r.explain("rebooting", err)
		}
		return err
	}

	if r.dryRun {
		return r.print(say(slot.Record, "%s", m.DescribeReboot(slot)))
	}
	return r.print(r.locked(slot))
}

var sendNeedRebootCommand = command{
	Use:   "send-need-reboot",
	Short: "Request a reboot from the agent of this machine",
	Long: `send-need-reboot sends update_engine's signal that an update needs a reboot. locksmithd receives it if
triggers.update_engine is true, and remembers it until it ends. The command does not know whether an
agent received the signal. It needs root.`,
	Example:   `  locksmithctl send-need-reboot`,
	LinuxOnly: true,
	Args:      cobra.NoArgs,
	Run: func(r request) error {
		if r.dryRun {
			return r.print(say(map[string]bool{"sent": false}, "Would request a reboot.\n"))
		}

		ctx, cancel := context.WithTimeout(r.Ctx, r.client.Timeout)
		defer cancel()
		if err := action.SendNeedReboot(ctx); err != nil {
			return &failure{text: "Error sending need-reboot: " + err.Error()}
		}
		return r.print(silent(map[string]bool{"sent": true}))
	},
}
