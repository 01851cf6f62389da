package elected

import (
	"os"

	"github.com/coordd/coordd/locksmith/config"
	"github.com/coordd/coordd/locksmith/internal/host/unitname"
)

// settingsDir has a credentials directory and a file of variables for each unit.
const settingsDir = "/etc/locksmith/services/"

// Credentials returns the credentials directory that this machine has for a unit, or "".
func Credentials(unit string) string {
	if !unitname.IsFull(unitname.Full(unit)) {
		return ""
	}

	dir := settingsDir + DefaultName(unit)
	info, err := os.Stat(dir)
	if err != nil || !info.IsDir() {
		return ""
	}
	return dir
}

// Variables returns what the file of lock-leader@ and lock-timer@ sets for a unit, as NAME=value.
func Variables(unit string) []string {
	if !unitname.IsFull(unitname.Full(unit)) {
		return nil
	}
	return config.ControlVariables(variablesFile(unit))
}

// CheckVariables returns an error if a variable of that file has the prefix, and has not arrived in environ.
func CheckVariables(unit, prefix string, environ []string) error {
	if !unitname.IsFull(unitname.Full(unit)) {
		return nil
	}
	return config.CheckUnitVariables(variablesFile(unit), prefix, environ)
}

func variablesFile(unit string) string { return settingsDir + DefaultName(unit) + ".env" }
