package variables

import (
	"cmp"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/spf13/pflag"

	"github.com/coordd/coordd/locksmith/config"
)

// Of returns the variables of the flags that a program's help shows.
func Of(flags *pflag.FlagSet, prefix string) (names []string) {
	flags.VisitAll(func(f *pflag.Flag) {
		if !f.Hidden {
			names = append(names, prefix+canonical(f.Name))
		}
	})
	return names
}

// CheckFile applies [CheckName] to the EnvironmentFile= of a unit. It does not look at the rest of the environment, where
// Kubernetes, the user's units and our own programs set variables with the same prefixes.
func CheckFile(path string, settings []string) error {
	var errs []error
	for _, a := range config.Assignments(path) {
		if err := CheckName(a.Name, settings); err != nil {
			errs = append(errs, fmt.Errorf("%s: %w", a.Place, err))
		}
	}
	return errors.Join(errs...)
}

// maxTypos is how far from a setting a name with any prefix counts as misspelled.
const maxTypos = 2

// CheckName refuses a name that none of our programs reads, if it has one of our prefixes or is close to one of settings.
// Those are the variables that have an effect in the unit. There must be at least one.
func CheckName(name string, settings []string) error {
	isRead := IsKnown(name) && !strings.Contains(name, "-") // systemd drops a name with a dash
	if isRead || isLookalike(name) {
		return nil
	}

	written := canonical(name)
	nearest := slices.MinFunc(settings, func(a, b string) int { return cmp.Compare(distance(written, a), distance(written, b)) })
	typos := distance(written, nearest)
	if typos > maxTypos && !isOurs(name) {
		return nil
	}

	if typos > len(name)/3 { // too far off to be what was meant
		return fmt.Errorf("%s is not a setting: remove it, or give it another prefix if it is your own", name)
	}
	return fmt.Errorf("%s is not a setting, and the nearest one is %s: correct the name, or remove it", name, nearest)
}

// distance returns how many typing errors turn a into b: missing, extra, wrong or swapped letters. It is the optimal string
// alignment distance.
func distance(a, b string) int {
	// Element j of row i is the distance between a[:i] and b[:j]. Each row depends on the two before it.
	older, old, row := make([]int, len(b)+1), make([]int, len(b)+1), make([]int, len(b)+1)
	for j := range row {
		row[j] = j
	}

	for i := 1; i <= len(a); i++ {
		older, old, row = old, row, older
		row[0] = i
		for j := 1; j <= len(b); j++ {
			replaced := old[j-1]
			if a[i-1] != b[j-1] {
				replaced++
			}
			row[j] = min(replaced, old[j]+1, row[j-1]+1)

			if min(i, j) < 2 {
				continue
			}
			if a[i-1] == b[j-2] && a[i-2] == b[j-1] {
				row[j] = min(row[j], older[j-2]+1)
			}
		}
	}
	return row[len(b)]
}
