package updater

import (
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/coordd/coordd/locksmith/internal/update/daemons"
	"github.com/coordd/coordd/recipes/input"
)

// An updated machine is on trial until its rollout is over, which may take days. Until its soak ends, every daemon must run:
// see services.go. Afterwards an operator may stop one, and only a failure or a crash counts. The machine then relapses,
// and that daemon must run again.

// isOnTrial reports whether other machines rely on the health of this one because of an update.
func (u *Updater) isOnTrial(now time.Time) bool { return u.mustRunDaemons(now) || u.isWatched(now) }

// isWatched reports whether an update is done, and other machines have yet to follow it.
func (u *Updater) isWatched(now time.Time) bool {
	return !u.IsUnverified() && u.participant.IsOnTrial(now)
}

// checkAfterSoak fails if a service has failed or crashed while the machine is on trial. It leaves out the daemons
// that have been judged already.
func (u *Updater) checkAfterSoak(ctx context.Context, judged daemons.List, since, now time.Time) error {
	if !u.isWatched(now) {
		return nil
	}

	list := slices.DeleteFunc(u.journal.TrialDaemons(), func(d daemons.Daemon) bool { return judged.Has(d.Name) })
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

	u.Warn("cannot tell whether the rollout of an update is over", u.participant.ConfirmTrials(ctx, now))
	if !u.isWatched(now) {
		return nil
	}

	// The relapse and a retry judge this list, so stopping a daemon that has failed does not let the rollout go on.
	failed := slices.DeleteFunc(list, func(d daemons.Daemon) bool { return !slices.Contains(verdict.Failing(), d.Name) })
	others := slices.DeleteFunc(u.journal.Daemons(), func(d daemons.Daemon) bool { return failed.Has(d.Name) })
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

		if unit == "" && u.participant.IsOnTrialAsCanary(now) && u.hasFailedHere(s) && s.FailedAt.After(since) {
			unit = s.Name
		}
		if unit != "" {
			return fmt.Errorf("%s has failed since the update (journalctl -u %s)", unit, input.ShellWord(unit))
		}
	}
	return nil
}
