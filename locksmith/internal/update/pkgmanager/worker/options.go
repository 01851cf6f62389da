package worker

import (
	"slices"
	"strings"
)

// options are the operator's UPGRADE_OPTIONS, by the commands that take them. A package manager refuses an option that
// its command does not know.
type options struct {
	general []string // the configuration, for any other command
	refresh []string
	upgrade []string
	filter  []string // of upgrade, those with which dnf chooses among the updates

	autoremove bool // a command of its own, because apt's upgrade may remove nothing
	security   bool // dnf also gets it as an option, but apt has none: see security.go
}

func (o *options) addToAll(words []string) {
	o.general = append(o.general, words...)
	o.refresh = append(o.refresh, words...)
	o.upgrade = append(o.upgrade, words...)
}

// splitOptions groups each option with the words that follow it, which are its value.
func splitOptions(words []string) [][]string {
	var groups [][]string
	for _, word := range words {
		if strings.HasPrefix(word, "-") || len(groups) == 0 {
			groups = append(groups, nil)
		}
		groups[len(groups)-1] = append(groups[len(groups)-1], word)
	}
	return groups
}

// optionValue returns the value in "-t value", "-tvalue", "-t=value" or "--long=value".
func optionValue(option []string) string {
	if len(option) > 1 {
		return option[1]
	}
	if strings.HasPrefix(option[0], "--") {
		_, value, _ := strings.Cut(option[0], "=")
		return value
	}
	return strings.TrimPrefix(option[0][len("-t"):], "=")
}

func hasAnyPrefix(word string, prefixes ...string) bool {
	return slices.ContainsFunc(prefixes, func(prefix string) bool { return strings.HasPrefix(word, prefix) })
}

func sortAptOptions(words []string) options {
	var o options
	for _, option := range splitOptions(words) {
		switch {
		case hasAnyPrefix(option[0], "-o", "--option", "-c", "--config-file"):
			o.addToAll(option)
		case option[0] == "--autoremove", option[0] == "--auto-remove":
			o.autoremove = true
		case slices.Equal(option, []string{"--security"}):
			o.security = true
		case hasAnyPrefix(option[0], "-t", "--target-release", "--default-release"): // it changes the candidates
			o.addToAll([]string{"-o", "APT::Default-Release=" + optionValue(option)})
		case hasAnyPrefix(option[0], "--allow-releaseinfo-change", "--allow-insecure-repositories", "--allow-weak-repositories",
			"--error-on", "--list-cleanup", "--no-list-cleanup"):
			o.refresh = append(o.refresh, option...)
		default:
			o.upgrade = append(o.upgrade, option...)
		}
	}
	return o
}

func sortDNFOptions(words []string) options {
	var o options
	for _, option := range splitOptions(words) {
		switch {
		case hasAnyPrefix(option[0], "--setopt", "--setvar", "-c", "--config", "--releasever", "--repo", "--enable", "--disable",
			"--noplugins", "--no-plugins", "--nogpgcheck", "--no-gpgchecks", "--forcearch", "-4", "-6"):
			o.addToAll(option)
		case hasAnyPrefix(option[0], "--refresh", "-q", "--quiet"): // they would replace the record, or hide plans and errors
			o.upgrade = append(o.upgrade, option[1:]...)
		case hasAnyPrefix(option[0], "--security", "--sec-severity", "--secseverity", "--bugfix", "--enhancement", "--newpackage",
			"--advisor", "--bz", "--cve", "-x", "--exclude"):
			o.security = o.security || option[0] == "--security"
			o.filter = append(o.filter, option...)
			o.upgrade = append(o.upgrade, option...)
		default:
			o.upgrade = append(o.upgrade, option...)
		}
	}
	return o
}
