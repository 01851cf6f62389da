package updater

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/coordd/coordd/locksmith/internal/agent/journal"
)

// earlierCrashTime is how long before an update a crash shows that a service is failing already.
const earlierCrashTime = time.Hour

// noteServices begins the lists of services for an update that is no repair. A watched service that is failing stays
// watched: the last update has broken it, and a new rollout would bring that version to the other machines.
// All stay watched while the last update soaks.
func (u *Updater) noteServices(ctx context.Context, now time.Time) (isAnyBroken bool) {
	ctx, cancel := context.WithTimeout(ctx, callTimeout)
	defer cancel()
	failing, err := u.Machine.FailingServices(ctx, u.journal.Packages(journal.Broken), now.Add(-earlierCrashTime))
	u.Warn("services that have failed before the update will count against it", err)
	u.journal.SetPackages(journal.FailingBefore, failing)
	hasRecovered := func(service string) bool { return err == nil && !slices.Contains(failing, service) }
	broken := slices.DeleteFunc(u.journal.Packages(journal.Watched), hasRecovered)
	if !u.isOnTrial(now) {
		u.journal.SetPackages(journal.Watched, broken)
	}
	u.hasRecoveredOnce = false
	return len(broken) > 0
}

// watchServices adds to the services that must run, whatever their state was before the update.
func (u *Updater) watchServices(services ...string) { u.addToList(journal.Watched, services...) }

func (u *Updater) addToList(list journal.PackageList, names ...string) {
	old := u.journal.Packages(list)
	all := slices.Concat(old, names)
	slices.Sort(all)
	if all = slices.Compact(all); len(all) > len(old) {
		u.journal.SetPackages(list, all)
	}
}

// crashPeriod is how long a crash fails the checks. After a second relapse it is a whole soak: a service that crashes every few
// minutes would otherwise restart the soak for ever, and never fail the update.
func (u *Updater) crashPeriod() time.Duration {
	if u.hasRecoveredOnce && u.participant.HasRelapsed() {
		return max(u.canary.Soak, u.Settings.Health.StableFor)
	}
	return u.Settings.Health.StableFor
}

// CheckServices is a health check that lasts until the update has proved itself. It fails if a watched service fails, or
// one that was not failing before. Otherwise a service without a check of its own could die on all machines.
func (u *Updater) CheckServices(ctx context.Context, now time.Time) error {
	since := cmp.Or(u.servicesChecked, now).Add(-u.crashPeriod())
	u.servicesChecked = now
	if !u.isOnTrial(now) || !u.journal.HasList(journal.FailingBefore) { // an earlier agent has begun an update without the list
		u.acquitSuspects(ctx)
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, callTimeout)
	defer cancel()
	watched := u.journal.Packages(journal.Watched)
	failing, err := u.Machine.FailingServices(ctx, watched, since)
	if err != nil {
		return err
	}
	failing = slices.DeleteFunc(failing, func(service string) bool {
		return !slices.Contains(watched, service) && slices.Contains(u.journal.Packages(journal.FailingBefore), service)
	})
	if !slices.Equal(failing, u.journal.Packages(journal.Broken)) {
		u.journal.SetPackages(journal.Broken, failing)
	}
	u.suspectElected(ctx, failing)
	if len(failing) == 0 {
		return u.checkSuspects(ctx)
	}
	u.watchServices(failing...)
	return fmt.Errorf("%s has failed since the update, or was stopped (journalctl -u %[1]s); restart or disable it", failing[0])
}

// isOnTrial reports whether the last update is being verified, soaks or has relapsed. An update that has failed is
// the operator's to judge.
func (u *Updater) isOnTrial(now time.Time) bool {
	if u.IsUnverified() {
		return !u.journal.Update.HasFailed
	}
	// A cancelled rollout has no soak, but the next rollout must know what the update has broken.
	isRecent := !u.journal.LastUpdate.HasFailed && now.Sub(u.journal.Updated) < u.canary.Soak
	return isRecent || u.participant.HasRelapsed() || now.Sub(u.participant.SoakingSince()) < u.canary.Soak
}
