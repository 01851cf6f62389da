package updater

import (
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/coordd/coordd/locksmith/internal/agent/journal"
	"github.com/coordd/coordd/locksmith/internal/rollout"
	"github.com/coordd/coordd/locksmith/internal/service/standby"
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

// suspectElected notes the elected services that have failed on a canary since its update. After a failover or a move, no unit
// shows that. failing are the units that fail now.
func (u *Updater) suspectElected(ctx context.Context, failing []string) {
	if !u.participant.IsCanary() {
		return
	}
	for _, status := range u.Candidates.Shared(ctx) {
		if status.FailedAt.After(u.journal.Updated) {
			u.addToList(journal.Suspect, status.Name)
		}
	}
	for _, unit := range failing {
		if status, err := u.Candidates.Status(ctx, unit); err == nil && status.Name != "" {
			u.addToList(journal.Suspect, status.Name)
		}
	}
}

// suspects returns the statuses of the services that must pass a soak on this machine. New packages need not be their fix.
func (u *Updater) suspects(ctx context.Context) []standby.Status {
	names := u.journal.Packages(journal.Suspect)
	if len(names) == 0 {
		return nil
	}
	return slices.DeleteFunc(u.Candidates.Shared(ctx), func(s standby.Status) bool { return !slices.Contains(names, s.Name) })
}

func worksHere(s standby.Status) bool {
	return s.State == standby.Leading && !s.IsDown && s.FailedAt.IsZero()
}

// checkSuspects fails in the soak of a canary that does not run a suspect. A drained machine could not take it over.
func (u *Updater) checkSuspects(ctx context.Context) error {
	if u.IsUnverified() || !u.participant.IsCanary() {
		return nil
	}
	for _, s := range u.suspects(ctx) {
		if !worksHere(s) {
			return fmt.Errorf("%s has failed here; to soak its fix: locksmithctl service move %s --to %s",
				s.Name, input.ShellWord(s.Name), input.ShellWord(u.Self.Hostname))
		}
	}
	return nil
}

// acquitSuspects is for a machine whose soak is over.
func (u *Updater) acquitSuspects(ctx context.Context) {
	for _, s := range u.suspects(ctx) {
		if worksHere(s) {
			others := slices.DeleteFunc(u.journal.Packages(journal.Suspect), func(name string) bool { return name == s.Name })
			u.journal.SetPackages(journal.Suspect, others)
		}
	}
}
