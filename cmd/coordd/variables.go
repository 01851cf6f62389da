package main

import (
	"os"

	"github.com/spf13/cobra"

	"github.com/coordd/coordd/locksmith/config"
)

// newCheckVariablesCommand returns the hidden command that our units run before their program. They run it as root, because only
// systemd has to be able to read their file of variables.
func newCheckVariablesCommand() *cobra.Command {
	return &cobra.Command{
		Use:    "__check-variables FILE",
		Hidden: true,
		Args:   cobra.ExactArgs(1),
		RunE: func(_ *cobra.Command, args []string) error {
			return config.CheckUnitVariables(args[0], "", os.Environ())
		},
	}
}
