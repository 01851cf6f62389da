package journal

import (
	"encoding/json"
	"errors"
	"io/fs"
	"slices"

	"github.com/coordd/coordd/locksmith/internal/update/daemons"
)

const daemonsFile = "daemons" // in the state directory: a daemons.List

// Lists of services that earlier releases have written.
const (
	earlierWatched PackageList = "watched" // those that the last update has restarted or broken
	earlierBroken  PackageList = "broken"  // those that were failing at the last check
)

// DaemonHost returns the machine whose daemons are recorded and judged, as it is now.
func (j *Journal) DaemonHost() daemons.Machine {
	return daemons.Machine{
		Systemd: j.Machine.Systemd(), Candidates: j.Candidates, BootID: j.BootID,
		IsDrained: j.HooksMayStopDaemons(), Ignored: j.Settings.Health.IgnoreUnits,
	}
}

// HooksMayStopDaemons reports whether hooks may keep daemons from running until the undrain.
func (j *Journal) HooksMayStopDaemons() bool {
	return j.IsDrained() && len(j.Settings.HooksOf("before"))+len(j.Settings.HooksOf("after")) > 0
}

// Daemons returns a copy of the daemons that must run after the last update.
func (j *Journal) Daemons() daemons.List { return slices.Clone(j.daemons) }

// SetDaemons saves the list if it has changed. After an error, the list lasts as long as the agent.
func (j *Journal) SetDaemons(list daemons.List) error {
	if j.hasDaemons && slices.Equal(list, j.daemons) {
		return nil
	}

	j.daemons = slices.Clone(list)
	text, _ := json.Marshal(list) // strings can always be encoded
	err := j.StateDir.Write(daemonsFile, string(text)+"\n")
	j.hasDaemons = err == nil
	return err
}

// HasDaemons reports whether the state directory has an intact list.
func (j *Journal) HasDaemons() bool { return j.hasDaemons }

func (j *Journal) loadDaemons() {
	j.daemons = nil
	text, _, err := j.StateDir.Read(daemonsFile)
	if err == nil {
		err = json.Unmarshal(text, &j.daemons)
	}

	j.hasDaemons = err == nil
	if !errors.Is(err, fs.ErrNotExist) {
		j.Warn("cannot read the list of services", err)
	}
}

// EarlierServices returns the services that an agent of an earlier release has found broken, or has watched in an unverified update.
func (j *Journal) EarlierServices(isUnverified bool) []string {
	if isUnverified {
		return j.Packages(earlierWatched)
	}
	return j.Packages(earlierBroken)
}
