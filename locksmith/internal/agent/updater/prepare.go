package updater

import (
	"context"
	"math/rand/v2"
	"slices"
	"time"

	"github.com/coordd/coordd/locksmith/internal/agent/journal"
	"github.com/coordd/coordd/locksmith/internal/agent/participant"
	"github.com/coordd/coordd/locksmith/internal/agent/setup"
	"github.com/coordd/coordd/locksmith/internal/reason"
	"github.com/coordd/coordd/locksmith/internal/update/pkgmanager"
	"github.com/coordd/coordd/locksmith/line"
	"github.com/coordd/coordd/recipes/human"
)

// All machines of a rollout record their versions when the rollout begins, so later stages install what the canaries have
// installed. Then the machines download those versions. Both steps run while the machine serves, and are repeated until they succeed.

// preparePhase is how far a preparation is.
type preparePhase int

const (
	nothingPending preparePhase = iota
	recording
	downloading
	prepared
	rechecking  // the download runs once more, while the machine has its slot
	unsupported // the unit is the operator's own, and does all its work on the drained machine
)

const (
	callTimeout   = time.Minute // of the calls to systemd in one step of the agent
	minRetryDelay = 5 * time.Second
	maxRetryDelay = 5 * time.Minute
	maxError      = 500 // bytes of the package manager's error

	freshFor       = 10 * time.Second // a download that ends so shortly before the grant needs no recheck
	recheckTimeout = time.Minute      // how long a recheck may keep the slot from other machines

	aheadFor = 5 * time.Minute // how long a machine keeps a record that is ahead of its canaries
)

// preparation drives the package manager towards one record. The journal says whether that record exists. A new agent needs
// nothing else, because the download can be repeated.
type preparation struct {
	rolloutID string
	recordID  string
	unit      string

	phase     preparePhase
	startAt   time.Time // of the phase's step
	isRunning bool      // the phase's step was started, and has not been seen to end

	failure    string // why the last step has failed
	retryDelay time.Duration

	plan         pkgmanager.Report // of the last download that has succeeded
	downloadedAt time.Time
	skipsRecheck bool // a recheck has timed out, and further ones could keep the machine from ever updating
}

// Prepare advances the preparation of the next update. It does not wait for the package manager.
// The agent calls Prepare before each step, unless an update or a reboot is under way.
func (u *Updater) Prepare(ctx context.Context, now time.Time) {
	callCtx, cancel := context.WithTimeout(ctx, callTimeout)
	defer cancel()
	next := u.participant.NextUpdate(now)
	if !u.isPreparationFor(next) {
		u.dropPreparation(callCtx)
		u.beginPreparation(next, now)
	}
	err := u.advance(callCtx, next, now)
	if err != nil && ctx.Err() == nil {
		u.retryLater(err.Error(), now)
	}
	u.participant.CompareWithCanaries(ctx, now)
	u.recordAgainIfAhead(now)
}

// recordAgainIfAhead lets a new hold, another mirror or the withdrawal of a version end the wait for the canaries.
func (u *Updater) recordAgainIfAhead(now time.Time) {
	p := &u.preparation
	if p.phase == prepared && now.Sub(p.downloadedAt).Abs() >= aheadFor && u.participant.NextUpdate(now).IsAhead {
		u.journal.SetRecordID("")
		p.recordID = u.participant.RenewRecordID(p.rolloutID)
		p.enter(recording, now)
	}
}

func (u *Updater) isPreparationFor(next participant.PendingUpdate) bool {
	return u.preparation.recordID == next.RecordID && u.preparation.unit == u.Settings.Rollouts.Update
}

func (u *Updater) dropPreparation(ctx context.Context) {
	p := &u.preparation
	if p.isRunning {
		u.Warn("cannot stop the preparation of an update", u.Machine.PackageManager(p.unit).Stop(ctx))
	}
	u.participant.ForgetPreparation(p.rolloutID)
}

func (u *Updater) beginPreparation(next participant.PendingUpdate, now time.Time) {
	u.preparation = preparation{rolloutID: next.RolloutID, recordID: next.RecordID, unit: u.Settings.Rollouts.Update}
	switch next.RecordID {
	case "":
	case u.journal.RecordID: // if the record is lost, the download says so, whereas a new record would have other versions
		u.preparation.enter(downloading, now.Add(next.DownloadDelay))
	default:
		u.journal.SetRecordID("")
		u.preparation.enter(recording, now.Add(next.RecordDelay))
	}
}

