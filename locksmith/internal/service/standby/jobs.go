package standby

import (
	"os"
	"path/filepath"
)

// Files in the directory of a unit, in all releases.
const (
	JobFile   = "lock-timer" // exists while lock-timer@ runs for the unit
	TokenFile = "token"      // exists while the unit may run
)

// RunningJobs returns the units that run under lock-timer@ now. A unit that waits for its lock is not among them.
func (d Dir) RunningJobs() (units []string) {
	entries, _ := os.ReadDir(d.Of("")) // Units reports why it cannot be read
	for _, entry := range entries {
		unit := entry.Name() + ".service"
		if d.has(unit, JobFile) && d.has(unit, TokenFile) {
			units = append(units, unit)
		}
	}
	return units
}

func (d Dir) has(unit, file string) bool {
	_, err := os.Stat(filepath.Join(d.Of(unit), file))
	return err == nil
}
