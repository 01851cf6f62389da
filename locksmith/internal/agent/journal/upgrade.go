package journal

import (
	"fmt"
	"time"

	"github.com/coordd/coordd/locksmith/internal/machine"
)

// This file keeps what the triggers have asked for: since when they ask, which kernel or OS version the reboot is for, and what the
// sentinel command has answered. That command is a configured program that says whether the machine needs a reboot. After the
// reboot, the agent compares all this with what it finds.

// Upgrade is the target of a requested reboot. It applies to a manual reboot too. If a new kernel or operating system does not
// start, the boot loader may fall back to the old one. Then the machine is healthy, but the update is bad.
type Upgrade struct {
	BootID string          `json:"boot_id"` // in which the reboot was requested
	From   machine.Release `json:"from"`
	To     machine.Release `json:"to"` // has only what must change, which may be nothing
}

// IsDone reports whether a reboot was requested, and the machine has booted since.
func (u Upgrade) IsDone(bootID string) bool { return u.BootID != "" && u.BootID != bootID }

// Missed returns why the reboot has missed its purpose, or "". Any other release than the old one is
// a success: a still newer one may have been installed meanwhile.
func (u Upgrade) Missed(bootID string, running machine.Release) string {
	isUnchanged := func(before, now string) bool { return before != "" && before == now }
	switch {
	case !u.IsDone(bootID): // the reboot is still to come
	case u.To.Kernel != "" && isUnchanged(u.From.Kernel, running.Kernel):
		return fmt.Sprintf("the machine rebooted for kernel %s, but runs %s again", u.To.Kernel, running.Kernel)
	case u.To.OS != "" && isUnchanged(u.From.OS, running.OS):
		return fmt.Sprintf("the machine rebooted for version %s, but runs %s again", u.To.OS, running.OS)
	}
	return ""
}

// SetUpgrade saves what the next reboot is for.
func (j *Journal) SetUpgrade(u Upgrade) { set(j, &j.Upgrade, u) }

// Need says since when the machine's own triggers have been asking for a reboot.
type Need struct {
	BootID string    `json:"boot_id"`
	Since  time.Time `json:"since"`
}

// SetNeed saves since when the triggers ask, or with the zero value that they do not.
func (j *Journal) SetNeed(n Need) { set(j, &j.Need, n) }

// Answer is the request that the sentinel command makes, or the zero value while it makes none.
type Answer struct {
	Why     string `json:"why"`
	BootID  string `json:"boot_id"`         // in which the command began to give it
	IsSpent bool   `json:"spent,omitempty"` // a reboot is known not to end this answer, and that is no failure
}

// SetAnswer saves the answer of the sentinel command.
func (j *Journal) SetAnswer(a Answer) { set(j, &j.Answer, a) }
