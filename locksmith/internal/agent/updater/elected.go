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

// An elected service runs on one machine at a time. If an update breaks it, it fails over to a standby with the old version, and the
// updated machine looks healthy again. This file makes such a failure count: the service becomes a suspect, and the canary fails
// its checks until the service has worked on an updated canary.

// FailHandover stops the rollout, because an elected service has failed on the machine that has taken it over.
func (u *Updater) FailHandover(ctx context.Context, why reason.Reason, now time.Time) {
	u.noteBaseline(ctx) // a retry compares its packages with these, as after a relapse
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

		// A canary remembers the failure, because a failover leaves no failed unit behind.
		isCanary := u.participant.IsCanary()
		hasFailed := unit != "" || u.hasFailedHere(s)
		if isCanary && hasFailed {
			u.addSuspect(s.Name)
		}

		switch {
		case unit != "":
			failure = failedSinceUpdate(unit)
		case isCanary && isDownHere(s):
			failure = fmt.Errorf("%s does not work here: %s", s.Name, s.Text)
		default:
			continue
		}

		// The service is broken here, and has not failed over by itself.
		if isCanary && u.participant.HasFailedSoak() {
			u.handBack(ctx, s)
		}
	}

	if failure != nil {
		return failure
	}
	return u.checkSuspects(ctx)
}

func failedSinceUpdate(unit string) error {
	return fmt.Errorf("%s has failed since the update (journalctl -u %s)", unit, input.ShellWord(unit))
}

// isDownHere reports whether this machine leads a service that does not work.
func isDownHere(s handover.Service) bool { return s.State == standby.Leading && s.IsDown }

// worksHere reports whether this machine leads a service that is up, and has not failed over from here.
func worksHere(s handover.Service) bool {
	return s.State == standby.Leading && !s.IsDown && s.FailedAt.IsZero()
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

// handBack gives up the leadership of a service that is broken on the canary, because the standbys have a version that works.
// It does so once for each update, so that an operator can move the service here again.
func (u *Updater) handBack(ctx context.Context, s handover.Service) {
	if slices.Contains(u.handedBack, s.Name) {
		return
	}
	u.handedBack = append(u.handedBack, s.Name)

	u.Log.Info("handing back an elected service that has failed its soak", "service", s.Name)
	u.Warn("cannot hand back an elected service", u.Candidates.HandOn(ctx, s.Unit))
}

// suspects returns the statuses of the suspects. A service stays one through further updates, because they may not fix it.
func (u *Updater) suspects(ctx context.Context) []handover.Service {
	names := u.journal.Packages(journal.Suspect)
	if len(names) == 0 {
		return nil
	}
	return slices.DeleteFunc(u.Candidates.Shared(ctx), func(s handover.Service) bool { return !slices.Contains(names, s.Name) })
}

// checkSuspects fails the soak of a canary until each suspect works on this machine, or on another updated canary.
func (u *Updater) checkSuspects(ctx context.Context) error {
	// Before the soak, the machine may be drained, and could not take a service over.
	if u.awaitsChecks() || !u.participant.IsCanary() {
		return nil
	}

	for _, s := range u.suspects(ctx) {
		if worksHere(s) {
			continue
		}
		if s.State == standby.Leading || !u.isLedByUpdatedCanary(ctx, s) {
			return fmt.Errorf("%s has failed here; to soak its fix: locksmithctl service move %s --to %s",
				s.Name, input.ShellWord(s.Name), input.ShellWord(u.Self.Hostname))
		}
	}
	return nil
}

func (u *Updater) addSuspect(name string) {
	if names := u.journal.Packages(journal.Suspect); !slices.Contains(names, name) {
		u.journal.SetPackages(journal.Suspect, append(names, name))
	}
}

// clearSuspects takes the services that work on this machine off the list of suspects. Call it only after the soak.
func (u *Updater) clearSuspects(ctx context.Context) {
	for _, s := range u.suspects(ctx) {
		if worksHere(s) {
			others := slices.DeleteFunc(u.journal.Packages(journal.Suspect), func(name string) bool { return name == s.Name })
			u.journal.SetPackages(journal.Suspect, others)
		}
	}
}
