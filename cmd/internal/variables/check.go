package variables

import (
	"cmp"
	"errors"
	"fmt"
	"regexp"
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

// CheckFile applies [CheckName] to the EnvironmentFile= of a unit. It also refuses a comment after the value of a setting.
func CheckFile(path string, settings []string) error {
	var errs []error
	for _, a := range config.Assignments(path) {
		if err := CheckName(a.Name, settings); err != nil {
			errs = append(errs, fmt.Errorf("%s: %w", a.Place, err))
		}
		if a.HasComment && slices.Contains(settings, a.Name) {
			errs = append(errs, fmt.Errorf("%s: systemd takes the comment for a part of %s: move it to a line of its own, or quote a value with a #", a.Place, a.Name))
		}
	}
	return errors.Join(errs...)
}

// CheckName refuses a name that none of our programs reads, if it has one of our prefixes, is close to one of settings, or is one
// of them without its prefix. Those are the variables that have an effect in the unit. There must be at least one.
func CheckName(name string, settings []string) error {
	isRead := IsKnown(name) && !strings.Contains(name, "-") // systemd drops a name with a dash
	if isRead || isCommon(name) {
		return nil
	}

	written := canonical(strings.TrimLeft(name, "-"))
	if i := slices.IndexFunc(settings, func(setting string) bool { return keyOf(setting) == written }); i >= 0 {
		return misspelled(name, settings[i])
	}

	nearest, typos := nearestTo(name, settings)
	if !isNearMiss(name, nearest) && !isOurs(name) {
		return nil
	}
	if typos > len(name)/3 { // too far off to be what was meant
		return fmt.Errorf("%s is not a setting: remove it, or give it another prefix if it is your own", name)
	}
	return misspelled(name, nearest)
}

// CheckEnvironment refuses the variables of a process that are close to one of settings. It is more lenient than [CheckName],
// because Kubernetes, images, the user's units and our own programs set other variables with our prefixes.
func CheckEnvironment(environ, settings []string) error {
	var errs []error
	for _, variable := range environ {
		name, _, _ := strings.Cut(variable, "=")
		prefix, _, _ := strings.Cut(name, "_")
		if IsKnown(name) && prefix == canonical(prefix) { // only the rest may be written like a flag
			continue
		}
		if nearest, _ := nearestTo(name, settings); isNearMiss(name, nearest) {
			errs = append(errs, misspelled(name, nearest))
		}
	}
	return errors.Join(errs...)
}

func misspelled(name, setting string) error {
	return fmt.Errorf("%s is not a setting, and the nearest one is %s: correct the name, or remove it", name, setting)
}

// nearestTo returns the setting that is the fewest typing errors away from a name, and their number.
func nearestTo(name string, settings []string) (nearest string, typos int) {
	name = canonical(name)
	nearest = slices.MinFunc(settings, func(a, b string) int { return cmp.Compare(distance(name, a), distance(name, b)) })
	return nearest, distance(name, nearest)
}

// number matches what tells the members apart in ETCD1_NAME and ETCD_NAME_2.
var number = regexp.MustCompile(`_?\d+`)

// isNearMiss reports whether a name is more likely a misspelled setting than a variable of other software.
func isNearMiss(name, setting string) bool {
	name = canonical(name)
	isNumbered := name != setting && number.ReplaceAllString(name, "") == setting
	if isNumbered || name == "ETCD_CONF_FILE" { // of Bitnami's image
		return false
	}

	// Two errors turn a short word into another one: PORT is no misspelled CORS, and ETL no misspelled ETCD.
	prefix, key, _ := strings.Cut(setting, "_")
	isInShortKey := len(key) < 8 && strings.HasPrefix(name, prefix+"_")
	isInShortPrefix := prefix == "ETCD" && strings.HasSuffix(name, "_"+key)
	if isInShortKey || isInShortPrefix {
		return distance(name, setting) <= 1
	}
	return distance(name, setting) <= 2
}

// keyOf returns a setting without its prefix.
func keyOf(setting string) string {
	_, key, _ := strings.Cut(setting, "_")
	return key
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
