package journal

import (
	"encoding/json"
	"errors"
	"io/fs"
	"os"
	"strconv"
	"time"
)

// LastReboot is what an agent tells the agent of the next boot. By then the record of the
// slot may be gone, and a machine that reboots without a slot has no record.
type LastReboot struct {
	BootID   string `json:"boot_id"`            // of the boot in which the reboot was requested
	Reason   string `json:"reason"`             // why, for operators
	Requests string `json:"requests,omitempty"` // the reasons of the triggers; earlier releases do not write them
}

// RecordReboot saves why the machine reboots, and may count it among the reboots in a row. The reboot continues after an
// error: then the agent may reboot the machine twice for the same request.
func (j *Journal) RecordReboot(last LastReboot, counts bool) {
	b, _ := json.Marshal(last) // strings can always be encoded
	j.Warn("cannot save the reason of the reboot", j.StateDir.Write(lastRebootFile, string(b)))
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
	if last.BootID == j.BootID {
		return LastReboot{}, time.Time{}
	}
	return last, wentDown
}

// RemoveLastReboot removes the file that LastReboot reads. So an agent that is restarted by hand may
// reboot for the same request again.
func (j *Journal) RemoveLastReboot() {
	if err := os.Remove(j.StateDir.Path(lastRebootFile)); !errors.Is(err, fs.ErrNotExist) {
		j.Warn("cannot delete the reason of the last reboot", err)
	}
}

// RebootsInARow returns how often the machine has just rebooted. It is 0 without a state directory.
func (j *Journal) RebootsInARow() (n int) {
	_, err := j.StateDir.ReadJSON(RebootsFile, &n)
	j.Warn("cannot read the number of reboots in a row", err)
	return n
}

// SetRebootsInARow saves that number.
func (j *Journal) SetRebootsInARow(n int) {
	j.Warn("cannot save the number of reboots in a row", j.StateDir.Write(RebootsFile, strconv.Itoa(max(0, n))+"\n"))
}

// EndRow resets the number of reboots in a row.
func (j *Journal) EndRow() {
	if err := os.Remove(j.StateDir.Path(RebootsFile)); !errors.Is(err, fs.ErrNotExist) {
		j.Warn("cannot reset the number of reboots in a row", err)
	}
}
