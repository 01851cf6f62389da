package agent

import (
	"cmp"
	"context"
	"fmt"
	"time"

	"github.com/coordd/coordd/cmd/internal/locksmith/host"
)

// upgrade is what a requested reboot is for, whoever reboots the machine. If a new kernel or operating system does not
// start, the boot loader may fall back to the old one. Then the machine is healthy, but the update is bad.
type upgrade struct {
	BootID string       `json:"boot_id"` // in which the reboot was requested
	From   host.Release `json:"from"`
	To     host.Release `json:"to"` // has only what must change, which may be nothing
}

// expect records what the requests want to boot. failed is the error of the triggers that did not answer: what
// those wanted stays.
func (a *Agent) expect(requests []host.Request, failed error) {
	if len(requests) == 0 || a.isSpent() {
		a.setUpgrade(upgrade{})
		return
	}
	u := upgrade{BootID: a.bootID, From: a.running}
	if failed != nil {
		u.To = a.persisted.Upgrade.To
	}
	for _, r := range requests {
		u.To = host.Release{Kernel: cmp.Or(r.For.Kernel, u.To.Kernel), OS: cmp.Or(r.For.OS, u.To.OS)}
	}
	a.setUpgrade(u)
}

func (a *Agent) setUpgrade(u upgrade) {
	if a.persisted.Upgrade != u {
		a.persisted.Upgrade = u
		a.persist()
	}
}

// isDone reports whether a reboot was requested, and the machine has booted since.
func (u upgrade) isDone(bootID string) bool { return u.BootID != "" && u.BootID != bootID }

// missed returns why the reboot has missed its purpose, or "". Any other release than the old one is
// a success: a still newer one may have been installed meanwhile.
func (u upgrade) missed(bootID string, running host.Release) string {
	switch {
	case !u.isDone(bootID):
	case u.To.Kernel != "" && u.From.Kernel != "" && u.From.Kernel == running.Kernel:
		return fmt.Sprintf("the machine rebooted for kernel %s, but runs %s again", u.To.Kernel, running.Kernel)
	case u.To.OS != "" && u.From.OS != "" && u.From.OS == running.OS:
		return fmt.Sprintf("the machine rebooted for version %s, but runs %s again", u.To.OS, running.OS)
	}
	return ""
}

// failFallback fails a machine that runs the old release.
func (a *Agent) failFallback(ctx context.Context, now time.Time) error {
	why := a.fellBack
	if a.Group != nil {
		group := a.Group.Name()
		if a.slot != nil {
			group = a.slot.Record.Group
		}
		why += fmt.Sprintf("; boot the new one, or accept the old one with: locksmithctl --group '%s' unlock '%s'", group, a.Self.ID)
	}
	return a.fail(ctx, now, why)
}
