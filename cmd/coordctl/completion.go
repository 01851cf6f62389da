package main

import (
	"fmt"
	"strings"

	"github.com/spf13/cobra"

	"github.com/coordd/coordd/cmd/coordctl/internal/cli"
)

func completionCommand() cli.Command {
	shells := []string{"bash", "zsh", "fish", "powershell"}
	return cli.Command{
		Use:   "completion [bash|zsh|fish|powershell]",
		Short: "Print a completion script for a shell",
		Example: `  source <(coordctl completion bash)
  coordctl completion bash > /etc/bash_completion.d/coordctl
  coordctl completion zsh > "${fpath[1]}/_coordctl"
  coordctl completion fish > ~/.config/fish/completions/coordctl.fish
  coordctl completion powershell | Out-String | Invoke-Expression`,
		Edit:    func(cmd *cobra.Command) { cmd.ValidArgs, cmd.DisableFlagsInUseLine = shells, true },
		Offline: true,
		Args:    cli.AnyArguments,
		Run: func(r cli.Request) error {
			switch root := r.Cmd.Root(); strings.Join(r.Args, " ") {
			case "bash":
				return root.GenBashCompletionV2(r.Stdout, true)
			case "zsh":
				return root.GenZshCompletion(r.Stdout)
			case "fish":
				return root.GenFishCompletion(r.Stdout, true)
			case "powershell":
				return root.GenPowerShellCompletionWithDesc(r.Stdout)
			}
			return fmt.Errorf("%s needs the name of a shell: %s", r.Cmd.CommandPath(), strings.Join(shells, ", "))
		},
	}
}
