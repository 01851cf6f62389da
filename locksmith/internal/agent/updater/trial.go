package updater

import (
	"context"
	"slices"
	"time"

	"github.com/coordd/coordd/locksmith/internal/update/daemons"
)

// Some updates break a service only after hours, so an updated machine stays on trial until its rollout is over, which may take days.
// Until its soak ends, every daemon must run: see services.go. This file has the milder check for the time after that. An operator may
// now stop a daemon, and only a failure or a crash counts. The machine then relapses, and that daemon must run again.

// IsOnTrial reports whether other machines rely on the health of this one because of an update.
func (u *Updater) IsOnTrial(now time.Time) bool { return u.mustRunDaemons(now) || u.isWatched(now) }

// isWatched reports whether an update is done, and other machines have yet to follow it.
func (u *Updater) isWatched(now time.Time) bool {
	return !u.IsUnverified() && u.Participant.IsOnTrial(now)
}

// checkAfterSoak fails if a service has failed or crashed while the machine is on trial. It leaves out the daemons
// that have been judged already.
func (u *Updater) checkAfterSoak(ctx context.Context, judged daemons.List, since, now time.Time) error {
	if !u.isWatched(now) {
		return nil
	}

	// Look for a failure among the daemons, and then among the elected services.
	list := slices.DeleteFunc(u.Journal.TrialDaemons(), func(d daemons.Daemon) bool { return judged.Has(d.Name) })
	verdict, err := u.daemons().JudgeFailures(ctx, list, since, now)
	if err == nil {
		err = u.explain(ctx, verdict, list)
	}
	if err == nil {
		err = u.checkElectedAfterSoak(ctx, since, now)
	}
	if err == nil {
		return nil
	}

	// The failure does not count if the rollout has ended meanwhile, so ask the store.
	u.Warn("cannot tell whether the rollout of an update is over", u.Participant.ConfirmTrials(ctx, now))
	if !u.isWatched(now) {
		return nil
	}

	// Put the failed daemons back on the list of those that must run. Otherwise stopping one would let the rollout continue.
	failed := slices.DeleteFunc(list, func(d daemons.Daemon) bool { return !slices.Contains(verdict.Failing(), d.Name) })
	others := slices.DeleteFunc(u.Journal.Daemons(), func(d daemons.Daemon) bool { return failed.Has(d.Name) })
	u.saveDaemons(append(others, failed...))
	return err
}

// checkElectedAfterSoak fails if an elected service fails on this machine, or has just failed over from a canary.
func (u *Updater) checkElectedAfterSoak(ctx context.Context, since, now time.Time) error {
	for _, s := range u.Candidates.Shared(ctx) {
		unit, err := u.failedUnitOf(ctx, s, since)
		if err != nil {
			return err
		}
		if unit != "" {
			return failedSinceUpdate(unit)
		}

		hasJustFailedOver := u.hasFailedHere(s) && s.FailedAt.After(since)
		if hasJustFailedOver && u.Participant.IsOnTrialAsCanary(now) {
			return failedSinceUpdate(s.Name)
		}
	}
	return nil
}
