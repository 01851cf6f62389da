package updater

import (
	"context"
	"time"

	"github.com/coordd/coordd/locksmith/internal/agent/journal"
	"github.com/coordd/coordd/locksmith/internal/agent/participant"
	"github.com/coordd/coordd/locksmith/internal/pipeline/health"
	"github.com/coordd/coordd/locksmith/internal/reason"
	"github.com/coordd/coordd/locksmith/internal/update"
	"github.com/coordd/coordd/locksmith/rollout"
)

// An update fails if its unit fails, if the machine is not healthy in time, or if somebody removes its packages before the
// machine is healthy. No health check ends such a failure: what has mended this machine would not mend the next machine.
// Only a retry or an unlock ends it.

// Fail records that the installed update has failed.
func (u *Updater) Fail(failure string, now time.Time) { u.saveFailure(u.journal.Update, failure, now) }

func (u *Updater) saveFailure(record journal.Update, failure string, now time.Time) {
	record.Failure = failure
	record.NeedsRepair = true
	record.HasFailed = true
	u.save(record, now)
	u.journal.SetPackages(journal.ByUpdate, nil)
}

// WhyFailed returns the failure of the update, or nothing.
func (u *Updater) WhyFailed() reason.List { return u.whyFailed(&u.journal.Update) }

func (u *Updater) whyFailed(record *journal.Update) reason.List {
	if record.Phase() != journal.UpdateFailed {
		return nil
	}
	why := record.WhyFailed()
	if record.UndrainsFirst && !u.journal.IsDrained() {
		why = append(why, reason.New(reason.Other, "the machine is not drained, because its checks need its after hooks"))
	}
	return why
}

// WhyNoReboot returns the failure of the update, unless a retry is requested. If a retry ends before its unit has started,
// the machine must not go on for its own triggers: its new kernel may be half installed.
func (u *Updater) WhyNoReboot() reason.List {
	if u.participant.RequestsUpdate() {
		return nil
	}
	return u.WhyFailed()
}

// AcceptFailure lets the health checks put the machine back into service. The rollout still shows the failure.
func (u *Updater) AcceptFailure() {
	record := u.journal.Update
	record.Failure = ""
	record.Cause = ""
	u.journal.SetUpdate(record)
}

// IsRetryDue reports whether a rollout asks for another update before the last update is verified.
func (u *Updater) IsRetryDue(now time.Time) bool {
	return u.IsUnverified() && u.participant.NextUpdate(now).IsDue
}

// IsRepair reports whether the next update is for a machine that an earlier update has taken out of service.
func (u *Updater) IsRepair() bool {
	if u.journal.Update.NeedsRepair {
		return true
	}
	return u.participant.RequestsUpdate() && u.participant.HasRelapsed() && u.canary.Verdict() != health.MayServe
}

// QueueAgain lets the checks end the slot of a failed update whose retry has no room. The machine then queues like any other.
// Only an operator gives work to a drained machine whose packages may be half installed, so for such a machine QueueAgain
// returns advice instead.
func (u *Updater) QueueAgain(now time.Time) reason.List {
	if u.Phase() != journal.UpdateFailed {
		return nil
	}
	if u.journal.IsDrained() && len(u.Settings.HooksOf("before")) > 0 {
		const advice = "its checks show no lasting outage, so it may be serving; repair the other machine, or unlock this one to undrain it"
		return reason.List{reason.New(reason.Other, advice)}
	}
	u.participant.HoldBack(now)
	u.AcceptFailure()
	return nil
}

// FailIfRolledBack precedes the health checks after an update.
func (u *Updater) FailIfRolledBack(ctx context.Context, now time.Time) {
	if !u.IsUnverified() {
		return
	}
	if rollback := u.findRollback(ctx); rollback != "" {
		u.Fail(rollback, now)
	}
}

// findRollback returns a failure that names the packages of the last update which are older now, or gone. It returns "" if
// there are no such packages, or if the packages cannot be listed.
func (u *Updater) findRollback(ctx context.Context) string {
	installed := u.journal.Packages(journal.ByUpdate)
	if len(installed) == 0 {
		return ""
	}
	current, err := u.Machine.Packages(ctx)
	u.Warn("cannot check that the machine still has the packages of its update", err)
	if missing := update.RolledBack(installed, current); len(missing) > 0 && err == nil {
		return "somebody has replaced " + rollout.PackagesOf(missing).String() + " before it had proved itself"
	}
	return ""
}

// rollbackPoll is how often a machine lists its packages in its soak.
const rollbackPoll = 15 * time.Second

// ReviewSoak tells the rollouts of its updates when the machine relapses, and when the machine recovers.
func (u *Updater) ReviewSoak(ctx context.Context, now time.Time) error {
	soakingSince := u.participant.SoakingSince(now)
	isUnhealthy := u.journal.IsUnhealthy()
	switch {
	case u.participant.MayRecover() && !isUnhealthy:
		if rollback := u.findRollback(ctx); rollback != "" {
			return u.participant.Relapse(ctx, participant.Cause{Rollback: rollback}, now)
		}
		if ctx.Err() == nil { // otherwise the packages were not listed
			u.participant.Recover(now)
			u.hasRecoveredOnce = true
		}
	case soakingSince.IsZero() || u.journal.LastUpdate.Phase() == journal.NoUpdate:
	case isUnhealthy:
		defer u.canary.ForgetUnlessNeeded(now) // the rollout may turn out to be over
		return u.participant.Relapse(ctx, participant.Cause{IsAfterSoak: !u.mustRunDaemons(now)}, now)
	case now.Sub(soakingSince) < u.canary.Soak && now.Sub(u.packagesListed).Abs() >= rollbackPoll:
		u.packagesListed = now
		if rollback := u.findRollback(ctx); rollback != "" {
			return u.participant.Relapse(ctx, participant.Cause{Rollback: rollback}, now)
		}
	}
	return nil
}