func (p *preparation) enter(phase preparePhase, startAt time.Time) {
	p.phase = phase
	p.startAt = startAt
	p.isRunning = false
}

// advance collects the result of the step that runs, and starts the step that is due.
func (u *Updater) advance(ctx context.Context, next participant.PendingUpdate, now time.Time) error {
	p := &u.preparation
	if p.isRunning {
		report, err := u.Machine.PackageManager(p.unit).Preparation(ctx)
		if err != nil {
			return err
		}
		if next.IsSearch {
			u.takeSearch(ctx, &report, next, now)
		} else {
			u.takeReport(&report, next, now)
		}
	}
	if p.isRunning {
		return nil
	}
	switch p.phase {
	case recording:
		return u.startStep(ctx, pkgmanager.Record, now)
	case downloading, rechecking:
		return u.startStep(ctx, pkgmanager.Download, now)
	default:
		return nil
	}
}

// startStep starts a step when its time has come. The operator's own unit does not wait for that time.
func (u *Updater) startStep(ctx context.Context, step pkgmanager.Step, now time.Time) error {
	p := &u.preparation
	manager := u.Machine.PackageManager(p.unit)
	canPrepare, err := manager.CanPrepare(ctx)
	if err != nil {
		return err
	}
	if !canPrepare {
		p.enter(unsupported, now)
		u.participant.ForgetPreparation(p.rolloutID)
		return nil
	}
	if now.Before(p.startAt) {
		return nil
	}
	if err := manager.Start(ctx, pkgmanager.Request{ID: p.recordID, Step: step}); err != nil {
		return err
	}
	p.isRunning = true
	return nil
}

func (u *Updater) takeReport(report *pkgmanager.Report, next participant.PendingUpdate, now time.Time) {
	p := &u.preparation
	switch report.Outcome {
	case pkgmanager.Running:
		if p.phase == rechecking && now.Sub(p.startAt) >= recheckTimeout {
			p.phase = downloading
			p.skipsRecheck = true
		}
	case pkgmanager.Succeeded:
		u.finishStep(report, next, now)
	case pkgmanager.Gone:
		why := reason.Reason{Code: reason.VersionsGone, Subject: p.rolloutID, Detail: line.Of(report.Error, maxError)}
		u.participant.FailPreparation(p.rolloutID, why, now)
		u.preparation = preparation{}
	default:
		u.retryLater(report.Error, now)
	}
}

// takeSearch is takeReport for a canary that is done, and records again for a later stage. That cannot fail its update.
func (u *Updater) takeSearch(ctx context.Context, report *pkgmanager.Report, next participant.PendingUpdate, now time.Time) {
	if report.Outcome == pkgmanager.Running || report.Outcome == pkgmanager.Failed {
		u.takeReport(report, next, now)
		return
	}

	if u.participant.EndSearch(ctx, next.RolloutID, report.Packages, now) {
		u.takeReport(report, next, now)
		return
	}
	u.preparation.enter(nothingPending, now)
}

func (u *Updater) finishStep(report *pkgmanager.Report, next participant.PendingUpdate, now time.Time) {
	p := &u.preparation
	u.Log.Info("a step of the update's preparation has succeeded", "step", report.Step, "packages", len(report.Packages))
	if p.phase == recording {
		u.participant.ReportRecord(p.rolloutID, now)
	}
	p.failure = ""
	p.retryDelay = 0
	u.participant.ReportPrepareError(p.rolloutID, "", now)
	if !report.Interrupted {
		u.participant.ReportPlan(p.rolloutID, report.Packages)
	}
	if p.phase == recording {
		u.journal.SetRecordID(p.recordID)
		p.enter(downloading, now.Add(next.DownloadDelay))
		return
	}
	p.plan = *report
	p.downloadedAt = now
	p.enter(prepared, now)
}

// retryLater repeats a failed step at a random time, because a mirror fails for all machines at once.
func (u *Updater) retryLater(failure string, now time.Time) {
	p := &u.preparation
	p.failure = line.Of(failure, maxError)
	p.retryDelay = min(max(2*p.retryDelay, minRetryDelay), maxRetryDelay)
	delay := p.retryDelay - rand.N(p.retryDelay/2)
	if p.phase == rechecking { // the machine does not wait with its slot
		p.phase = downloading
	}
	p.enter(p.phase, now.Add(delay))
	u.Log.Warn("cannot prepare the update, retrying", "in", delay.Round(time.Second), "error", p.failure)
	u.participant.ReportPrepareError(p.rolloutID, p.failure, now)
}

