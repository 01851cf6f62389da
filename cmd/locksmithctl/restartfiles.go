package main

import (
	"errors"
	"io/fs"
	"strings"

	"github.com/coordd/coordd/cmd/internal/environment"
	"github.com/coordd/coordd/locksmith/config"
)

// followUnitFiles sets the flags of restart that lock-restart@ would have. Otherwise a restart by hand would free the slot of a
// unit that still fails its check.
func (s *session) followUnitFiles(unit string) error {
	variables, warnings, err := config.RestartVariables("/", unit)
	for _, warning := range warnings {
		s.warn("%s", warning)
	}
	if errors.Is(err, fs.ErrPermission) { // this user can make only a dry run
		s.warn("%v", err)
	} else if err != nil {
		return err
	}
	if _, err := environment.Set(s.cmd.LocalNonPersistentFlags(), variablePrefix, variables); err != nil { // the others are for the store
		return err
	}
	const ignoring = "ignoring %s in /etc/locksmith/restart.env or restart-%s.env: "
	for _, v := range variables {
		name, value, _ := strings.Cut(v, "=")
		switch f := environment.Flag(s.cmd.Flags(), variablePrefix, name); {
		case f == nil:
			s.warn(ignoring+"locksmithctl has no such flag", name, unit)
		case !f.Changed && value != "" && value != f.Value.String():
			s.warn(ignoring+"only lock-restart@ takes it from there; give --%s", name, unit, f.Name)
		}
	}
	return nil
}

// parseCheck reads the value of --check, which may be from a variable or a file.
func (s *session) parseCheck(text string) ([]string, error) {
	isTyped := environment.Origins(s.cmd.Flags(), "--check") == ""
	if isTyped {
		return config.ParseCommand(text)
	}

	// In a stored value, a mistake that skips no part of the check is only a warning.
	argv, warning, err := config.ParseCheck(text)
	if warning != "" {
		s.warn("%sCHECK: %s", variablePrefix, warning)
	}
	return argv, err
}
