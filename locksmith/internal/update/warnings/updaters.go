package warnings

import (
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"strings"
)

// updaterSetting is a switch in the files of a program that installs updates.
type updaterSetting struct {
	files   string         // patterns, separated by spaces; the last value in the files counts
	pattern *regexp.Regexp // finds the value in a line
	on      string         // the values that turn the switch on, separated by spaces
}

// The files of dnf-automatic. Some versions of dnf5 read only dnf5File, so no other file overrides it.
const (
	dnfFiles = "usr/share/dnf5/dnf5-plugins/automatic.conf etc/dnf/automatic.conf"
	dnf5File = "etc/dnf/dnf5-plugins/automatic.conf"
)

// RebootingUpdaters returns, for operators, which other programs are set to reboot the machine after updates. They need
// no slot, and schedule the reboot only shortly before it. root replaces /, for tests.
func RebootingUpdaters(root string) (notes []string) {
	dnfReboot := regexp.MustCompile(`^\s*reboot\s*=\s*["']?([\w-]+)`)
	aptReboot := regexp.MustCompile(`^\s*(?:Unattended-Upgrade::)?Automatic-Reboot\s+"?(\w+)`)
	for _, r := range []struct {
		name    string
		reboots updaterSetting
		instead string // the line that prevents the reboot
	}{
		{"unattended-upgrades", updaterSetting{"etc/apt/apt.conf.d/*", aptReboot, "true yes on 1 with enable"},
			`Unattended-Upgrade::Automatic-Reboot "false";`},
		{"dnf-automatic", updaterSetting{dnfFiles, dnfReboot, "when-needed when-changed"}, "reboot = never"},
		{"dnf-automatic", updaterSetting{dnf5File, dnfReboot, "when-needed when-changed"}, "reboot = never"},
	} {
		if location := r.reboots.find(root); location != "" {
			notes = append(notes, fmt.Sprintf("%s may reboot this machine without a slot: write %s in %s", r.name, r.instead, location))
		}
	}
	return notes
}

// find returns where the switch is turned on, or "".
func (r updaterSetting) find(root string) (location string) {
	var files []string
	for pattern := range strings.FieldsSeq(r.files) {
		found, _ := filepath.Glob(filepath.Join(root, pattern)) // the pattern is valid
		files = append(files, found...)
	}
	for _, file := range files {
		text, _ := os.ReadFile(file) // the agent works without the note
		for i, line := range strings.Split(string(text), "\n") {
			value := r.pattern.FindStringSubmatch(line)
			switch {
			case value == nil:
			case strings.Contains(" "+r.on+" ", " "+strings.ToLower(value[1])+" "):
				location = fmt.Sprintf("%s:%d", file, i+1)
			default:
				location = ""
			}
		}
	}
	return location
}
