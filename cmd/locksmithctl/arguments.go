package main

import (
	"fmt"

	"github.com/spf13/cobra"
)

// explained rewords the errors of a check that counts arguments, so that they say which argument is wrong.
func explained(check cobra.PositionalArgs) cobra.PositionalArgs {
	return func(cmd *cobra.Command, args []string) error {
		accepted := len(args)
		for accepted >= 0 && check(cmd, args[:accepted]) != nil {
			accepted--
		}

		form := cmd.Parent().CommandPath() + " " + cmd.Use
		switch {
		case accepted == len(args):
			return nil
		case accepted < 0:
			return fmt.Errorf("an argument is missing; the form is: %s", form)
		case args[accepted] == "true" || args[accepted] == "false":
			return fmt.Errorf("unexpected argument %q; a flag takes that value after an equals sign, as in --FLAG=%[1]s", args[accepted])
		}
		return fmt.Errorf("unexpected argument %q; the form is: %s", args[accepted], form)
	}
}
