package cluster

import (
	"errors"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/coordd/coordd/cmd/coordctl/internal/cli"
)

// PlayCommand defines a hidden coordctl play, which says that Windows has no playground.
func PlayCommand(*pflag.FlagSet) cli.Command {
	return cli.Command{
		Use: "play", Offline: true, Args: cli.AnyArguments,
		Edit: func(cmd *cobra.Command) { cmd.Hidden, cmd.DisableFlagParsing = true, true },
		Run: func(cli.Request) error {
			return errors.New("the playground needs coordd, which does not run on Windows: use Linux or WSL")
		},
	}
}
