package agent

import (
	"context"
	"time"

	"github.com/coordd/coordd/locksmith/internal/agent/journal"
	"github.com/coordd/coordd/locksmith/internal/host/update"
	"github.com/coordd/coordd/locksmith/internal/rollout"
	"github.com/coordd/coordd/locksmith/reason"
)

// An update has failed if its unit has, if the machine is not healthy in time, or if somebody removes its packages before that.
// No health check ends such a failure: what has mended this machine would not mend the next. Only a retry or an unlock does.

// failUpdate saves an update with its failure.
func (a *Agent) failUpdate(u journal.Update, failure string, now time.Time) {
	u.Failure, u.NeedsRepair = failure, true
	a.participant.FailUpdate(a.whyUpdateFailed(&u), now)
	a.journal.SetUpdate(u)
	a.journal.SetPackages(journal.ByUpdate, nil)
}

func (a *Agent) whyUpdateFailed(u *journal.Update) reason.List {
	why := u.WhyFailed()
	if u.UndrainsFirst && !a.journal.IsDrained() {
		why = append(why, note("the machine is not drained, because its checks need its after hooks"))
	}
	return why
}

// rolledBack returns a failure that names the packages of the last update which are older now, or gone. It returns "" if
// there are none, or if the packages cannot be listed.
func (a *Agent) rolledBack(ctx context.Context) string {
	installed := a.journal.Packages(journal.ByUpdate)
	if len(installed) == 0 {
		return ""
	}
	current, err := a.Machine.Packages(ctx)
	a.Warn("cannot check that the machine still has the packages of its update", err)
	if missing := update.RolledBack(installed, current); len(missing) > 0 && err == nil {
		return "somebody has replaced " + rollout.PackagesOf(missing).String() + " before it had proved itself"
	}
	return ""
}

// failIfRolledBack precedes the health checks after an update.
func (a *Agent) failIfRolledBack(ctx context.Context, now time.Time) {
	if !a.journal.Update.IsSet() {
		return
	}
	if why := a.rolledBack(ctx); why != "" {
		a.failUpdate(a.journal.Update, why, now)
	}
}

// rollbackPoll is how often a machine lists its packages in its soak.
const rollbackPoll = 15 * time.Second

// reviewSoak tells the rollout of the last update when the machine relapses, and when it recovers.
func (a *Agent) reviewSoak(ctx context.Context, now time.Time) error {
	done, isUnhealthy := a.participant.SoakingSince(), a.journal.IsUnhealthy()
	switch {
	case a.participant.MayRecover() && !isUnhealthy:
		if rollback := a.rolledBack(ctx); rollback != "" {
			return a.participant.Relapse(ctx, rollback, now)
		}
		if ctx.Err() == nil { // otherwise the packages were not listed
			a.participant.Recover(now)
		}
	case done.IsZero() || !a.journal.LastUpdate.IsSet():
	case isUnhealthy:
		return a.participant.Relapse(ctx, "", now)
	case now.Sub(done) < a.canary.Soak && now.Sub(a.packagesListed).Abs() >= rollbackPoll:
		a.packagesListed = now
		if rollback := a.rolledBack(ctx); rollback != "" {
			return a.participant.Relapse(ctx, rollback, now)
		}
	}
	return nil
}

// verifyUnlockedUpdate verifies an update whose slot somebody has released while no agent ran.
func (a *Agent) verifyUnlockedUpdate(ctx context.Context, now time.Time) error {
	if a.state == Queued {
		a.Warn("cannot leave the queue", a.presence.LeaveQueue(ctx))
	}
	return a.verifyReturn(ctx, now, nil, "its last update has not proved itself")
}

// repair begins an update that is due on a machine that has failed after the last one, or returns why it waits.
func (a *Agent) repair(ctx context.Context, now time.Time) (reason.List, error) {
	if a.state != Failed || !a.journal.Update.IsSet() || !a.participant.IsUpdateDue(now) {
		return nil, nil
	}
	return a.tryAgain(ctx, now)
}

// queueAgain lets the checks end the slot of a failed update whose retry has no room. The machine then queues like any other.
// Only an operator gives work to a drained machine whose packages may be half installed, so for that one it returns advice.
func (a *Agent) queueAgain(now time.Time) reason.List {
	u := a.journal.Update
	if u.Failure == "" {
		return nil
	}
	if a.journal.IsDrained() && len(a.Settings.HooksOf("before")) > 0 {
		return reason.List{note("its checks show no lasting outage, so it may be serving; repair the other machine, or unlock this one to undrain it")}
	}
	a.participant.HoldBack(now)
	u.Failure = ""
	a.journal.SetUpdate(u)
	return nil
}
