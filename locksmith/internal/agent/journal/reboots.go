package journal

import "time"

// This file keeps what protects a machine from a reboot loop: why it has last rebooted, and how many times it has rebooted in a row.
// Package trigger reads both.

// LastReboot is what an agent tells the agent of the next boot. By then the record of the
// slot may be gone, and a machine that reboots without a slot has no record.
type LastReboot struct {
	BootID   string `json:"boot_id"`            // of the boot in which the reboot was requested
	Reason   string `json:"reason"`             // why, for operators
	Requests string `json:"requests,omitempty"` // the reasons of the triggers; earlier releases do not write them
}

// RecordReboot saves why the machine reboots. With counts, it adds the reboot to those in a row, once however often it is called.
// The reboot continues after an error: then the agent may reboot the machine twice for the same request.
func (j *Journal) RecordReboot(last LastReboot, counts bool) {
	j.Warn("cannot save the reason of the reboot", writeJSON(j.StateDir, lastRebootFile, last))
	if counts && !j.isCounted {
		j.SetRebootsInARow(j.RebootsInARow() + 1)
		j.isCounted = true
	}
}

// IsCounted reports whether the coming reboot is among those in a row already.
func (j *Journal) IsCounted() bool { return j.isCounted }

// ForgetReboot undoes RecordReboot for a machine that stays up.
func (j *Journal) ForgetReboot() {
	j.RemoveLastReboot()
	if j.isCounted {
		j.SetRebootsInARow(j.RebootsInARow() - 1)
	}
	j.isCounted = false
}

// LastReboot returns why and when the last agent rebooted the machine. The time is zero if it did not.
func (j *Journal) LastReboot() (last LastReboot, wentDown time.Time) {
	wentDown, err := j.StateDir.ReadJSON(lastRebootFile, &last)
	j.Warn("cannot read the reason of the last reboot", err)
	if last.BootID == j.BootID { // the reboot has not happened
		return LastReboot{}, time.Time{}
	}
	return last, wentDown
}

// RemoveLastReboot removes the file that LastReboot reads. Only the first agent after the reboot then knows its reason, so an agent
// that is restarted by hand may reboot for the same request again.
func (j *Journal) RemoveLastReboot() {
	j.remove(lastRebootFile, "cannot delete the reason of the last reboot")
}

// RebootsInARow returns how often the machine has just rebooted. It is 0 without a state directory.
func (j *Journal) RebootsInARow() (n int) {
	_, err := j.StateDir.ReadJSON(RebootsFile, &n)
	j.Warn("cannot read the number of reboots in a row", err)
	return n
}

// SetRebootsInARow saves the number of reboots in a row.
func (j *Journal) SetRebootsInARow(n int) {
	j.Warn("cannot save the number of reboots in a row", writeJSON(j.StateDir, RebootsFile, max(0, n)))
}

// EndRow resets the number of reboots in a row.
func (j *Journal) EndRow() { j.remove(RebootsFile, "cannot reset the number of reboots in a row") }
