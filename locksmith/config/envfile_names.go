package config

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
)

// Assignment is a line NAME=value in a file of variables.
type Assignment struct {
	Name, Value string
	Place       string // the file and the line
	HasComment  bool   // a # follows the value on its line. systemd takes the comment for a part of the value
}

var (
	variableName    = lazyRegexp(`^[\w-]+$`)
	trailingComment = lazyRegexp(`^[^=]*=[ \t]*("[^"]*"|'[^']*'|[^"']*)[ \t]+#`)
)

// Assignments returns the lines of a unit's EnvironmentFile= that are meant to set a variable, also those with "export".
// A file that is missing or cannot be read has none.
func Assignments(path string) (all []Assignment) {
	text, _ := readEnvFile(path) // CheckUnitVariables reports a wrong encoding
	for _, s := range parseEnvFile(text) {
		if s.assigns && variableName().MatchString(s.name) {
			all = append(all, Assignment{Name: s.name, Value: s.value, Place: at(path, s.line), HasComment: trailingComment().MatchString(s.text)})
		}
	}
	return all
}

// settingsEnding matches what people append to a name for its file of variables. It leaves out the files of other units, such as
// NAME.v2.env, credentials, and the leftovers of editors and package managers.
var settingsEnding = lazyRegexp(`(?i)^(\.service|\.timer)?(\.env|\.conf|\.config|\.cfg|\.ini)?(\.txt)?$`)

// CheckFileName refuses a file that is meant to be path, the NAME.env that a unit reads. Such a file is beside path, and is named
// for NAME or for one of units. It is accepted if all its values are in environ, as when a drop-in names it.
func CheckFileName(path string, environ []string, units ...string) error {
	dir, own := filepath.Dir(path), filepath.Base(path)
	name := strings.TrimSuffix(own, ".env")

	// Beside a file that is in use, most others may be old copies. A package's file with only comments is not in use.
	suspects := []string{name + ".service.env"}
	if len(Assignments(path)) == 0 {
		suspects = filesNamedFor(dir, append([]string{name}, units...))
	}

	for _, suspect := range suspects {
		if misnamed := filepath.Join(dir, suspect); !isInEffect(misnamed, environ) {
			return fmt.Errorf("%s is not read: move its settings to %s, and remove it", misnamed, own)
		}
	}
	return nil
}

// filesNamedFor returns the entries of a directory that consist of one of names and a settingsEnding.
func filesNamedFor(dir string, names []string) (files []string) {
	entries, _ := os.ReadDir(dir) // without the directory there are no such files
	for _, e := range entries {
		for _, name := range names {
			if ending, ok := strings.CutPrefix(e.Name(), name); ok && settingsEnding().MatchString(ending) {
				files = append(files, e.Name())
			}
		}
	}
	return files
}

// isInEffect reports whether environ has all values of a file of variables.
func isInEffect(path string, environ []string) bool {
	written := map[string]string{}
	for _, a := range Assignments(path) {
		written[a.Name] = a.Value
	}

	arrived := valuesOf(environ)
	for name, value := range written {
		if arrived[name] != value {
			return false
		}
	}
	return true
}

// valuesOf returns the values of an environment by their names.
func valuesOf(environ []string) map[string]string {
	values := map[string]string{}
	for _, variable := range environ {
		name, value, _ := strings.Cut(variable, "=")
		values[name] = value
	}
	return values
}
