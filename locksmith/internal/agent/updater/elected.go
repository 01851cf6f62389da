package updater

import (
	"context"
	"crypto/sha256"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/coordd/coordd/locksmith/internal/agent/journal"
	"github.com/coordd/coordd/locksmith/internal/machine"
	"github.com/coordd/coordd/locksmith/internal/pipeline/handover"
	"github.com/coordd/coordd/locksmith/internal/reason"
	"github.com/coordd/coordd/locksmith/internal/service/standby"
	"github.com/coordd/coordd/locksmith/line"
	"github.com/coordd/coordd/recipes/input"
)

// An elected service runs on one machine at a time. If an update breaks it, it fails over to a standby with the old version, and the
// updated machine looks healthy again. This file makes such a failure count: the service becomes a suspect, and the canary fails
// its checks until the service has worked on an updated canary.
//
// A canary hands its elected services to other machines before its update, and comes back as their standby. Its soak would then never
// run their new version. So [Updater.TakeOver] moves them back to the canary, or reports to the rollout that they are untried.

// FailHandover stops the rollout, because this machine has handed over an elected service, and the service has failed on its new
// leader.
func (u *Updater) FailHandover(ctx context.Context, why reason.Reason, now time.Time) {
	u.noteBaseline(ctx) // a retry compares its packages with these, as after a relapse
	u.Participant.HoldBack(now)
	u.Participant.Fail(why, now)
}

