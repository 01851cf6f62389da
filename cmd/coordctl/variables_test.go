package main

import (
	"testing"

	"github.com/spf13/pflag"

	"github.com/coordd/coordd/cmd/coordctl/internal/cli"
	"github.com/coordd/coordd/cmd/internal/variables/variablestest"
)

func TestVariablesAreKnown(t *testing.T) {
	global := []*pflag.FlagSet{newRootCommand().PersistentFlags()}
	variablestest.Compare(t, "COORDCTL_", global, cli.WatchKeyVariable, cli.WatchRangeEndVariable)
}