// WhyUnprepared returns a reason if an update is requested, and the machine does not have its packages, or is ahead of
// its canaries.
func (u *Updater) WhyUnprepared(now time.Time) reason.List {
	if !u.participant.RequestsUpdate() {
		return nil
	}
	p := &u.preparation
	next := u.participant.NextUpdate(now)
	because := func(code reason.Code, detail string) reason.List {
		return reason.List{{Code: code, Subject: next.RolloutID, Detail: detail}}
	}
	switch {
	case p.phase == unsupported:
		return nil
	case !u.isPreparationFor(next):
		return because(reason.Preparing, "it must record its versions again")
	case p.phase == prepared:
		return u.participant.WhyAhead(now)
	case p.failure != "":
		return because(reason.PrepareFailed, p.failure)
	case next.IsAhead:
		return u.participant.WhyAhead(now)
	case p.phase == recording:
		return because(reason.Preparing, "it records the versions to install")
	case now.Before(p.startAt):
		return because(reason.Preparing, "the rollout is large, so its download begins at "+human.Time(p.startAt.UTC()))
	}
	return because(reason.Preparing, "it downloads the packages")
}

// NeedsRecheck reports whether the download of a due update is much older than the machine's slot. Since the download,
// somebody may have withdrawn a bad version from the repository, or cleaned the cache.
func (u *Updater) NeedsRecheck(grantedAt, now time.Time) bool {
	p := &u.preparation
	isStale := p.phase == prepared && grantedAt.Sub(p.downloadedAt) > freshFor
	return isStale && !p.skipsRecheck && u.participant.NextUpdate(now).IsDue
}

// BeginRecheck makes [Updater.Prepare] repeat the download.
func (u *Updater) BeginRecheck(now time.Time) { u.preparation.enter(rechecking, now) }

// IsRechecking reports whether the recheck has neither ended nor timed out. Afterwards, [Updater.WhyUnprepared] has its result.
func (u *Updater) IsRechecking() bool { return u.preparation.phase == rechecking }

// FinishIfUpToDate completes a due update without a slot, if a drain could neither change nor prove anything.
// The agent calls it only for a machine that is in service.
func (u *Updater) FinishIfUpToDate(ctx context.Context, now time.Time) {
	p := &u.preparation
	installsNothing := p.phase == prepared && len(p.plan.Packages) == 0 && !p.plan.Interrupted
	hasFailed := u.journal.LastUpdate.HasFailed || u.participant.HasRelapsed()
	if !installsNothing || hasFailed || !u.participant.NextUpdate(now).IsDue {
		return
	}
	if u.needsRestarts() || u.mayNeedReboot(ctx) || u.journal.IsUnhealthy() || u.runChecks(ctx) != checksPassed {
		return
	}
	if u.participant.NextUpdate(now).IsCanary && u.hasUntriedServices(ctx) {
		return
	}
	if !u.recordIfAllPass(ctx, now) {
		return
	}
	u.notePackages(ctx)
	u.journal.SetPackages(journal.ByUpdate, nil)
	u.journal.FinishEmptyUpdate(p.unit, len(p.plan.Uninstallable) > 0, now)
	u.participant.FinishUpToDate(p.rolloutID, p.unit, findingsOf(&p.plan), now)
}

// needsRestarts reports whether a service runs old code, as after an upgrade by hand. Services that the last update could
// not restart do not count: the next update would leave them too.
func (u *Updater) needsRestarts() bool {
	notRestarted := u.journal.Packages(journal.NotRestarted)
	isNew := func(service string) bool { return !slices.Contains(notRestarted, service) }
	return slices.ContainsFunc(u.preparation.plan.OldCode, isNew)
}

// mayNeedReboot reports whether a trigger asks for a reboot, or gives no answer.
func (u *Updater) mayNeedReboot(ctx context.Context) bool {
	ctx, cancel := context.WithTimeout(ctx, setup.CheckTimeout)
	defer cancel()
	requests, err := u.Machine.Wanted(ctx)
	return len(requests) > 0 || err != nil
}
