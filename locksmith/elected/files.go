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

// CheckVariables returns an error if a setting in that file has not arrived in environ: see [config.CheckUnitVariables].
func CheckVariables(unit string, isSetting func(name string) bool, environ []string) error {
	if !unitname.IsFull(unitname.Full(unit)) {
		return nil
	}
	return config.CheckUnitVariables(variablesFile(unit), isSetting, environ)
}

func variablesFile(unit string) string { return settingsDir + DefaultName(unit) + ".env" }
