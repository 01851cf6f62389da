package main

import (
	"context"
	"fmt"
	"os"
	"os/user"

	"github.com/spf13/cobra"
)

func newPauseCommand(s *session) *cobra.Command {
	var reason string
	var cluster bool
	cmd := s.command(&cobra.Command{
		Use:   "pause --reason WHY",
		Short: "Stop the reboots of a group, or of all, until resume",
		Long: `pause stops granting slots, also for restarts on the group's machines. An agent that holds a slot and
has not yet asked logind undrains its machine and releases the slot. All waiting machines show the reason.
Other holders continue, and so do other groups unless you give --cluster; pause names both.`,
		Example: `  locksmithctl pause --reason 'the new kernel does not boot'
  locksmithctl pause --cluster --reason 'network maintenance'`,
		Args: cobra.NoArgs,
	}, "pausing", func(ctx context.Context, _ []string) error {
		if reason == "" {
			return &failure{text: "--reason is required, such as --reason 'the new kernel does not boot'."}
		}
		return s.print(s.fleet().Pause(ctx, cluster, reason))
	})
	cmd.Flags().StringVar(&reason, "reason", "", "reason, shown to waiting machines")
	cmd.Flags().BoolVar(&cluster, "cluster", false, "pause all groups")
	return cmd
}

func newResumeCommand(s *session) *cobra.Command {
	var cluster bool
	cmd := s.command(&cobra.Command{
		Use:   "resume",
		Short: "Allow reboots again",
		Long: `resume ends a pause, started by an operator or by the circuit breaker. It also resets the breaker's
count of failed returns. Machines that are not healthy after their reboot keep their slots: see
plan.`,
		Example: `  locksmithctl resume
  locksmithctl resume --cluster`,
		Args: cobra.NoArgs,
	}, "resuming", func(ctx context.Context, _ []string) error {
		return s.print(s.fleet().Resume(ctx, cluster))
	})
	cmd.Flags().BoolVar(&cluster, "cluster", false, "end the pause of the whole cluster; pauses of single groups remain")
	return cmd
}

// operator returns who runs the command: the user and the host.
func operator() string {
	name := "uid " + fmt.Sprint(os.Getuid())
	if u, err := user.Current(); err == nil {
		name = u.Username
	}
	if sudo := os.Getenv("SUDO_USER"); sudo != "" {
		name = sudo
	}
	if host, err := os.Hostname(); err == nil {
		name += "@" + host
	}
	return name
}
