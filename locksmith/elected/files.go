package elected

import (
	"os"

	"github.com/coordd/coordd/locksmith/internal/host/unitname"
)

// settingsDir has a credentials directory and a file of variables for each unit.
const settingsDir = "/etc/locksmith/services/"

// markDir names the services that lock-leader@ has run for. The generator and the scripts of the package know it too.
const markDir = "/etc/locksmith/gated"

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

// VariablesFile returns the file of variables that lock-leader@ and lock-timer@ read for a unit. For what is not the name of a
// unit, it returns "", which reads as a missing file.
func VariablesFile(unit string) string {
	if !unitname.IsFull(unitname.Full(unit)) {
		return ""
	}
	return settingsDir + DefaultName(unit) + ".env"
}
