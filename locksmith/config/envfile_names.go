package config

import (
	"fmt"
	"path/filepath"
	"strings"
)

// Assignment is a line NAME=value in a file of variables.
type Assignment struct {
	Name, Value string
	Place       string // the file and the line
}

var variableName = lazyRegexp(`^[\w-]+$`)

// Assignments returns the lines of a unit's EnvironmentFile= that are meant to set a variable, also those with "export".
// A file that is missing or cannot be read has none.
func Assignments(path string) (all []Assignment) {
	text, _ := readEnvFile(path) // CheckUnitVariables reports a wrong encoding
	for _, s := range parseEnvFile(text) {
		if s.assigns && variableName().MatchString(s.name) {
			all = append(all, Assignment{Name: s.name, Value: s.value, Place: at(path, s.line)})
		}
	}
	return all
}

// CheckFileName refuses a file NAME.service.env beside path, which is the NAME.env that a unit reads. It accepts the file if all
// its values are in environ, as when a drop-in names it.
func CheckFileName(path string, environ []string) error {
	misnamed := strings.TrimSuffix(path, ".env") + ".service.env"
	written := map[string]string{}
	for _, a := range Assignments(misnamed) {
		written[a.Name] = a.Value
	}

	arrived := valuesOf(environ)
	for name, value := range written {
		if arrived[name] != value {
			return fmt.Errorf("%s is not read: move its settings to %s, and remove it", misnamed, filepath.Base(path))
		}
	}
	return nil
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
