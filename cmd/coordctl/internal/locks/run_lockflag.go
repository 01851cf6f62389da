package locks

import (
	"slices"
	"strings"

	"github.com/coordd/coordd/cmd/coordctl/internal/exit"
	"github.com/coordd/coordd/recipes/input"
)

// lockFlag is the value of --lock. It remembers each name, because somebody who gives two expects to hold both.
type lockFlag struct {
	last  *string
	names []string
}

func (f *lockFlag) String() string { return *f.last }

// Type is not "string", for which package environment would warn that only the last name counts.
func (f *lockFlag) Type() string { return "name" }

func (f *lockFlag) Set(name string) error {
	*f.last = name
	if name != "" && !slices.Contains(f.names, name) {
		f.names = append(f.names, name)
	}
	return nil
}

// check refuses several names. The nesting that it advises is sorted, so it is the same for each order of the flags.
func (f *lockFlag) check() error {
	if len(f.names) <= 1 {
		return nil
	}

	var nested strings.Builder
	for _, name := range slices.Sorted(slices.Values(f.names)) {
		nested.WriteString("coordctl run --lock " + input.ShellWord(name) + " -- ")
	}
	return exit.WithAdvice(
		exit.BadArguments("--lock has %d different names, but run takes one lock", len(f.names)),
		"to hold them all, nest the commands: `"+nested.String()+"COMMAND`; use the same order everywhere, or two commands "+
			"can wait for each other forever, and give each run its own flags, such as -n",
	)
}
