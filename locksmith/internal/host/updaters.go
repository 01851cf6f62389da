package host

import (
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"strings"
)

// autoUpdater is a program that installs updates and can then reboot the machine.
type autoUpdater struct {
	name    string
	files   string         // patterns of its files, separated by spaces; the last value in them counts
	setting *regexp.Regexp // finds the value in a line
	reboots string         // values with which it reboots, separated by spaces
	instead string         // the line that prevents it
}

// RebootingUpdaters returns, for operators, which other programs are set to reboot the machine after updates. They need
// no slot, and schedule the reboot only shortly before it. root replaces /, for tests.
func RebootingUpdaters(root string) (notes []string) {
	dnfReboot := regexp.MustCompile(`^\s*reboot\s*=\s*["']?([\w-]+)`)
	for _, r := range []autoUpdater{
		{"unattended-upgrades", "etc/apt/apt.conf.d/*", regexp.MustCompile(`^\s*(?:Unattended-Upgrade::)?Automatic-Reboot\s+"?(\w+)`),
			"true yes on 1 with enable", `Unattended-Upgrade::Automatic-Reboot "false";`},
		{"dnf-automatic", "usr/share/dnf5/dnf5-plugins/automatic.conf etc/dnf/automatic.conf", dnfReboot, "when-needed when-changed", "reboot = never"},
		// Some versions of dnf5 read only this file, so no other file overrides it.
		{"dnf-automatic", "etc/dnf/dnf5-plugins/automatic.conf", dnfReboot, "when-needed when-changed", "reboot = never"},
	} {
		if location := r.find(root); location != "" {
			notes = append(notes, fmt.Sprintf("%s may reboot this machine without a slot: write %s in %s", r.name, r.instead, location))
		}
	}
	return notes
}

// find returns where a program is told to reboot the machine, or "".
func (r *autoUpdater) find(root string) (location string) {
	var files []string
	for pattern := range strings.FieldsSeq(r.files) {
		found, _ := filepath.Glob(filepath.Join(root, pattern)) // the pattern is valid
		files = append(files, found...)
	}
	for _, file := range files {
		text, _ := os.ReadFile(file) // the agent works without the note
		for i, line := range strings.Split(string(text), "\n") {
			value := r.setting.FindStringSubmatch(line)
			switch {
			case value == nil:
			case strings.Contains(" "+r.reboots+" ", " "+strings.ToLower(value[1])+" "):
				location = fmt.Sprintf("%s:%d", file, i+1)
			default:
				location = ""
			}
		}
	}
	return location
}
