package main

import (
	"github.com/spf13/cobra"

	"github.com/coordd/coordd/cmd/internal/plain"
	"github.com/coordd/coordd/locksmith/config"
	"github.com/coordd/coordd/locksmith/daemon"
)

// newCheckCommand runs the checks of the agent once, and changes nothing.
func newCheckCommand(environ []string) *cobra.Command {
	return withSettings(&cobra.Command{
		Use:   "check",
		Short: "Show what the agent would do now, and change nothing",
		Long: `check runs the triggers, windows, blockers and health checks once, asks the store for slots, and
prints each result. The exit code is 0 whatever the results are, and 1 if a setting is invalid.

The running agent does this, with its settings and in its sandbox. If there is none, if this user may not
ask it, or if a flag or a variable gives a setting, check does it itself. The line "agent" says which.`,
	}, environ, func(cmd *cobra.Command, in config.Input) error {
		return daemon.Check(cmd.Context(), in, plain.Lines{To: cmd.OutOrStdout()}, cmd.ErrOrStderr())
	})
}

func newReloadCommand(environ []string) *cobra.Command {
	return &cobra.Command{
		Use:   "reload",
		Short: "Make the running agent read its settings now",
		Long: `reload makes the running agent read its settings now; 'systemctl reload locksmithd' runs it. If they are
invalid it says why and exits with 1. The agent then keeps its last valid settings, and begins no
reboot: it could not start after it.`,
		Args: cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			return daemon.Reload(cmd.Context(), config.Input{Environ: environ}, cmd.OutOrStdout())
		},
	}
}

func newNotifyCommand(environ []string) *cobra.Command {
	return withSettings(&cobra.Command{
		Use:   "test-notification",
		Short: "Send a test message to the webhook",
		Long: `test-notification sends one message to the webhook. The exit code is 1 unless the webhook accepts it.
As with check, the running agent does this, unless there is none or a flag or a variable gives a setting.

  notify.format       slack, mattermost, teams, ntfy or json
  notify.url_file     a file with the URL of the webhook; or notify.url, the URL itself
  notify.token_file   a file with a bearer token
  notify.ca_file      PEM file of the CAs; default: the system's
  notify.proxy        URL of an HTTP proxy
  notify.stuck_after  when a machine outside of rollouts counts as stuck; default 15m`,
	}, environ, func(cmd *cobra.Command, in config.Input) error {
		return daemon.TestNotification(cmd.Context(), in, cmd.OutOrStdout())
	})
}

func newUpdateCommand() *cobra.Command {
	return &cobra.Command{
		Use:   "run-update UNIT",
		Short: "Run the unit of an update; locksmith-update@.service runs this",
		Long: `run-update starts the oneshot service UNIT, blocks shutdowns until it has ended, and leaves the result for the
agent. It takes no slot and drains nothing. To update machines in turn, run: locksmithctl rollout start --update`,
		Args: cobra.ExactArgs(1),
		RunE: func(cmd *cobra.Command, args []string) error {
			return daemon.RunUpdate(cmd.Context(), args[0], cmd.ErrOrStderr())
		},
	}
}
