package agent

import (
	"context"
	"fmt"
	"time"

	"github.com/coordd/coordd/locksmith/internal/canary"
	"github.com/coordd/coordd/locksmith/internal/journal"
	"github.com/coordd/coordd/locksmith/internal/rollout"
	"github.com/coordd/coordd/locksmith/internal/update"
	"github.com/coordd/coordd/locksmith/reason"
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

// rolledBack returns which packages of the last update the machine no longer has, or "". Without a list, it cannot tell.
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

// reviewSoak holds an update to the same terms while later stages wait for its soak.
func (a *Agent) reviewSoak(ctx context.Context, s canary.Soak, now time.Time) error {
	done := a.follower.SoakingSince()
	if done.IsZero() || s.UnhealthySince.IsZero() && now.Sub(done) > s.Time {
		return nil
	}
	failure := a.rolledBack(ctx)
	if deadline := a.Settings.Health.Deadline; failure == "" && s.Failed != nil && deadline > 0 && now.Sub(s.UnhealthySince) >= deadline {
		failure = fmt.Sprintf("not healthy for %v in its soak: %v", deadline, s.Failed)
	}
	if failure == "" {
		return nil
	}
	u := journal.Update{Unit: a.Settings.Rollouts.Update, Failure: failure, Installed: rollout.PackagesOf(a.journal.Packages(journal.ByUpdate)).String()}
	return a.follower.Reopen(ctx, a.whyUpdateFailed(&u), now)
}

// repair begins an update that is due on a machine that has failed after the last one, or returns why it waits.
func (a *Agent) repair(ctx context.Context, now time.Time) (reason.List, error) {
	if a.state != Failed || !a.journal.Update.IsSet() || !a.follower.IsUpdateDue(now) {
		return nil, nil
	}
	return a.tryAgain(ctx, now)
}
