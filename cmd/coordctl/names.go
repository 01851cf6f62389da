package main

import (
	"fmt"
	"strings"

	"github.com/spf13/cobra"

	"github.com/coordd/coordd/cmd/coordctl/internal/exit"
	"github.com/coordd/coordd/locksmith/setting"
	"github.com/coordd/coordd/recipes/input"
)

// cleanNames removes hidden characters from the ends of the arguments that name a user, a role, a member or a lock, and
// refuses them inside. Keys and values stay as they are.
func cleanNames(cmd *cobra.Command, args []string) error {
	_, path, _ := strings.Cut(cmd.CommandPath(), " ")
	first, _, _ := strings.Cut(path, " ")
	names := map[string]int{"user": 2, "role": 1, "member": 1, "lock": 1, "elect": 1, "semaphore": 1, "barrier": 1, "latch": 1}[first]
	for i, arg := range args[:min(names, len(args))] {
		clean, err := setting.Exact(arg)
		if err != nil {
			return exit.BadArguments("argument %d: %w", i+1, err)
		}
		name := clean
		if first == "user" {
			name, _, _ = strings.Cut(clean, ":") // a warning must not show the password
		}
		if err := input.CheckLiteral(name); err != nil {
			fmt.Fprintf(cmd.ErrOrStderr(), "Warning: argument %d: %v\n", i+1, err)
		}
		args[i] = clean
	}
	return nil
}