// checkElected fails if an elected service fails on this machine, or has done so on a canary and has yet to pass a soak there.
// Candidates.Shared lists the elected services that this machine shares with other machines.
func (u *Updater) checkElected(ctx context.Context, since time.Time) error {
	var failure error
	for _, s := range u.Candidates.Shared(ctx) {
		unit, err := u.failedUnitOf(ctx, s, since)
		if err != nil {
			return err
		}

		// A canary remembers the failure, because a failover leaves no failed unit behind.
		isCanary := u.Participant.IsCanary()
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
		if isCanary && u.Participant.HasFailedSoak() {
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
func (u *Updater) hasFailedHere(s handover.Service) bool { return s.FailedAt.After(u.Journal.Updated) }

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

// suspects returns the statuses of the suspects. A service stays a suspect through further updates, because they may not fix it.
// Despite its name, [journal.Journal.Packages] reads any of the journal's lists, and this one has the names of services.
func (u *Updater) suspects(ctx context.Context) []handover.Service {
	names := u.Journal.Packages(journal.Suspect)
	if len(names) == 0 {
		return nil
	}
	return slices.DeleteFunc(u.Candidates.Shared(ctx), func(s handover.Service) bool { return !slices.Contains(names, s.Name) })
}

// checkSuspects fails the soak of a canary until each suspect works on this machine, or on another updated canary.
func (u *Updater) checkSuspects(ctx context.Context) error {
	// Before the soak, the machine may be drained, and could not take a service over.
	if u.awaitsChecks() || !u.Participant.IsCanary() {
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
	if names := u.Journal.Packages(journal.Suspect); !slices.Contains(names, name) {
		u.Journal.SetPackages(journal.Suspect, append(names, name))
	}
}

// clearSuspects takes the services that work on this machine off the list of suspects. Call it only after the soak.
func (u *Updater) clearSuspects(ctx context.Context) {
	for _, s := range u.suspects(ctx) {
		if worksHere(s) {
			others := slices.DeleteFunc(u.Journal.Packages(journal.Suspect), func(name string) bool { return name == s.Name })
			u.Journal.SetPackages(journal.Suspect, others)
		}
	}
}

// TakeOver moves the next elected service to this machine, if it is a canary with a soak. Each service is moved once for an update.
//
// The agent calls it whenever the undrained machine has passed its checks. After a move, the checks must begin again. wait says why
// a move must wait. With neither, all services are dealt with, and the agent releases the slot.
func (u *Updater) TakeOver(ctx context.Context) (hasMoved bool, wait reason.List, err error) {
	// A reboot that is still to come would move the services away again.
	if !u.Participant.AwaitsReturn() || u.Participant.AwaitsReboot() {
		return false, nil, nil
	}
	if !u.Participant.IsCanary() {
		u.warnOfUntried(ctx)
		return false, nil, nil
	}

	for _, s := range u.Candidates.Shared(ctx) {
		if slices.Contains(u.Journal.TakenOver, s.Name) {
			continue
		}
		// The terms themselves are not needed: reading them brings u.Canary.Soak up to date.
		if _, err := u.Canary.ReadTerms(ctx); err != nil {
			return false, nil, err
		}

		switch {
		case s.State == standby.Leading, u.hasFailedHere(s), u.isLedByUpdatedCanary(ctx, s):
			// The new version runs already, or has failed already.
		case u.Canary.Soak == 0: // nobody would wait for the result
			u.Participant.ReportOnStandby(s.Name)
		case len(u.Participant.WhyPaused()) > 0: // the operator may know that the new version is bad
			return false, u.Participant.WhyPaused(), nil
		default:
			u.move(ctx, s)
			hasMoved = true
		}
		if ctx.Err() != nil {
			return false, nil, ctx.Err()
		}

		u.Journal.TakenOver = append(u.Journal.TakenOver, s.Name)
		u.Journal.Save()
		if hasMoved {
			return true, nil, nil
		}
	}

	// If no service is left untried, a later update with the same packages need not move them again.
	if len(u.Journal.TakenOver) > 0 && !u.Participant.IsOnStandby() {
		u.Journal.SetTriedPackages(u.digestPackages(ctx))
	}
	return false, nil, nil
}

// warnOfUntried names the elected services that this machine has updated although no canary runs them.
func (u *Updater) warnOfUntried(ctx context.Context) {
	for _, s := range u.Candidates.Shared(ctx) {
		if s.LeaderID != "" && !u.isLedByUpdatedCanary(ctx, s) {
			u.Participant.ReportWarning(line.Of("no canary runs the elected service "+s.Name+" after its update", maxError))
		}
	}
}

// move takes a service over. A refusal is a warning, whereas a service that does not work here becomes a suspect.
func (u *Updater) move(ctx context.Context, s handover.Service) {
	u.Log.Info("taking over an elected service for the soak", "service", s.Name)
	moveErr := u.Candidates.TakeOver(ctx, s.Unit)
	if moveErr == nil || ctx.Err() != nil {
		return
	}
	u.Log.Warn("cannot take over an elected service", "service", s.Name, "error", moveErr)

	var err error
	s.Status, err = u.Candidates.Status(ctx, s.Unit)
	isBrokenHere := u.hasFailedHere(s) || isDownHere(s)
	if err == nil && isBrokenHere {
		u.addSuspect(s.Name)
		return
	}

	u.Participant.ReportOnStandby(s.Name)
	u.Participant.ReportWarning(line.Of(fmt.Sprintf("the canary could not take over %s to try it: %v", s.Name, moveErr), maxError))
}

// isLedByUpdatedCanary reports whether a service works on a canary that has the update. It reports false if it cannot tell:
// a needless move does less harm than an untried version.
func (u *Updater) isLedByUpdatedCanary(ctx context.Context, s handover.Service) bool {
	if s.LeaderID == "" || s.IsDown {
		return false
	}

	isUpdated, err := u.Participant.IsUpdatedCanary(ctx, machine.Identity{ID: s.LeaderID, Hostname: s.LeaderHost})
	u.Warn("cannot tell whether another canary runs an elected service", err)
	return isUpdated
}

// hasUntriedServices reports whether a canary with a soak has yet to run its elected services with the packages that are installed
// now. That happens after an upgrade by hand, a cancelled rollout or a refused move.
func (u *Updater) hasUntriedServices(ctx context.Context) bool {
	hasNoSoak := u.Canary.KnowsSoak() && u.Canary.Soak == 0
	if len(u.Candidates.Shared(ctx)) == 0 || hasNoSoak {
		return false
	}
	return u.Journal.TriedPackages != u.digestPackages(ctx) || len(u.suspects(ctx)) > 0
}

// digestPackages returns a hash of the installed packages and their versions.
func (u *Updater) digestPackages(ctx context.Context) string {
	installed, err := u.Machine.Packages(ctx)
	u.Warn("cannot tell with which packages the elected services run", err)
	return fmt.Sprintf("%x", sha256.Sum256([]byte(strings.Join(installed, "\n"))))
}
