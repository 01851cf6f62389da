package config

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"unicode/utf8"

	"github.com/coordd/coordd/recipes/input"
)

// variableIn matches what is meant as the name of a variable, unlike a word of a comment that lacks its #.
var variableIn = lazyRegexp(`[A-Z][A-Z0-9]*_[A-Z0-9_]+`)

// CheckUnitVariables returns an error for each setting in the EnvironmentFile= of a unit that systemd has dropped. systemd starts
// the program all the same, which then runs with a default. environ is what systemd has given the program. The errors quote no
// value, which may be a password.
func CheckUnitVariables(path string, environ []string) error {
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
		if name == "" || slices.Contains(environ, name+"="+s.value) {
			continue
		}

		followsMark := s.line == 1 && strings.HasPrefix(string(data), byteOrderMark)
		if followsMark {
			errs = append(errs, fmt.Errorf("%s: systemd ignores %s after a byte-order mark: save the file as UTF-8 without one", at(path, s.line), name))
		} else if err := s.checkForSystemd(name); err != nil {
			errs = append(errs, fmt.Errorf("%s: %w", at(path, s.line), err))
		}
	}
	return errors.Join(errs...)
}

// checkForSystemd returns why systemd does not take s as a setting of the variable with this name.
func (s statement) checkForSystemd(name string) error {
	written, _, _ := strings.Cut(s.text, "=")
	switch {
	case !s.assigns || strings.Trim(written, " \t") != name:
		return fmt.Errorf("systemd ignores this line: write %s=value, without export or anything else before the name", name)
	case !utf8.ValidString(s.text):
		return fmt.Errorf("the value of %s is not UTF-8, so systemd ignores the whole file: save it as UTF-8", name)
	}
	return nil
}
