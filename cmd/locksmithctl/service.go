package main

import (
	"cmp"
	"context"
	"fmt"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/coordd/coordd/cmd/internal/environment"
	"github.com/coordd/coordd/locksmith/app"
	"github.com/coordd/coordd/recipes/human"
)

func newServiceCommand(s *session) *cobra.Command {
	cmd := &cobra.Command{
		Use:   "service",
		Short: "Run a service on exactly one machine, or a timer once in the fleet",
		Long: `service runs an unchanged systemd service on exactly one machine, while the others stand by. Run this on each machine:
  systemctl enable --now lock-leader@scheduler
For the service of a timer that stands alone, this makes one machine run it for each due time:
  systemctl enable --now lock-timer@report

Both use the credentials in /etc/locksmith/services/UNIT, or else those of the agent. To make that folder, run on a member:
  coordctl credentials new scheduler --lock-prefix scheduler/
They read the variables of their flags from /etc/locksmith/services/UNIT.env, for example LOCKSMITHCTL_TTL=30s.`,
		Example: `  locksmithctl service list
  locksmithctl service move scheduler --to web-2`,
	}
	cmd.AddCommand(newServiceListCommand(s), newServiceMoveCommand(s), newServiceForgetCommand(s),
		linuxOnly(newServiceLeadCommand(s)), linuxOnly(newServiceTimerCommand(s)), linuxOnly(newServiceFenceCommand()))
	return cmd
}

func isOfServices(cmd *cobra.Command) bool {
	return cmd.HasParent() && cmd.Parent().Name() == "service"
}

// followServiceFiles makes a command use the store, the credentials and the name that lock-leader@ has for the unit in its first
// argument. Flags and variables that choose a store or a login come first.
func (s *session) followServiceFiles(environ []string) error {
	flags := s.cmd.Flags()
	if flags.NArg() == 0 {
		return nil
	}
	unit := flags.Arg(0)
	s.serviceName = app.ServiceName(unit)
	if s.namesAccess() || environment.Folder(environ) != "" {
		return nil
	}
	if !flags.Changed("endpoint") {
		variables := app.ServiceVariables(unit)
		if _, err := environment.Set(flags, variablePrefix, variables); err != nil { // those of lead are unknown to the others
			return err
		}
		for _, v := range variables {
			if name, ok := strings.CutPrefix(v, variablePrefix+"NAME="); ok {
				s.serviceName = cmp.Or(name, s.serviceName)
			}
		}
	}
	if !s.namesAccess() {
		s.client.Credentials = app.ServiceCredentials(unit)
	}
	return nil
}

func newServiceListCommand(s *session) *cobra.Command {
	return s.command(&cobra.Command{
		Use:   "list [NAME]",
		Short: "Show who leads each service, and who stands by",
		Long: `list shows who leads each service and since when, which machines stand by, and why a candidate is not ready.
Without NAME, it lists the services that the user may read. The role lock-viewer sees all.`,
		Example: `  locksmithctl service list scheduler`,
		Args:    cobra.MaximumNArgs(1),
	}, "listing services", func(ctx context.Context, _ []string) error {
		return s.print(s.fleet().Services(ctx, s.serviceName))
	})
}

func newServiceMoveCommand(s *session) *cobra.Command {
	var to, reason string
	var wait time.Duration
	cmd := &cobra.Command{
		Use:   "move NAME",
		Short: "Move a service to a standby",
		Long: `move asks the leader to stop the service and hand over, and returns when the service runs on a standby. The old
leader becomes a standby. move changes nothing if no standby is ready. If the stop fails, as with a mount that is busy,
move fails with the reason, and the leader starts the service again.`,
		Example: `  locksmithctl service move scheduler
  locksmithctl service move scheduler --to web-2 --reason 'more memory'`,
		Args: cobra.ExactArgs(1),
		RunE: func(cmd *cobra.Command, _ []string) error {
			if wait <= 0 {
				return fmt.Errorf("--wait %v must be above 0", human.Duration(wait))
			}
			ctx, cancel := context.WithTimeout(cmd.Context(), wait)
			defer cancel()
			return s.connected(cmd, "moving "+s.serviceName, func() error {
				return s.print(s.fleet().MoveService(ctx, s.serviceName, to, reason))
			})
		},
	}
	cmd.Flags().StringVar(&to, "to", "", "`host` that is to lead (default the standby that has waited longest)")
	cmd.Flags().StringVar(&reason, "reason", "", "why, for the journal of the leader")
	cmd.Flags().DurationVar(&wait, "wait", 10*time.Minute, "longest wait for the stop and the start")
	return cmd
}

func newServiceForgetCommand(s *session) *cobra.Command {
	return s.command(&cobra.Command{
		Use:   "forget NAME [HOST]",
		Short: "Remove a candidate that is gone for good, or a whole service",
		Long: `forget removes a candidate whose machine is gone for good. Until then, the last other candidate does not reboot.
Without HOST, it removes all candidates, which ends the alert for a service without a leader. It removes none that is ready.
'systemctl disable --now lock-leader@UNIT' removes a machine that still runs.`,
		Example: `  locksmithctl service forget scheduler web-3`,
		Args:    cobra.RangeArgs(1, 2),
	}, "forgetting", func(ctx context.Context, args []string) error {
		return s.print(s.fleet().ForgetService(ctx, s.serviceName, strings.Join(args[1:], "")))
	})
}

// adviseOnServiceAccess is adviseOnAccess for the election of a service.
func (s *session) adviseOnServiceAccess() string {
	name := s.serviceName
	if name == "" {
		return "Name a service that this machine has credentials for, or give --credentials with the role lock-viewer."
	}
	return fmt.Sprintf("On a member, run 'coordctl credentials new USER --lock-prefix %s/', and copy the folder to /etc/locksmith/services/UNIT. "+
		"Or run there: coordctl credentials grant %s --lock-prefix %[1]s/", name, s.userName())
}
