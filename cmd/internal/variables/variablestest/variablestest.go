// Package variablestest keeps the list of package variables equal to what the programs read.
package variablestest

import (
	"slices"
	"strings"
	"testing"

	"github.com/spf13/pflag"

	"github.com/coordd/coordd/cmd/internal/environment"
	"github.com/coordd/coordd/cmd/internal/variables"
)

// Compare checks that the known variables with a prefix are exactly those that set one of the flags, and the others, which
// are given without the prefix.
func Compare(t *testing.T, prefix string, sets []*pflag.FlagSet, others ...string) {
	t.Helper()
	keys := slices.Clone(others)
	for _, flags := range sets {
		flags.VisitAll(func(f *pflag.Flag) { keys = append(keys, strings.ToUpper(strings.ReplaceAll(f.Name, "-", "_"))) })
	}

	// A program accepts the flag names of the other programs as aliases, which VisitAll leaves out.
	for _, name := range variables.Listed("") {
		_, key, _ := strings.Cut(name, "_")
		keys = append(keys, key)
	}

	slices.Sort(keys)
	for _, key := range slices.Compact(keys) {
		name := prefix + key
		hasFlag := func(flags *pflag.FlagSet) bool { return environment.Flag(flags, prefix, name) != nil }
		isRead := slices.ContainsFunc(sets, hasFlag) || slices.Contains(others, key)
		switch isKnown := variables.IsKnown(name); {
		case isRead && !isKnown:
			t.Errorf("add %s to cmd/internal/variables/known.txt", name)
		case isKnown && !isRead:
			t.Errorf("remove %s from cmd/internal/variables/known.txt", name)
		}
	}
}
