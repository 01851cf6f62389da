package main

import (
	"github.com/spf13/cobra"

	"github.com/coordd/coordd/locksmith/daemon"
)

func newUpgradeCommand() *cobra.Command {
	return &cobra.Command{
		Use:   "upgrade apt|dnf [-- OPTION...]",
		Short: "Install this machine's updates; the shipped update units run this",
		Long: `upgrade finishes an interrupted update, removes unused kernels, installs all updates, and runs needrestart.
The options are for apt-get or dnf. With apt, --autoremove also removes all unused packages afterwards.

Outside a rollout, it takes no slot, drains nothing and installs the newest versions. needrestart then only
lists services, unless you have set its mode. upgrade fails if a daemon that ran before is not back within
30 seconds, even one in health.ignore_units.
To update machines in turn, run: locksmithctl rollout start --update`,
		Args: cobra.MinimumNArgs(1),
		RunE: func(cmd *cobra.Command, args []string) error {
			return daemon.Upgrade(cmd.Context(), args[0], args[1:], cmd.ErrOrStderr())
		},
	}
}

func newPrepareCommand() *cobra.Command {
	return &cobra.Command{
		Use:   "prepare-upgrade apt|dnf [-- OPTION...]",
		Short: "Record and download updates; locksmith-prepare@.service runs this",
		Long: `prepare-upgrade records or downloads the versions that a rollout will install, as the agent has requested.
It installs nothing. The options are for apt-get or dnf.`,
		Args: cobra.MinimumNArgs(1),
		RunE: func(cmd *cobra.Command, args []string) error {
			return daemon.PrepareUpgrade(cmd.Context(), args[0], args[1:], cmd.ErrOrStderr())
		},
	}
}
