package main

import (
	"testing"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/coordd/coordd/cmd/internal/variables/variablestest"
)

func TestVariablesAreKnown(t *testing.T) {
	var sets []*pflag.FlagSet
	var visit func(*cobra.Command)
	visit = func(cmd *cobra.Command) {
		sets = append(sets, cmd.Flags(), cmd.PersistentFlags())
		for _, sub := range cmd.Commands() {
			visit(sub)
		}
	}

	visit(newRootCommand(nil))
	variablestest.Compare(t, variablePrefix, sets)
}
