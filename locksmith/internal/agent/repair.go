package agent

import (
	"context"
	"time"

	"github.com/coordd/coordd/locksmith/internal/journal"
	"github.com/coordd/coordd/locksmith/internal/rollout"
	"github.com/coordd/coordd/locksmith/internal/update"
	"github.com/coordd/coordd/locksmith/reason"
	"github.com/coordd/coordd/locksmith/slots"
)

// An update has failed if its unit has, if the machine is not healthy in time, or if somebody removes its packages before that.
// No health check ends such a failure: what has mended this machine would not mend the next. Only a retry or an unlock does.

// failUpdate saves an update with its failure.
func (a *Agent) failUpdate(u journal.Update, failure string, now time.Time) {
	u.Failure, u.NeedsRepair = failure, true
	a.follower.FailUpdate(a.whyUpdateFailed(&u), now)
	a.journal.SetUpdate(u)
	a.journal.SetPackages(journal.ByUpdate, nil)
}

func (a *Agent) whyUpdateFailed(u *journal.Update) reason.List {
	why := reason.List{u.WhyFailed()}
	if u.Installed != "" {
		why = append(why, note("its packages are "+u.Installed))
	}
	if u.UndrainsFirst && !a.journal.IsDrained() {
		why = append(why, note("the machine is not drained, because its checks need its after hooks"))
	}
	return why
}

// rolledBack returns a failure that names the versions of the last update which are not installed now. It returns "" if all
// are installed, or if the packages cannot be listed.
func (a *Agent) rolledBack(ctx context.Context) string {
	installed := a.journal.Packages(journal.ByUpdate)
	if len(installed) == 0 {
		return ""
	}
	current, err := a.Machine.Packages(ctx)
	a.Warn("cannot check that the machine still has the packages of its update", err)
	if missing := update.Added(current, installed); len(missing) > 0 && err == nil {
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

// hasRelapsed reports whether a machine that is done with an update has become unhealthy, or was rolled back in its soak.
func (a *Agent) hasRelapsed(ctx context.Context, now time.Time) bool {
	done := a.follower.SoakingSince()
	switch {
	case done.IsZero() || !a.journal.LastUpdate.IsSet():
		return false
	case a.journal.IsUnhealthy():
		return true
	case now.Sub(done) >= a.canary.Soak || now.Sub(a.packagesListed).Abs() < rollbackPoll:
		return false
	}
	a.packagesListed = now
	return a.rolledBack(ctx) != ""
}

// reviewSoak verifies the last update again if the machine relapses before the rollout is over. It takes a slot whatever the
// limits say, so that the next machines wait. It also verifies an update whose slot was released while no agent ran.
// moved is true if the state has changed.
func (a *Agent) reviewSoak(ctx context.Context, now time.Time) (moved bool, err error) {
	if a.journal.Update.IsSet() { // somebody has released its slot while no agent ran
		return true, a.verifyAgain(ctx, now, nil)
	}
	if !a.hasRelapsed(ctx, now) {
		return false, nil
	}
	if isOver, err := a.follower.HasSoaked(ctx, now); isOver || err != nil {
		return false, err
	}
	var slot *slots.Slot
	err = a.unlessFull(a.InStore(ctx, func(ctx context.Context) (err error) {
		r := a.recordWithoutSlot("its update is checked again in its soak")
		r.Updated = true
		slot, err = a.Group.VerifyWithoutSlot(ctx, r, now)
		return err
	}))
	if err != nil {
		return false, err
	}
	a.journal.Failed, a.journal.Updated = "", now.UTC()
	a.journal.SetUpdate(a.journal.LastUpdate)
	a.follower.Reopen(now)
	return true, a.verifyAgain(ctx, now, a.ifOwn(slot))
}

func (a *Agent) verifyAgain(ctx context.Context, now time.Time, slot *slots.Slot) error {
	if a.state == Queued {
		a.Warn("cannot leave the queue", a.presence.LeaveQueue(ctx))
	}
	return a.verifyReturn(ctx, now, slot, "its last update has not proved itself")
}

// repair begins an update that is due on a machine that has failed after the last one, or returns why it waits.
func (a *Agent) repair(ctx context.Context, now time.Time) (reason.List, error) {
	if a.state != Failed || !a.journal.Update.IsSet() || !a.follower.IsUpdateDue(now) {
		return nil, nil
	}
	return a.tryAgain(ctx, now)
}
