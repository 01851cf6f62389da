package journal

import (
	"fmt"
	"time"

	"github.com/coordd/coordd/locksmith/internal/machine"
)

// Upgrade is the target of a requested reboot. It applies to a manual reboot too. If a new kernel or operating system does not
// start, the boot loader may fall back to the old one. Then the machine is healthy, but the update is bad.
type Upgrade struct {
	BootID string          `json:"boot_id"` // in which the reboot was requested
	From   machine.Release `json:"from"`
	To     machine.Release `json:"to"` // has only what must change, which may be nothing
}

// SetUpgrade saves what the next reboot is for.
func (j *Journal) SetUpgrade(u Upgrade) {
	if j.Upgrade != u {
		j.Upgrade = u
		j.Save()
	}
}

// Need says since when the machine's own triggers have been asking for a reboot.
type Need struct {
	BootID string    `json:"boot_id"`
	Since  time.Time `json:"since"`
}

// SetNeed saves that, or with the zero value that they do not ask.
func (j *Journal) SetNeed(n Need) {
	if j.Need != n {
		j.Need = n
		j.Save()
	}
}

// Answer is the request that the sentinel command makes, or the zero value while it makes none.
type Answer struct {
	Why     string `json:"why"`
	BootID  string `json:"boot_id"`         // in which the command began to give it
	IsSpent bool   `json:"spent,omitempty"` // it is known to outlast a reboot, and that is no failure
}

// SetAnswer saves the answer.
func (j *Journal) SetAnswer(a Answer) {
	if j.Answer != a {
		j.Answer = a
		j.Save()
	}
}

// IsDone reports whether a reboot was requested, and the machine has booted since.
func (u Upgrade) IsDone(bootID string) bool { return u.BootID != "" && u.BootID != bootID }

// Missed returns why the reboot has missed its purpose, or "". Any other release than the old one is
// a success: a still newer one may have been installed meanwhile.
func (u Upgrade) Missed(bootID string, running machine.Release) string {
	switch {
	case !u.IsDone(bootID):
	case u.To.Kernel != "" && u.From.Kernel != "" && u.From.Kernel == running.Kernel:
		return fmt.Sprintf("the machine rebooted for kernel %s, but runs %s again", u.To.Kernel, running.Kernel)
	case u.To.OS != "" && u.From.OS != "" && u.From.OS == running.OS:
		return fmt.Sprintf("the machine rebooted for version %s, but runs %s again", u.To.OS, running.OS)
	}
	return ""
}
