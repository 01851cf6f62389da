package updater

import (
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/coordd/coordd/locksmith/internal/agent/journal"
	"github.com/coordd/coordd/locksmith/internal/pipeline/handover"
	"github.com/coordd/coordd/locksmith/internal/reason"
	"github.com/coordd/coordd/locksmith/internal/service/standby"
	"github.com/coordd/coordd/recipes/input"
)

// FailHandover stops the rollout, because an elected service has failed on the machine that has taken it over.
func (u *Updater) FailHandover(ctx context.Context, why reason.Reason, now time.Time) {
	u.noteBaseline(ctx) // the next attempt counts as one after a relapse
	u.participant.HoldBack(now)
	u.participant.Fail(why, now)
}

// checkElected fails if an elected service fails on this machine, or has done so on a canary and has yet to pass a soak there.
func (u *Updater) checkElected(ctx context.Context, since time.Time) error {
	var failure error
	for _, s := range u.Candidates.Shared(ctx) {
		unit, err := u.failedUnitOf(ctx, s, since)
		if err != nil {
			return err
		}

		isCanary := u.participant.IsCanary()
		if isCanary && (unit != "" || u.hasFailedHere(s)) {
			u.addSuspect(s.Name)
		}

		switch {
		case unit != "":
			failure = fmt.Errorf("%s has failed since the update (journalctl -u %s)", unit, input.ShellWord(unit))
		case isCanary && s.State == standby.Leading && s.IsDown:
			failure = fmt.Errorf("%s does not work here: %s", s.Name, s.Text)
		default:
			continue
		}

		if isCanary && u.participant.HasFailedSoak() {
			u.handBack(ctx, s)
		}
	}

	if failure != nil {
		return failure
	}
	return u.checkSuspects(ctx)
}

// hasFailedHere reports whether a service has failed over from this machine since its update. No unit shows that afterwards.
func (u *Updater) hasFailedHere(s handover.Service) bool { return s.FailedAt.After(u.journal.Updated) }

// failedUnitOf returns a unit that has failed or crashed although this machine goes on leading its service, or "".
func (u *Updater) failedUnitOf(ctx context.Context, s handover.Service, since time.Time) (string, error) {
	if s.State != standby.Leading {
		return "", nil
	}

	for _, unit := range u.Candidates.SteadyUnits(s) {
		hasFailed, err := u.daemons().HasFailed(ctx, unit, since)
		if err != nil {
			return "", err
		}
		if hasFailed {
			return unit, nil
		}
	}
	return "", nil
}

// handBack gives up a service that limps on the canary without failing over, because the standbys have a version that works.
// It does so once, so that an operator can move the service here again.
func (u *Updater) handBack(ctx context.Context, s handover.Service) {
	if slices.Contains(u.handedBack, s.Name) {
		return
	}
	u.handedBack = append(u.handedBack, s.Name)

	u.Log.Info("handing back an elected service that has failed its soak", "service", s.Name)
	u.Warn("cannot hand back an elected service", u.Candidates.HandOn(ctx, s.Unit))
}

// suspects returns the statuses of the services that must pass a soak on this machine. New packages need not be their fix.
func (u *Updater) suspects(ctx context.Context) []handover.Service {
	names := u.journal.Packages(journal.Suspect)
	if len(names) == 0 {
		return nil
	}
	return slices.DeleteFunc(u.Candidates.Shared(ctx), func(s handover.Service) bool { return !slices.Contains(names, s.Name) })
}

func worksHere(s handover.Service) bool {
	return s.State == standby.Leading && !s.IsDown && s.FailedAt.IsZero()
}

// checkSuspects fails in the soak of a canary while no updated canary runs a suspect. A drained machine could not take it over.
func (u *Updater) checkSuspects(ctx context.Context) error {
	if u.awaitsChecks() || !u.participant.IsCanary() {
		return nil
	}
	for _, s := range u.suspects(ctx) {
		if !worksHere(s) && (s.State == standby.Leading || !u.isLedByUpdatedCanary(ctx, s)) {
			return fmt.Errorf("%s has failed here; to soak its fix: locksmithctl service move %s --to %s",
				s.Name, input.ShellWord(s.Name), input.ShellWord(u.Self.Hostname))
		}
	}
	return nil
}

// acquitSuspects takes the services that work on this machine off the list of suspects. Its soak must be over.
func (u *Updater) acquitSuspects(ctx context.Context) {
	for _, s := range u.suspects(ctx) {
		if worksHere(s) {
			others := slices.DeleteFunc(u.journal.Packages(journal.Suspect), func(name string) bool { return name == s.Name })
			u.journal.SetPackages(journal.Suspect, others)
		}
	}
}
