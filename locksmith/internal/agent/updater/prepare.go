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

// This file prepares an update while the machine still serves, so that a slow or failing mirror costs no downtime.
//
// All machines of a rollout record their versions when the rollout begins, so later stages install what the canaries have
// installed. Then the machines download those versions. The package manager runs both steps in the background, and a step that
// fails is repeated.
//
//	recording ──► downloading ──► prepared ◄──► rechecking
//
// A machine is ahead of its canaries if its record has versions that they have not tried. It then waits for them.

// preparePhase is how far a preparation is.
type preparePhase int

const (
	nothingPending preparePhase = iota
	recording                   // the package manager chooses the versions to install
	downloading                 // it downloads them
	prepared                    // it has all packages
	rechecking                  // the download runs once more, while the machine has its slot
	unsupported                 // the unit is the operator's own, and does all its work on the drained machine
)

const (
	callTimeout   = time.Minute // the limit for the calls to systemd in one step of the agent
	minRetryDelay = 5 * time.Second
	maxRetryDelay = 5 * time.Minute
	maxError      = 500 // bytes of the package manager's error

	freshFor       = 10 * time.Second // a download that ends so shortly before the grant needs no recheck
	recheckTimeout = time.Minute      // how long a recheck may keep the slot from other machines

	aheadFor = 5 * time.Minute // how long a machine keeps a record that is ahead of its canaries
)

// preparation is the progress towards one update. It is lost when the agent restarts. The journal then says whether the record
// exists, and the download is repeated.
type preparation struct {
	rolloutID string
	recordID  string
	unit      string

	phase     preparePhase
	startAt   time.Time // when the step of the phase may start
	isRunning bool      // the phase's step was started, and has not been seen to end

	failure    string // why the last step has failed
	retryDelay time.Duration

	plan         pkgmanager.Report // the report of the last download that has succeeded
	downloadedAt time.Time
	skipsRecheck bool // a recheck has timed out, and further ones could keep the machine from ever updating
}

// Prepare advances the preparation of the next update. It does not wait for the package manager.
// The agent calls Prepare before each step, unless an update or a reboot is under way.
func (u *Updater) Prepare(ctx context.Context, now time.Time) {
	callCtx, cancel := context.WithTimeout(ctx, callTimeout)
	defer cancel()

	// Start over if another update is next, or if the settings name another unit.
	next := u.Participant.NextUpdate(now)
	if !u.isPreparationFor(next) {
		u.beginPreparation(callCtx, next, now)
	}

	err := u.advance(callCtx, next, now)
	if err != nil && ctx.Err() == nil {
		u.retryLater(err.Error(), now)
	}

	u.Participant.CompareWithCanaries(ctx, now)
	u.recordAgainIfAhead(now)
}

// recordAgainIfAhead replaces the record of a machine that has been ahead of its canaries for a while. The new record may end
// the wait, if the package was put on hold or withdrawn meanwhile, or if another mirror answers.
func (u *Updater) recordAgainIfAhead(now time.Time) {
	p := &u.preparation
	if p.phase != prepared || now.Sub(p.downloadedAt).Abs() < aheadFor {
		return
	}

	if u.Participant.NextUpdate(now).IsAhead {
		u.Journal.SetRecordID("")
		p.recordID = u.Participant.RenewRecordID(p.rolloutID)
		p.enter(recording, now)
	}
}

func (u *Updater) isPreparationFor(next participant.PendingUpdate) bool {
	return u.preparation.recordID == next.RecordID && u.preparation.unit == u.Settings.Rollouts.Update
}

// beginPreparation replaces the preparation with that of the next update.
func (u *Updater) beginPreparation(ctx context.Context, next participant.PendingUpdate, now time.Time) {
	// Stop the package manager, and withdraw what the rollout was told about the old preparation.
	p := &u.preparation
	if p.isRunning {
		u.Warn("cannot stop the preparation of an update", u.Machine.PackageManager(p.unit).Stop(ctx))
	}
	u.Participant.ForgetPreparation(p.rolloutID)

	// Choose the first step of the new one.
	*p = preparation{rolloutID: next.RolloutID, recordID: next.RecordID, unit: u.Settings.Rollouts.Update}
	switch next.RecordID {
	case "": // no update is pending
	case u.Journal.RecordID:
		// An earlier agent has made the record, and a new one could have other versions. If it is lost, the download says so.
		p.enter(downloading, now.Add(next.DownloadDelay))
	default:
		u.Journal.SetRecordID("")
		p.enter(recording, now.Add(next.RecordDelay))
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
		u.takeReport(ctx, &report, next, now)
	}

	switch {
	case p.isRunning:
	case p.phase == recording:
		return u.startStep(ctx, pkgmanager.Record, now)
	case p.phase == downloading, p.phase == rechecking:
		return u.startStep(ctx, pkgmanager.Download, now)
	}
	return nil
}

