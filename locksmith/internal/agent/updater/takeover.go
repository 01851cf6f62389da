package updater

import (
	"context"
	"crypto/sha256"
	"fmt"
	"slices"
	"strings"

	"github.com/coordd/coordd/locksmith/internal/machine"
	"github.com/coordd/coordd/locksmith/internal/pipeline/handover"
	"github.com/coordd/coordd/locksmith/internal/reason"
	"github.com/coordd/coordd/locksmith/internal/service/standby"
	"github.com/coordd/coordd/locksmith/line"
)

// A canary hands its elected services to other machines before its update, and comes back as their standby. Its soak would then never
// run their new version. So this file moves them back to the canary, or reports to the rollout that they are untried.

// TakeOver moves the next elected service to this machine, if it is a canary with a soak. Each service is moved once for an update.
//
// The agent calls it whenever the undrained machine has passed its checks. After a move, the checks must begin again. wait says why
// a move must wait. With neither, all services are dealt with, and the agent releases the slot.
func (u *Updater) TakeOver(ctx context.Context) (hasMoved bool, wait reason.List, err error) {
	// A reboot that is still to come would move the services away again.
	if !u.participant.AwaitsReturn() || u.participant.AwaitsReboot() {
		return false, nil, nil
	}
	if !u.participant.IsCanary() {
		u.warnOfUntried(ctx)
		return false, nil, nil
	}

	for _, s := range u.Candidates.Shared(ctx) {
		if slices.Contains(u.journal.TakenOver, s.Name) {
			continue
		}
		if _, err := u.canary.ReadTerms(ctx); err != nil {
			return false, nil, err
		}

		switch {
		case s.State == standby.Leading, u.hasFailedHere(s), u.isLedByUpdatedCanary(ctx, s):
			// The new version runs already, or has failed already.
		case u.canary.Soak == 0: // nobody would wait for the result
			u.participant.ReportOnStandby(s.Name)
		case len(u.participant.WhyPaused()) > 0: // the operator may know that the new version is bad
			return false, u.participant.WhyPaused(), nil
		default:
			u.move(ctx, s)
			hasMoved = true
		}
		if ctx.Err() != nil {
			return false, nil, ctx.Err()
		}

		u.journal.AddTakenOver(s.Name)
		if hasMoved {
			return true, nil, nil
		}
	}

	// If no service is left untried, a later update with the same packages need not move them again.
	if len(u.journal.TakenOver) > 0 && !u.participant.IsOnStandby() {
		u.journal.SetTriedPackages(u.digestPackages(ctx))
	}
	return false, nil, nil
}

// warnOfUntried names the elected services that this machine has updated although no canary runs them.
func (u *Updater) warnOfUntried(ctx context.Context) {
	for _, s := range u.Candidates.Shared(ctx) {
		if s.LeaderID != "" && !u.isLedByUpdatedCanary(ctx, s) {
			u.participant.ReportWarning(line.Of("no canary runs the elected service "+s.Name+" after its update", maxError))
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

	u.participant.ReportOnStandby(s.Name)
	u.participant.ReportWarning(line.Of(fmt.Sprintf("the canary could not take over %s to try it: %v", s.Name, moveErr), maxError))
}

// isLedByUpdatedCanary reports whether a service works on a canary that has the update. It reports false if it cannot tell:
// a needless move does less harm than an untried version.
func (u *Updater) isLedByUpdatedCanary(ctx context.Context, s handover.Service) bool {
	if s.LeaderID == "" || s.IsDown {
		return false
	}

	isUpdated, err := u.participant.IsUpdatedCanary(ctx, machine.Identity{ID: s.LeaderID, Hostname: s.LeaderHost})
	u.Warn("cannot tell whether another canary runs an elected service", err)
	return isUpdated
}

// hasUntriedServices reports whether a canary with a soak has packages with which it has not taken over its elected services,
// as after an upgrade by hand, a cancelled rollout or a refused move.
func (u *Updater) hasUntriedServices(ctx context.Context) bool {
	hasNoSoak := u.canary.KnowsSoak() && u.canary.Soak == 0
	if len(u.Candidates.Shared(ctx)) == 0 || hasNoSoak {
		return false
	}
	return u.journal.TriedPackages != u.digestPackages(ctx) || len(u.suspects(ctx)) > 0
}

// digestPackages returns a hash of the installed packages and their versions.
func (u *Updater) digestPackages(ctx context.Context) string {
	installed, err := u.Machine.Packages(ctx)
	u.Warn("cannot tell with which packages the elected services run", err)
	return fmt.Sprintf("%x", sha256.Sum256([]byte(strings.Join(installed, "\n"))))
}
