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

// This file records that an update has failed, and says what may happen next.
//
// An update fails if its unit fails, if the machine is not healthy in time, or if somebody rolls its packages back before the
// machine is healthy. Passing health checks do not end such a failure: whatever has fixed this machine would not fix the next one.
// Only a retry or an unlock ends it.

// Fail records that the installed update has failed.
func (u *Updater) Fail(failure string, now time.Time) { u.saveFailure(u.Journal.Update, failure, now) }

// saveFailure saves a record as failed. The packages of a failed update are no longer checked for a rollback.
func (u *Updater) saveFailure(record journal.Update, failure string, now time.Time) {
	record.Failure = failure
	record.NeedsRepair = true
	record.HasFailed = true
	u.save(record, now)
	u.Journal.SetPackages(journal.ByUpdate, nil)
}

// WhyFailed returns the failure of the update, or nothing.
func (u *Updater) WhyFailed() reason.List { return u.whyFailed(&u.Journal.Update) }

func (u *Updater) whyFailed(record *journal.Update) reason.List {
	if record.Phase() != journal.UpdateFailed {
		return nil
	}

	// Operators expect a failed machine to be drained, so tell them if it is not.
	why := record.WhyFailed()
	if record.UndrainsFirst && !u.Journal.IsDrained() {
		why = append(why, reason.New(reason.Other, "the machine is not drained, because its checks need its after hooks"))
	}
	return why
}

// WhyNoReboot returns the failure of the update, unless a retry is requested. A machine whose update has failed must not reboot
// for its own triggers, even if a retry ends before its unit has started: its new kernel may be half installed.
func (u *Updater) WhyNoReboot() reason.List {
	if u.Participant.RequestsUpdate() {
		return nil
	}
	return u.WhyFailed()
}

// AcceptFailure lets the health checks put the machine back into service. The rollout still shows the failure.
func (u *Updater) AcceptFailure() {
	record := u.Journal.Update
	record.Failure = ""
	record.Cause = ""
	u.Journal.SetUpdate(record)
}

// IsRetryDue reports whether a rollout asks for another update before the last update is verified.
func (u *Updater) IsRetryDue(now time.Time) bool {
	return u.IsUnverified() && u.Participant.NextUpdate(now).IsDue
}

// IsRepair reports whether the next update is for a machine that an earlier update has taken out of service.
func (u *Updater) IsRepair() bool {
	if u.Journal.Update.NeedsRepair {
		return true
	}

	// A machine that has relapsed may still serve. It is out of service only if its checks say so.
	isRetryAfterRelapse := u.Participant.RequestsUpdate() && u.Participant.HasRelapsed()
	return isRetryAfterRelapse && u.Canary.Verdict() != health.MayServe
}

// QueueAgain is for a failed update whose retry must wait, because too many machines are down. It accepts the failure, so that the
// machine releases its slot once it passes its checks, and then queues for the retry like any other.
//
// If hooks have drained the machine, QueueAgain changes nothing, and returns advice. The packages may be half installed, so only
// an operator may send traffic to it again.
func (u *Updater) QueueAgain(now time.Time) reason.List {
	if u.Phase() != journal.UpdateFailed {
		return nil
	}

	if u.Journal.IsDrained() && len(u.Settings.HooksOf("before")) > 0 {
		const advice = "its checks show no lasting outage, so it may be serving; repair the other machine, or unlock this one to undrain it"
		return reason.List{reason.New(reason.Other, advice)}
	}

	u.Participant.HoldBack(now)
	u.AcceptFailure()
	return nil
}

// FailIfRolledBack fails an unverified update whose packages somebody has downgraded or removed. It precedes the health checks,
// which would pass with the old packages.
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
	installed := u.Journal.Packages(journal.ByUpdate)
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

// ReviewSoak tells the rollouts when an updated machine relapses, and when it recovers.
func (u *Updater) ReviewSoak(ctx context.Context, now time.Time) error {
	isHealthy := !u.Journal.IsUnhealthy()

	// A machine that is healthy again has recovered only if it still has the new packages.
	if u.Participant.MayRecover() && isHealthy {
		if rollback := u.findRollback(ctx); rollback != "" {
			return u.Participant.Relapse(ctx, participant.Cause{Rollback: rollback}, now)
		}
		if ctx.Err() == nil { // otherwise the packages were not listed
			u.Participant.Recover(now)
			u.hasRecoveredOnce = true
		}
		return nil
	}

	// Only a machine that has finished an update, and has begun its soak, can relapse.
	soakingSince := u.Participant.SoakingSince(now)
	if soakingSince.IsZero() || u.Journal.LastUpdate.Phase() == journal.NoUpdate {
		return nil
	}
	if !isHealthy {
		// Relapse may find that the rollout is over. Then nobody may need to know that the machine is unhealthy.
		defer func() { u.Canary.ForgetUnlessNeeded(u.IsOnTrial(now)) }()
		return u.Participant.Relapse(ctx, participant.Cause{IsAfterSoak: !u.mustRunDaemons(now)}, now)
	}

	// A soak proves nothing if the packages are rolled back during it.
	isSoaking := now.Sub(soakingSince) < u.Canary.Soak
	if isSoaking && now.Sub(u.packagesListed).Abs() >= rollbackPoll {
		u.packagesListed = now
		if rollback := u.findRollback(ctx); rollback != "" {
			return u.Participant.Relapse(ctx, participant.Cause{Rollback: rollback}, now)
		}
	}
	return nil
}
