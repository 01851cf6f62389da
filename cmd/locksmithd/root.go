package main

import (
	"fmt"

	"github.com/spf13/cobra"

	"github.com/coordd/coordd/cmd/internal/build"
	"github.com/coordd/coordd/cmd/internal/environment"
	"github.com/coordd/coordd/cmd/internal/help"
	"github.com/coordd/coordd/cmd/internal/manpages"
	"github.com/coordd/coordd/locksmith/config"
	"github.com/coordd/coordd/locksmith/daemon"
)

func newCommand(environ []string, args ...string) *cobra.Command {
	var logFormat string
	cmd := withSettings(&cobra.Command{
		Use:   "locksmithd",
		Short: "Reboot this machine when it gets a slot",
		Long: `locksmithd reboots this machine when something requests a reboot, a window is open, nothing
blocks the reboot, and the machine's group has a free slot.

It then warns logged-in users, runs the hooks, checks everything once more and asks logind to
reboot. After the reboot it runs the health checks. When they pass, it releases the slot and the
next machine reboots. A machine that does not return, or is not healthy, keeps its slot until
'locksmithctl unlock HOST'.

Settings come from /etc/locksmith/locksmithd.yaml and its drop-ins, CoreOS's and Flatcar's
update.conf, the environment and the command line. Later ones override earlier ones. An invalid
setting stops the agent at the start. Later the agent follows changes of the files: by itself, and
immediately after SIGHUP. While they are invalid it keeps the last valid settings and begins no reboot.

The names of coordctl's flags work too: --cacert, --cert, --key, --user (only the name) and --password.
As in Flatcar's locksmithd, one dash is enough: -group=db.

  locksmithd config   shows all settings and where each comes from
  locksmithd check    shows what the agent would do now
  locksmithd reload   makes the agent read its settings now

SIGTERM ends the agent. It keeps a slot that the machine holds, but leaves the queue.

Exit codes:
  0  it was told to end, the machine shuts down, or the strategy is off
  1  it could not start`,
		Example: `  locksmithd --endpoints https://10.0.0.1:2379,https://10.0.0.2:2379,https://10.0.0.3:2379
  locksmithd --group web --set expected_duration=10m --set metrics.listen=127.0.0.1:9104
  locksmithd check`,
		Version:       build.Version(),
		SilenceErrors: true,
		SilenceUsage:  true,
	}, environ, func(cmd *cobra.Command, in config.Input) error { return runAgent(cmd, in, logFormat) })
	cmd.SetFlagErrorFunc(func(cmd *cobra.Command, err error) error {
		return fmt.Errorf("locksmithd: %w; see %s --help", err, cmd.CommandPath())
	})
	cmd.Flags().StringVar(&logFormat, "log-format", "text", "text or json; has no effect if the output goes to the journal")
	cmd.InitDefaultVersionFlag() // so that DoubleDashes knows it
	cmd.Flags().Bool("debug", false, "has no effect, as in Flatcar's locksmithd")
	_ = cmd.Flags().MarkHidden("debug") // the flag exists
	cmd.AddCommand(newConfigCommand(environ), newCheckCommand(environ), newReloadCommand(environ), newNotifyCommand(environ))
	cmd.AddCommand(newUpdateCommand(), newPrepareCommand(), newUpgradeCommand())
	environment.AddAliases(cmd)
	manpages.AddCommand(cmd)
	help.Install(cmd, firstScreen)
	cmd.SetArgs(environment.DoubleDashes(cmd, args))
	return cmd
}

// runAgent runs the agent until the reboot is in progress, or until it is told to end.
func runAgent(cmd *cobra.Command, in config.Input, logFormat string) error {
	loaded, err := config.Load(in)
	if err != nil {
		return err
	}
	log, err := newLog(cmd.ErrOrStderr(), logFormat)
	if err != nil {
		return err
	}

	for _, warning := range loaded.Warnings {
		log.Warn(warning)
	}
	return daemon.Run(cmd.Context(), in, loaded, build.Version(), log)
}

var firstScreen = help.Screen{
	Usage:    "[COMMAND] [flags]    (without a command, it runs the agent)",
	Commands: []string{"check", "config", "reload", "test-notification"},
	Flags: []help.Flag{
		{Name: "config", Value: "FILE", Text: "read this file instead of /etc/locksmith/locksmithd.yaml and its drop-ins"},
		{Name: "set", Value: "SETTING=VALUE", Text: "override any setting, such as poll=5s"},
		{Name: "endpoints", Value: "URL,…", Text: "the members of the store"},
		{Name: "group", Value: "NAME", Text: "the group of machines that share slots"},
	},
}
