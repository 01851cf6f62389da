package config

import (
	"errors"
	"fmt"
	"strings"
	"unicode/utf8"

	"github.com/coordd/coordd/recipes/input"
)

const droppedSetting = `%s: systemd has not taken %s from this line. Write NAME=value, without export and with only letters, digits ` +
	`and _ in the name. End no comment with \, and save the file as UTF-8 without a byte-order mark`

// variableIn matches what is meant as the name of a variable, unlike a word of a comment that lacks its #.
var variableIn = lazyRegexp(`[A-Z][A-Z0-9]*_[A-Z0-9_-]+`)

// CheckUnitVariables returns an error for each variable with a prefix that the EnvironmentFile= of a unit means to set, but that has
// not arrived in environ. systemd starts the program all the same, which then runs with a default. The errors quote no value, which
// may be a password.
func CheckUnitVariables(path, prefix string, environ []string) error {
	arrived := map[string]string{}
	for _, variable := range environ {
		name, value, _ := strings.Cut(variable, "=")
		arrived[name] = value
	}
	if arrived["INVOCATION_ID"] == "" { // no unit has started this process
		return nil
	}

	data, err := input.ReadRegularFile(path, input.MaxTextBytes)
	if err != nil {
		return nil //nolint:nilerr // the file is optional, and systemd takes more kinds of files than we read
	}
	text, err := envText(path, data)
	if err != nil {
		return err
	}

	var errs []error
	for _, s := range parseEnvFile(text) {
		name := variableIn().FindString(s.name)
		if name == "" || !strings.HasPrefix(name, prefix) {
			continue
		}

		value, isSet := arrived[name]
		switch {
		case isSet && value == s.value:
		case isSet && !s.assigns && s.name == name: // "export NAME" sets nothing in a shell either
		case isSet && isPlainSetting(data, text, s, name): // a later line or file overrides it
		default:
			errs = append(errs, fmt.Errorf(droppedSetting, at(path, s.line), name))
		}
	}
	return errors.Join(errs...)
}

// isPlainSetting reports whether every version of systemd reads a statement as a setting of name. data is the file, and text
// the result of envText.
func isPlainSetting(data []byte, text string, s statement, name string) bool {
	written, _, _ := strings.Cut(s.text, "=")
	if !s.assigns || strings.Trim(written, " \t") != name || !utf8.ValidString(s.text) {
		return false
	}

	if s.line == 1 {
		return !strings.HasPrefix(string(data), byteOrderMark)
	}
	above := strings.Split(text, "\n")[s.line-2]
	return !strings.HasSuffix(above, `\`) // before version 254, that continues a comment
}
