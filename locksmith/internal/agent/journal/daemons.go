package journal

import (
	"slices"

	"github.com/coordd/coordd/locksmith/internal/update/daemons"
)

// This file keeps the lists of daemons for an update: those that must run after it, and those that are watched for the rest of its
// trial. A list is made before the drain and judged after the installation, often by another agent in another boot.

// Files in the state directory. Each has a daemons.List.
const (
	daemonsFile = "daemons"
	trialFile   = "trial"
)

// DaemonHost returns the machine as package daemons needs it to list and judge its daemons.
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
	err := writeJSON(j.StateDir, daemonsFile, list)
	j.hasDaemons = err == nil
	return err
}

// HasDaemons reports whether the state directory has an intact list.
func (j *Journal) HasDaemons() bool { return j.hasDaemons }

func (j *Journal) loadDaemons() {
	j.daemons = nil
	written, err := j.StateDir.ReadJSON(daemonsFile, &j.daemons)
	j.Warn("cannot read the list of services", err)
	j.hasDaemons = !written.IsZero()
}

// SetTrialDaemons saves all daemons of an update that is over. Unlike [Journal.Daemons], this list keeps those that have passed.
func (j *Journal) SetTrialDaemons(list daemons.List) {
	j.Warn("cannot save the list of services", writeJSON(j.StateDir, trialFile, list))
}

// TrialDaemons returns what SetTrialDaemons has saved.
func (j *Journal) TrialDaemons() (list daemons.List) {
	_, err := j.StateDir.ReadJSON(trialFile, &list)
	j.Warn("cannot read the list of services", err)
	return list
}