// startStep starts a step when its time has come. It finds out earlier whether the unit supports steps, so that an operator's own
// unit does not wait for that time.
func (u *Updater) startStep(ctx context.Context, step pkgmanager.Step, now time.Time) error {
	p := &u.preparation
	manager := u.Machine.PackageManager(p.unit)
	canPrepare, err := manager.CanPrepare(ctx)
	if err != nil {
		return err
	}
	if !canPrepare {
		p.enter(unsupported, now)
		u.Participant.ForgetPreparation(p.rolloutID)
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

// takeReport acts on the package manager's report about the step that was started.
func (u *Updater) takeReport(ctx context.Context, report *pkgmanager.Report, next participant.PendingUpdate, now time.Time) {
	p := &u.preparation

	// In a search, a canary that is done looks for the versions that a later stage waits for. If it does not find them, it has
	// nothing to prepare, and its update has not failed.
	hasResult := report.Outcome != pkgmanager.Running && report.Outcome != pkgmanager.Failed
	if next.IsSearch && hasResult {
		if isFound := u.Participant.EndSearch(ctx, next.RolloutID, report.Packages, now); !isFound {
			p.enter(nothingPending, now)
			return
		}
	}

	switch report.Outcome {
	case pkgmanager.Running:
		// A slow recheck continues as an ordinary download, for which the machine does not keep its slot.
		if p.phase == rechecking && now.Sub(p.startAt) >= recheckTimeout {
			p.phase = downloading
			p.skipsRecheck = true
		}
	case pkgmanager.Succeeded:
		u.finishStep(report, next, now)
	case pkgmanager.Gone: // the recorded versions cannot be installed, so repeating the step cannot help
		why := reason.Reason{Code: reason.VersionsGone, Subject: p.rolloutID, Detail: line.Of(report.Error, maxError)}
		u.Participant.FailPreparation(p.rolloutID, why, now)
		u.preparation = preparation{}
	default:
		u.retryLater(report.Error, now)
	}
}

// finishStep tells the rollout that a step has succeeded, and enters the next phase.
func (u *Updater) finishStep(report *pkgmanager.Report, next participant.PendingUpdate, now time.Time) {
	p := &u.preparation
	u.Log.Info("a step of the update's preparation has succeeded", "step", report.Step, "packages", len(report.Packages))
	p.failure = ""
	p.retryDelay = 0

	if p.phase == recording {
		u.Participant.ReportRecord(p.rolloutID, now)
	}
	u.Participant.ReportPrepareError(p.rolloutID, "", now)
	if !report.Interrupted {
		u.Participant.ReportPlan(p.rolloutID, report.Packages)
	}

	if p.phase == recording {
		u.Journal.SetRecordID(p.recordID)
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

	if p.phase == rechecking { // the machine must not keep its slot while it waits for the retry
		p.phase = downloading
	}
	p.enter(p.phase, now.Add(delay))

	u.Log.Warn("cannot prepare the update, retrying", "in", delay.Round(time.Second), "error", p.failure)
	u.Participant.ReportPrepareError(p.rolloutID, p.failure, now)
}

// WhyUnprepared returns a reason if an update is requested, and the machine does not have its packages, or is ahead of
// its canaries.
func (u *Updater) WhyUnprepared(now time.Time) reason.List {
	if !u.Participant.RequestsUpdate() {
		return nil
	}

	p := &u.preparation
	next := u.Participant.NextUpdate(now)
	because := func(code reason.Code, detail string) reason.List {
		return reason.List{{Code: code, Subject: next.RolloutID, Detail: detail}}
	}

	switch {
	case p.phase == unsupported:
		return nil
	case !u.isPreparationFor(next):
		return because(reason.Preparing, "it must record its versions again")
	case p.phase == prepared:
		return u.Participant.WhyAhead(now)
	case p.failure != "":
		return because(reason.PrepareFailed, p.failure)
	case next.IsAhead:
		return u.Participant.WhyAhead(now)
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
	if p.phase != prepared || p.skipsRecheck {
		return false
	}

	isStale := grantedAt.Sub(p.downloadedAt) > freshFor
	return isStale && u.Participant.NextUpdate(now).IsDue
}

// BeginRecheck makes [Updater.Prepare] repeat the download.
func (u *Updater) BeginRecheck(now time.Time) { u.preparation.enter(rechecking, now) }

// IsRechecking reports whether the recheck has neither ended nor timed out. Afterwards, [Updater.WhyUnprepared] has its result.
func (u *Updater) IsRechecking() bool { return u.preparation.phase == rechecking }

// FinishIfUpToDate completes a due update without a slot, if a drain could neither change nor prove anything.
// The agent calls it only for a machine that is in service.
func (u *Updater) FinishIfUpToDate(ctx context.Context, now time.Time) {
	p := &u.preparation
	next := u.Participant.NextUpdate(now)
	if p.phase != prepared || !next.IsDue {
		return
	}

	// There is nothing to install, and no interrupted installation to complete.
	if len(p.plan.Packages) > 0 || p.plan.Interrupted {
		return
	}

	// After a failure, the machine must pass all steps of an update again.
	if u.Journal.LastUpdate.HasFailed || u.Participant.HasRelapsed() {
		return
	}

	// After an upgrade by hand, a service or the kernel may run old code. Services that the last update could not restart do not
	// count: this update would leave them too.
	notRestarted := u.Journal.Packages(journal.NotRestarted)
	needsRestart := func(service string) bool { return !slices.Contains(notRestarted, service) }
	if slices.ContainsFunc(p.plan.OldCode, needsRestart) || u.mayNeedReboot(ctx) {
		return
	}

	// Later stages take the result as proof that these packages work.
	if u.Journal.IsUnhealthy() || u.runChecks(ctx) != checksPassed {
		return
	}
	if next.IsCanary && u.hasUntriedServices(ctx) {
		return
	}
	if !u.recordIfAllPass(ctx, now) {
		return
	}

	u.notePackages(ctx)
	u.Journal.SetPackages(journal.ByUpdate, nil)
	u.Journal.FinishEmptyUpdate(p.unit, journal.OmissionsOf(p.plan.Uninstallable, p.plan.KeptBack), now)
	u.Participant.FinishUpToDate(p.rolloutID, p.unit, findingsOf(&p.plan), now)
}

// mayNeedReboot reports whether a trigger asks for a reboot, or gives no answer.
func (u *Updater) mayNeedReboot(ctx context.Context) bool {
	ctx, cancel := context.WithTimeout(ctx, setup.CheckTimeout)
	defer cancel()
	requests, err := u.Machine.Wanted(ctx)
	return len(requests) > 0 || err != nil
}
