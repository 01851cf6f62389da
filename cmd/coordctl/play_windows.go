package main

import (
	"errors"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"
)

func playCommand(*pflag.FlagSet) command {
	return command{
		use: "play", offline: true, args: anyArguments,
		edit: func(cmd *cobra.Command) { cmd.Hidden, cmd.DisableFlagParsing = true, true },
		run: func(request) error {
			return errors.New("the playground needs coordd, which does not run on Windows: use Linux or WSL")
		},
	}
}
