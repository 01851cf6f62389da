package config

import (
	"errors"
	"fmt"
	"io/fs"
	"path/filepath"
	"strings"
	"unicode"
)

type variable struct {
	name, value string
	origin      string // "environment variable X" or "X in /etc/…:3"
}

// updateConfs are the files of variables of CoreOS and Flatcar, in the order in which their locksmithd.service reads them.
// The last has the highest priority, and the file of our own unit overrides them all.
var updateConfs = []string{
	"/usr/share/coreos/update.conf", "/usr/share/flatcar/update.conf",
	"/etc/coreos/update.conf", "/etc/flatcar/update.conf",
}

// unitVariables is a file that systemd reads for the agent. The agent reads it too: systemd skips a line that it does
// not understand, and only its journal says so.
const unitVariables = "/etc/locksmith/locksmith.env"

// listenToEngine turns the trigger update_engine on if the machine has an update.conf, unless the settings decide.
// Such a machine gets its updates from update_engine, and nothing else would request their reboot.
func (d *decoder) listenToEngine(root string) {
	const setting = "triggers.update_engine"
	if _, isSet := d.Origins[setting]; isSet {
		return
	}

	for _, name := range updateConfs {
		if path := filepath.Join(root, name); !isMissing(path) {
			d.Config.Triggers.UpdateEngine = true
			d.Origins[setting] = "the default with " + path
		}
	}
}

// readVariables reads the agent's variables from a file. A missing file counts as empty.
func (d *decoder) readVariables(root, name string) []variable {
	path := filepath.Join(root, name)
	text, err := readEnvFile(path)
	switch {
	case errors.Is(err, fs.ErrPermission) && name == unitVariables: // it may hold a password
		d.Forbidden = path
		d.Warnings = append(d.Warnings, fmt.Sprintf("this user cannot read %s; only its settings in the environment apply", path))
	case err != nil:
		d.errs = append(d.errs, err)
	}
	return d.parseVariables(path, text)
}

// parseVariables finds the agent's variables in the text of a file. It reports each setting that would be lost.
func (d *decoder) parseVariables(path, text string) (all []variable) {
	for _, s := range parseEnvFile(text) {
		origin, unused := at(path, s.line), s.text
		switch {
		case s.openQuote != 0:
			d.fail(origin, "%s: the quote %c is not closed", s.name, s.openQuote)
			return all
		case s.assigns && isOurs(s.name):
			all, unused = append(all, variable{s.name, s.value, s.name + " in " + origin}), s.value
		case isOurs(s.name):
			d.warn(origin, ignoredLine)
		case s.assigns:
			d.warnOfPrefix(path, s)
		}
		if lost, below := mentioned(unused); lost != "" {
			d.fail(at(path, s.line+below), notSetHere, lost)
		}
	}
	return all
}

// warnOfPrefix warns of a variable that would be a setting with the right prefix. In update.conf, names without any belong to
// update_engine.
func (d *decoder) warnOfPrefix(path string, s statement) {
	prefix, key := splitVariable(s.name)
	isForeign := prefix == controlPrefix || prefix == "" && !strings.HasSuffix(path, unitVariables)
	if !isForeign && settingsByVariable[variablePrefix+key] != "" {
		d.warn(at(path, s.line), wrongPrefix, s.name, variablePrefix+key)
	}
}

// isOurs reports whether only an agent like this one reads the variable.
func isOurs(name string) bool {
	return strings.HasPrefix(name, variablePrefix) || strings.HasPrefix(name, "REBOOT_")
}

// mentioned returns the first of our variables in a text, in any case, and its line, counted from 0. It ignores what
// follows a #.
func mentioned(text string) (name string, line int) {
	for i, part := range strings.Split(text, "\n") {
		part, _, _ = strings.Cut(" "+part, " #")
		for _, word := range strings.FieldsFunc(part, func(r rune) bool { return r != '_' && !unicode.IsLetter(r) && !unicode.IsDigit(r) }) {
			word = strings.ToUpper(word)
			if settingsByVariable[word] != "" {
				return word, i
			}
		}
	}
	return "", 0
}
