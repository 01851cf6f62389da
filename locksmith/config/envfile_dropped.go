package config

import (
	"errors"
	"fmt"
	"strings"
	"unicode/utf8"

	"github.com/coordd/coordd/recipes/input"
)

const droppedSetting = `%s: systemd has not taken %s from here. Begin a line with NAME=value, in capitals and without export. ` +
	`Close all quotes, end no line before it with \, and save the file as UTF-8 without a byte-order mark`

// A setting can be meant by any word before the first = of a statement, and by any later word that an = follows.
var (
	wordInName  = lazyRegexp(`[A-Za-z][\w-]*`)
	wordInValue = lazyRegexp(`([A-Za-z][\w-]*)[ \t]*=`)
)

// CheckUnitVariables returns an error for each setting that the EnvironmentFile= of a unit mentions outside a comment, but that has
// not arrived in environ. systemd starts the program all the same, which then runs with a default. isSetting tells the program's
// variables, in capitals, from other words. The errors quote no value, which may be a password.
func CheckUnitVariables(path string, isSetting func(name string) bool, environ []string) error {
	arrived := valuesOf(environ)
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

	hasArrived := func(s statement, name string) bool {
		value, isSet := arrived[name]
		switch {
		case !isSet:
			return false
		case !s.assigns:
			return s.name == name // "export NAME" sets nothing in a shell either
		}
		return value == s.value || isPlainSetting(data, text, s, name) // a later line or file can override a plain one
	}

	var errs []error
	for _, s := range parseEnvFile(text) {
		for _, name := range wordInName().FindAllString(strings.ToUpper(s.name), -1) {
			if isSetting(name) && !hasArrived(s, name) {
				errs = append(errs, fmt.Errorf(droppedSetting, at(path, s.line), name))
			}
		}

		_, value, _ := strings.Cut(s.text, "=")
		for _, inner := range wordInValue().FindAllStringSubmatch(strings.ToUpper(value), -1) {
			if name := inner[1]; isSetting(name) {
				errs = append(errs, fmt.Errorf(droppedSetting, at(path, s.line), name))
			}
		}
	}
	return errors.Join(errs...)
}

// isPlainSetting reports whether every version of systemd reads a statement as a setting of name. data is the file, and text
// the result of envText.
func isPlainSetting(data []byte, text string, s statement, name string) bool {
	written, _, _ := strings.Cut(s.text, "=")
	if strings.Trim(written, " \t") != name || !utf8.ValidString(s.text) {
		return false
	}

	if s.line == 1 {
		return !strings.HasPrefix(string(data), byteOrderMark)
	}
	above := strings.Split(text, "\n")[s.line-2]
	return !strings.HasSuffix(above, `\`) // before version 254, that continues a comment
}
