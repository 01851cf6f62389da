// Package variables knows the environment variables that our programs read, and finds the misspelled ones.
package variables

import (
	_ "embed" // for known.txt
	"slices"
	"strings"

	"github.com/coordd/coordd/locksmith/config"
)

// known has one name in each line. No program contains the flags of the others, so a test of each one compares its flags with
// this list: see package variablestest. The agent's variables are missing, because package config has them.
//
//go:embed known.txt
var known string

// Listed returns the known variables that begin with a prefix, except those of the agent.
func Listed(prefix string) []string {
	return slices.DeleteFunc(strings.Fields(known), func(name string) bool { return !strings.HasPrefix(name, prefix) })
}

// IsKnown reports whether one of our programs reads a variable.
func IsKnown(name string) bool {
	name = canonical(name)
	if key, isTwin := strings.CutPrefix(name, "ETCD_"); isTwin { // a member reads both prefixes
		name = "COORDD_" + key
	}
	if key, isOld := strings.CutPrefix(name, "COORDD_EXPERIMENTAL_"); isOld { // as etcd named some flags up to 3.5
		name = "COORDD_" + key
	}
	return slices.Contains(strings.Fields(known), name) || config.IsVariable(name)
}

// isCommon reports whether other software commonly reads a name that is also that of a setting without its prefix.
func isCommon(name string) bool {
	return slices.Contains([]string{"DEBUG", "GROUP", "OUTPUT", "PASSWORD", "PREFIX", "TIMEOUT", "USER", "VERSION"}, name)
}

// isOurs reports whether a name looks like that of one of our settings.
func isOurs(name string) bool {
	begins := func(start string) bool { return strings.HasPrefix(canonical(name), start) }
	return slices.ContainsFunc([]string{"COORD", "LOCKSMITH", "BACKUP"}, begins)
}

// canonical returns a name in capitals, and with _ for -.
func canonical(name string) string { return strings.ToUpper(strings.ReplaceAll(name, "-", "_")) }
