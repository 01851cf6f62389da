package journal

import (
	"os"

	"github.com/coordd/coordd/locksmith/internal/host/statedir"
	"github.com/coordd/coordd/locksmith/internal/update/daemons"
)

// This file keeps the list of daemons that ran before a reboot, so that the agent of the next boot can check that they are back.
// Package bootcheck says when the list is made and when it counts. A command that reboots without the agent writes it too.

const rebootListFile = "reboot-daemons" // in the state directory: a RebootList

// RebootList has the daemons that must run after a reboot. The zero value is no list.
type RebootList struct {
	BootID  string       `json:"boot_id"` // in which it was recorded
	Fence   int64        `json:"fence"`   // of the slot that it belongs to; 0: the machine reboots without one
	Daemons daemons.List `json:"daemons"`
	// Missed has the daemons that stopped or failed shortly before. They join the others at the next boot.
	Missed daemons.List `json:"missed,omitempty"`
	// InService says that the list was made with no reboot planned, in case of a crash. It counts only after the next boot.
	InService bool `json:"in_service,omitempty"`
}

// Exists reports whether l is a list, which may be empty.
func (l *RebootList) Exists() bool { return l.BootID != "" }

// AfterBoot returns all daemons that the next boot must start.
func (l *RebootList) AfterBoot() daemons.List { return l.Daemons.With(l.Missed) }

// SetRebootList saves the list. After an error, the list lasts as long as the agent.
func (j *Journal) SetRebootList(l RebootList) error {
	j.RebootList = l
	return writeJSON(j.StateDir, rebootListFile, l)
}

// RemoveRebootList removes the list that the agent has loaded or saved. It leaves one that a command has saved since.
func (j *Journal) RemoveRebootList() {
	if !j.RebootList.Exists() {
		return
	}

	j.RebootList = RebootList{}
	j.remove(rebootListFile, "cannot delete the list of services that ran before the reboot")
}

func (j *Journal) loadRebootList() {
	j.RebootList = RebootList{}
	if _, err := j.StateDir.ReadJSON(rebootListFile, &j.RebootList); err != nil {
		j.Warn("cannot read the list of services that ran before the reboot", err)
		j.RebootList = RebootList{}
	}

	// After a boot, the daemons that had stopped shortly before it must run too.
	if list := &j.RebootList; list.BootID != j.BootID {
		list.Daemons, list.Missed = list.AfterBoot(), nil
	}
}

// LeaveRebootList saves the list of a command that reboots the machine, for the agent of the next boot. It keeps the agent's list instead
// if only that one has the daemons which are down by now.
func LeaveRebootList(dir statedir.Dir, l RebootList) error {
	var state State
	var earlier RebootList
	_, _ = dir.ReadJSON(machineFile, &state) // a damaged file is no reason to keep a list
	_, _ = dir.ReadJSON(rebootListFile, &earlier)

	switch {
	case !earlier.Exists():
	case earlier.InService: // it may have daemons that were stopped for this reboot
		l.Missed = earlier.AfterBoot()
	case earlier.Fence == 0: // the machine has yet to pass the check of its last reboot
		return nil
	case earlier.Fence == l.Fence && state.Drained != "": // the agent has drained the machine with this slot
		return nil
	}

	if err := os.MkdirAll(string(dir), 0o700); err != nil {
		return err
	}
	return writeJSON(dir, rebootListFile, l)
}
