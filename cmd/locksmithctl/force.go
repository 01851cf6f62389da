package main

import (
	"slices"
	"strings"

	"github.com/spf13/pflag"
)

// onlyOnCommandLine is the annotation of a flag that has no environment variable.
const onlyOnCommandLine = "only-on-command-line"

// addForce adds the --force of a command that takes a machine down, or ends a pause. It holds for one call. As a variable it
// would stay in a profile or a unit, and turn the protection off for good.
func addForce(f *pflag.FlagSet, usage string) *bool {
	force := f.Bool("force", false, usage)
	_ = f.SetAnnotation("force", onlyOnCommandLine, []string{"true"}) // the flag exists
	return force
}

// withoutForce returns environ without the variable that would set the flag of addForce.
func (s *session) withoutForce(environ []string) []string {
	if f := s.cmd.Flags().Lookup("force"); f == nil || f.Annotations[onlyOnCommandLine] == nil {
		return environ
	}

	return slices.DeleteFunc(slices.Clone(environ), func(variable string) bool {
		name, value, _ := strings.Cut(variable, "=")
		isForce := strings.EqualFold(name, variablePrefix+"FORCE")
		if isForce && value != "" {
			s.warn("ignoring %s: %s takes --force only on its command line", name, s.cmd.Name())
		}
		return isForce
	})
}
