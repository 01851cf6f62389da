package updater

import (
	"cmp"
	"context"
	"fmt"
	"time"

	"github.com/coordd/coordd/locksmith/internal/rollout"
	"github.com/coordd/coordd/locksmith/reason"
	"github.com/coordd/coordd/recipes/input"
)

// FailHandover stops the rollout, because an elected service has failed on the machine that has taken it over.
func (u *Updater) FailHandover(ctx context.Context, why reason.Reason, now time.Time) {
	u.noteBaseline(ctx, now) // the next attempt counts as one after a relapse
	u.participant.HoldBack(now)
	u.participant.Fail(why, now)
}

// standbyServices returns the elected services of a canary. It comes out of its update as their standby, so its soak tries one
// only if an operator moves it there.
func (u *Updater) standbyServices(ctx context.Context) rollout.Packages {
	var names []string
	if u.participant.IsCanary() {
		for _, status := range u.Candidates.Shared(ctx) {
			names = append(names, status.Name)
		}
	}
	return rollout.PackagesOf(names)
}

// checkElected fails if a service has failed on a canary since its update. After the failover, no unit shows that.
func (u *Updater) checkElected(ctx context.Context) error {
	if !u.participant.IsCanary() {
		return nil
	}
	for _, status := range u.Candidates.Shared(ctx) {
		if since := cmp.Or(u.blamedUpdate, u.journal.Updated); status.FailedAt.After(since) {
			u.blamedUpdate = since
			return fmt.Errorf("the elected service %s has failed here since the update; to try it again, run: "+
				"locksmithctl service move %s --to %s", status.Name, input.ShellWord(status.Name), input.ShellWord(u.Self.Hostname))
		}
	}
	return nil
}
