package config

import (
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"unicode"

	"github.com/coordd/coordd/cmd/internal/locksmith/unitname"
)

type variable struct {
	name, value string
	origin      string // "environment variable X" or "X in /etc/…:3"
}

// updateConfs are the files of variables, the one with the lowest priority first: those of CoreOS and Flatcar in
// the order in which their locksmithd.service reads them, then the file of our own unit.
var updateConfs = []string{
	"/usr/share/coreos/update.conf", "/usr/share/flatcar/update.conf",
	"/etc/coreos/update.conf", "/etc/flatcar/update.conf",
	unitVariables,
}

// unitVariables is a file that systemd reads for the agent. The agent reads it too: systemd skips a line that it does
// not understand, and only its journal says so.
const unitVariables = "/etc/locksmith/locksmith.env"

// RestartVariables returns the variables of locksmithctl that lock-restart@ gets for a unit, as NAME=value. It reads the
// files for both spellings of a service; that of name wins. With an error it returns what it could read.
func RestartVariables(root, name string) ([]string, error) {
	var d decoder
	values := map[string]string{}
	isWanted := func(name string) bool { return strings.HasPrefix(strings.ToUpper(name), "LOCKSMITHCTL_") }
	for _, suffix := range slices.Compact([]string{"", "-" + strings.TrimSuffix(name, ".service"), "-" + unitname.Full(name), "-" + name}) {
		for _, v := range d.readVariables(root, "/etc/locksmith/restart"+suffix+".env", isWanted) {
			values[v.name] = v.value
		}
	}
	var variables []string
	for _, name := range slices.Sorted(maps.Keys(values)) {
		variables = append(variables, name+"="+values[name])
	}
	return variables, errors.Join(d.errs...)
}

// readVariables reads a file of variables. A missing file counts as empty.
func (d *decoder) readVariables(root, name string, isWanted func(name string) bool) []variable {
	path := filepath.Join(root, name)
	data, err := readBounded(path, maxFileBytes)
	text := strings.TrimPrefix(string(data), "\ufeff")
	switch {
	case err != nil && isMissing(path):
	case errors.Is(err, fs.ErrPermission) && name == unitVariables: // it may hold a password
		d.Forbidden = path
		d.Warnings = append(d.Warnings, fmt.Sprintf("this user cannot read %s; only its settings in the environment apply", path))
	case err != nil:
		d.fail("config", "%w", err)
	case strings.Contains(text, "\x00"):
		d.fail(path, "it contains zero bytes: save it as UTF-8")
	default:
		return d.parseVariables(path, strings.NewReplacer("\r\n", "\n", "\r", "\n").Replace(text), isWanted)
	}
	return nil
}

// parseVariables finds the wanted variables among NAME=value lines. It parses them like systemd's EnvironmentFile= (man
// systemd.exec), and "export NAME=value" like a shell. It reports each setting that would be lost.
func (d *decoder) parseVariables(path, text string, isWanted func(name string) bool) (all []variable) {
	for line := 1; text != ""; {
		statement, _, _ := strings.Cut(text, "\n")
		name, _, assigns := strings.Cut(statement, "=")
		start := strings.TrimSpace(statement)
		if start == "" || start[0] == '#' || start[0] == ';' {
			assigns, start = false, ""
		}
		if assigns {
			value, length, err := parseValue(text[len(name)+1:])
			if err != nil {
				d.fail(at(path, line), "%s: %w", strings.TrimSpace(name), err)
				break // the rest may or may not be in the quotes
			}
			statement = text[:len(name)+1+length]
			start = statement
			if words := strings.Fields(name); len(words) == 1 || len(words) == 2 && words[0] == "export" {
				name = words[len(words)-1]
			}
			if isWanted(name) {
				all = append(all, variable{name, value, name + " in " + at(path, line)})
				start = value
			}
		} else if isWanted(start) { // a name without a value, or a line in another syntax
			all = append(all, variable{name: start, origin: at(path, line)})
		}
		if lost, below := mentioned(start); isWanted(lost) {
			d.fail(at(path, line+below), "%s: not set here: write %[1]s=value on a separate line, and close the quotes before it", lost)
		}
		line += strings.Count(statement, "\n") + 1
		text = strings.TrimPrefix(text[len(statement):], "\n")
	}
	return all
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

// The parts of a value, without the spaces around them.
var (
	quotedPart = regexp.MustCompile(`(?s)^[ \t]*(?:'([^']*)'|"((?:[^"\\]|\\.)*)")`)
	plainPart  = regexp.MustCompile(`(?s)^[ \t]*((?:[^\n\\]|\\.)*?)[ \t]*(?:(\n)|\\?$)`)
)

// A backslash joins two lines. Otherwise it protects any character outside quotes, and only a few in double quotes.
var (
	plainEscape  = regexp.MustCompile(`\\(?:\n|(.))`)
	quotedEscape = regexp.MustCompile("\\\\(?:\n|([\"\\\\`$]))")
)

// parseValue parses a value at the start of text and returns how many bytes of text it takes. As in systemd, a value is any
// number of quoted parts and then a plain one, in which a quote is a normal character.
func parseValue(text string) (value string, length int, err error) {
	var b strings.Builder
	for part := quotedPart.FindStringSubmatch(text); part != nil; part = quotedPart.FindStringSubmatch(text[length:]) {
		b.WriteString(part[1] + quotedEscape.ReplaceAllString(part[2], "$1"))
		length += len(part[0])
	}
	part := plainPart.FindStringSubmatch(text[length:]) // it matches every text
	if strings.IndexAny(part[1], `"'`) == 0 {
		return "", 0, fmt.Errorf("the quote %c is not closed", part[1][0])
	}
	return b.String() + plainEscape.ReplaceAllString(part[1], "$1"), length + len(part[0]) - len(part[2]), nil
}
