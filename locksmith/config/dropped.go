package config

import (
	"errors"
	"fmt"
	"reflect"
	"slices"
	"strings"

	"github.com/coordd/coordd/locksmith/setting"
	"github.com/coordd/coordd/recipes/input"
)

// writtenList is a list as one source has set it.
type writtenList struct {
	setting, origin string
	entries         []string
}

// singleEntrySettings matches the settings that name one trigger, blocker, update or receiver. People write a second one
// to have both, so each counts as a list of one entry.
var singleEntrySettings = lazyRegexp(`command$|\.url(_file)?$|^triggers\.sentinel_file$|^rollouts\.update$`)

// currentLists returns the lists that the sources so far have set.
func (d *decoder) currentLists() (lists []writtenList) {
	names, values := settingsOf(reflect.ValueOf(d.Config), "")
	for i, name := range names {
		origin := d.Origins[name]
		if origin == "" {
			continue
		}
		if values[i].Kind() == reflect.Slice || patternSettings().MatchString(name) || singleEntrySettings().MatchString(name) {
			lists = append(lists, writtenList{name, origin, entriesOf(name, values[i])})
		}
	}
	return lists
}

// entriesOf returns the entries of a list or the alternatives of a pattern, in a form that can be compared.
func entriesOf(name string, list reflect.Value) (entries []string) {
	switch {
	case list.Len() == 0:
		return nil
	case patternSettings().MatchString(name):
		return input.List(strings.ReplaceAll(list.String(), "|", ","))
	case list.Kind() == reflect.String:
		return []string{list.String()}
	case singleEntrySettings().MatchString(name): // the words of a command
		return []string{fmt.Sprintf("%#v", list)}
	}
	for _, entry := range list.Seq2() {
		entries = append(entries, fmt.Sprintf("%#v", entry))
	}
	return entries
}

// rememberLists must be called after each source that a later source may override.
func (d *decoder) rememberLists() { d.written = append(d.written, d.currentLists()...) }

// forgetListsOfImage leaves out the lists of update.conf in /usr: operators cannot edit those, and are meant to replace them.
func (d *decoder) forgetListsOfImage(layers [][]variable) {
	for i, file := range updateConfs {
		if !strings.HasPrefix(file, "/usr/") {
			continue
		}
		for _, v := range layers[i] {
			d.written = slices.DeleteFunc(d.written, func(list writtenList) bool { return list.origin == v.origin })
		}
	}
}

// protectingSettings matches the settings whose entries are hooks, health checks or blockers.
var protectingSettings = lazyRegexp(
	`^hooks\.(before|after)$|^health\.(units|http|tcp|exec)$|^blockers\.(commands|\w+\.(url|only))$|^kubernetes\.blocking_pods$`)

// checkDropped reports each list that has lost entries to a later source. The loss of a hook, a health check or a blocker is an
// error, and any other a warning. It quotes no entry: a hook may contain a token, and these texts go to the store.
func (d *decoder) checkDropped() error {
	var errs []error
	for _, final := range d.currentLists() {
		blocksOnAllAlerts := strings.HasSuffix(final.setting, ".only") && len(final.entries) == 0
		losesProtection := protectingSettings().MatchString(final.setting) && !blocksOnAllAlerts

		for _, origin := range d.droppedBy(final) {
			if losesProtection {
				errs = append(errs, fmt.Errorf("%s: %s: it would drop what %s sets: write the whole setting in one place, and remove the other",
					final.origin, final.setting, origin))
				continue
			}
			d.Dropped = append(d.Dropped, fmt.Sprintf("%s of %s is dropped, because %s replaces it: write the whole setting in one place",
				final.setting, origin, final.origin))
		}
	}

	d.Warnings = append(d.Warnings, d.Dropped...)
	return errors.Join(errs...)
}

// droppedBy returns the origins of the earlier values of a list that have an entry which its final value lacks.
func (d *decoder) droppedBy(final writtenList) (origins []string) {
	isLost := func(entry string) bool { return !slices.Contains(final.entries, entry) }
	for _, earlier := range d.written {
		if earlier.setting == final.setting && slices.ContainsFunc(earlier.entries, isLost) {
			origins = append(origins, earlier.origin)
		}
	}
	return slices.Compact(origins) // a list is remembered again after each source
}

// exclusiveSettings has pairs of sets. Validate refuses a setting of one set together with a setting of the other.
var exclusiveSettings = [][2][]string{
	{{"store.credentials"}, {"store.secret_file"}},
	{
		{"store.credentials", "store.secret_file"},
		{"store.ca_file", "store.cert_file", "store.key_file", "store.username", "store.password", "store.password_file"},
	},
	{{"store.password"}, {"store.password_file"}},
	{{"notify.url"}, {"notify.url_file"}},
}

func areExclusive(a, b string) bool {
	return slices.ContainsFunc(exclusiveSettings, func(sets [2][]string) bool {
		return (slices.Contains(sets[0], a) && slices.Contains(sets[1], b)) ||
			(slices.Contains(sets[0], b) && slices.Contains(sets[1], a))
	})
}

// excludes reports whether another setting is invalid together with this one.
func (o Override) excludes(other string) bool {
	if o.Setting == "store.endpoints" && (other == "store.credentials" || other == "store.secret_file") {
		return setting.HasPlain(input.Words(o.Value))
	}
	return o.Value != "" && areExclusive(o.Setting, other)
}

// withoutExcluded returns the variables that no flag excludes, and warns of the others.
func (d *decoder) withoutExcluded(variables []variable, flags []Override) (kept []variable) {
	for _, v := range variables {
		excludes := func(flag Override) bool {
			return flag.excludes(settingsByVariable[v.name])
		}
		if i := slices.IndexFunc(flags, excludes); i >= 0 && v.value != "" {
			d.warn(v.origin, "it is ignored, because the command line sets %s", flags[i].Setting)
			continue
		}
		kept = append(kept, v)
	}
	return kept
}
