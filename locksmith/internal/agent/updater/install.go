package updater

import (
	"context"
	"time"

	"github.com/coordd/coordd/locksmith/internal/agent/journal"
	"github.com/coordd/coordd/locksmith/internal/agent/setup"
	"github.com/coordd/coordd/locksmith/internal/reason"
	"github.com/coordd/coordd/locksmith/internal/update"
	"github.com/coordd/coordd/locksmith/internal/update/pkgmanager"
	"github.com/coordd/coordd/locksmith/line"
	"github.com/coordd/coordd/locksmith/rollout"
)

// This file installs an update on a machine that has its slot. The agent calls ResetUnit, BeforeDrain, AfterDrain and Start, and then
// Poll until the unit has ended. Each step that matters is in the journal first, because the update may restart the agent, and the
// machine may crash: Recover then continues.

// ResetUnit readies the unit of a requested update, or returns why the unit could not start. It precedes the drain, so that a
// machine with a broken unit stays in service.
func (u *Updater) ResetUnit(ctx context.Context) reason.List {
	if !u.Participant.RequestsUpdate() {
		return nil
	}
	unit := u.Settings.Rollouts.Update
	if err := u.Machine.ResetUpdate(ctx, unit); err != nil {
		return reason.List{{Code: reason.UpdateUnfit, Subject: unit, Detail: err.Error()}}
	}
	return nil
}

// survey has the results of the health checks around a drain. If the drain itself makes them fail, as when it stops the service
// that they ask, then the updated machine can pass them only after its undrain.
type survey struct{ beforeDrain, afterDrain checkResult }

type checkResult int

const (
	notChecked checkResult = iota
	checksPassed
	checksFailed
)

func (u *Updater) runChecks(ctx context.Context) checkResult {
	if _, err := u.CheckHealth(ctx); err != nil {
		return checksFailed
	}
	return checksPassed
}

// BeforeDrain notes the health of a machine that is about to be drained for an update.
func (u *Updater) BeforeDrain(ctx context.Context) {
	u.survey = survey{}

	// After an interrupted drain, the checks no longer show how the machine was in service.
	isDrainResumed := u.Journal.IsDrained() && !u.IsUnverified()
	if u.Participant.RequestsUpdate() && !isDrainResumed {
		u.survey.beforeDrain = u.runChecks(ctx)
	}
}

// AfterDrain notes the health, the daemons and the packages of the drained machine.
func (u *Updater) AfterDrain(ctx context.Context) {
	u.survey.afterDrain = u.runChecks(ctx)
	u.noteDrain(ctx)
	u.noteBaseline(ctx)
}

// noteBaseline notes the installed packages, with which those after the update are compared. A retry keeps the baseline of the first
// attempt, so that its report has the packages of both.
func (u *Updater) noteBaseline(ctx context.Context) {
	if !u.IsUnverified() && !u.Participant.HasRelapsed() {
		u.notePackages(ctx)
	}
}

func (u *Updater) notePackages(ctx context.Context) {
	before, err := u.Machine.Packages(ctx)
	u.Warn("the report will not say which packages the update installs", err)
	u.Journal.SetPackages(journal.BeforeUpdate, before)
}

// drainBreaksChecks reports whether the drain itself makes the health checks fail.
func (u *Updater) drainBreaksChecks() bool {
	isRetry := u.IsUnverified()
	switch {
	case isRetry && u.UndrainsFirst(): // the first attempt has found that out
		return true
	case u.survey.afterDrain != checksFailed:
		return false
	case isRetry: // the failed update is the likelier cause, unless the checks passed just before
		return u.survey.beforeDrain == checksPassed
	case u.survey.beforeDrain == checksFailed: // the survey cannot tell, so go by the previous update
		return u.Journal.LastUpdate.UndrainsFirst
	default:
		return true
	}
}

// Start records the update on the disk, and then starts its unit. If Start returns a reason, the update has not begun.
// Otherwise [Updater.Poll] finds out what has become of the unit.
func (u *Updater) Start(ctx context.Context, unit string, now time.Time) reason.List {
	if err := u.recordStart(ctx, unit); err != nil {
		why := reason.New(reason.ActionFailed, "cannot record the update on the disk: "+err.Error())
		u.Participant.Fail(why, now)
		return reason.List{why}
	}

	u.startErr = u.startUnit(ctx, unit, now)
	return nil
}

// recordStart tells the unit which versions to install, and the next agent that the unit runs.
func (u *Updater) recordStart(ctx context.Context, unit string) error {
	recordID := u.preparation.recordID
	if u.preparation.phase == unsupported {
		recordID = ""
	}
	if err := u.Machine.PackageManager(unit).RequestInstall(recordID); err != nil {
		return err
	}

	// Forget what belongs to the previous update.
	u.Journal.Failed = ""
	u.Journal.TakenOver = nil
	u.handedBack = nil

	return u.Journal.BeginUpdate(journal.Update{
		Unit:          unit,
		BootID:        u.BootID,
		IsRunning:     true,
		UndrainsFirst: u.drainBreaksChecks(),
		NeedsRepair:   u.Journal.Update.NeedsRepair,

		EarlierShutdown: u.earlierShutdown(ctx),
	})
}

func (u *Updater) startUnit(ctx context.Context, unit string, now time.Time) error {
	if err := u.Participant.BeginUpdate(unit, now); err != nil {
		return err
	}

	// Start the unit even if the agent is stopping. The journal says that it runs, so the next agent expects a result.
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), setup.StoreTimeout)
	defer cancel()
	return u.Machine.StartUpdate(ctx, unit)
}

// Poll looks at the unit of the running update once. If the unit has ended, Poll records its result.
func (u *Updater) Poll(ctx context.Context, now time.Time) error {
	checkCtx, cancel := context.WithTimeout(ctx, setup.CheckTimeout)
	defer cancel()
	result, err := u.Machine.UpdateResult(checkCtx, u.Journal.Update.Unit)
	if err != nil || result.IsRunning {
		return err
	}

	// A unit that never started has no result that explains why.
	if result.Failure != "" && u.startErr != nil {
		result.Failure = "cannot start it: " + u.startErr.Error()
	}
	return u.end(ctx, result, now)
}

// Recover continues an update after a start of the agent. It ends one that was running when the machine went down, and leaves
// one of this boot to [Updater.Poll].
func (u *Updater) Recover(ctx context.Context, now time.Time) error {
	// If only the rollout knows of a running update, the journal was damaged.
	if unit := u.Participant.RunningUpdate(); unit != "" && u.Phase() == journal.NoUpdate {
		u.Journal.SetUpdate(journal.Update{Unit: unit, BootID: u.BootID, IsRunning: true})
	}

	u.adoptDaemons(ctx, now)
	if u.Phase() != journal.UpdateRuns || u.BeganInThisBoot() {
		return nil
	}

	// An orderly shutdown waits for the unit, so the update may have a result.
	result, err := u.Machine.UpdateResult(ctx, u.Journal.Update.Unit)
	if err != nil {
		return err
	}
	if result.IsRunning || result.IsLost {
		result.Failure = "the machine went down while it ran"
	}
	return u.end(ctx, result, now)
}

// end records the result of the unit, and the packages that the unit has installed.
func (u *Updater) end(ctx context.Context, result update.Result, now time.Time) error {
	// Compare the packages with the baseline, if both lists are known.
	before := u.Journal.Packages(journal.BeforeUpdate)
	after, err := u.Machine.Packages(ctx)
	if ctx.Err() != nil {
		return ctx.Err()
	}
	u.Warn("cannot list the packages after the update", err)
	var installed []string
	if len(before) > 0 && err == nil {
		installed = update.Added(before, after)
		u.Participant.ReportPackages(installed)
	}

	record := u.Journal.Update
	record.IsRunning = false
	record.Installed = rollout.PackagesOf(installed).String()

	// The units that are shipped with locksmith leave a report. An operator's own unit does not.
	var findings rollout.Findings
	if report, ok := u.Machine.PackageManager(record.Unit).Installation(); ok {
		record.Cause = line.Of(report.Error, maxError)
		record.Omissions = journal.OmissionsOf(report.Uninstallable, report.KeptBack)
		u.Journal.SetPackages(journal.NotRestarted, report.OldCode)
		u.saveDaemons(u.addEarlier(u.Journal.Daemons(), report.Restarted))
		findings = findingsOf(&report)
	}

	// Note what the unit has started or scheduled. After a reboot, that can no longer be seen.
	if u.BeganInThisBoot() {
		u.noteNewDaemons(ctx, now)
		record.MayShutDown = u.findShutdown(ctx) != nil
	}

	// The record is saved last, so that the next agent repeats all this after a crash.
	u.Participant.ReportFindings(findings)
	u.Log.Info("the update has ended", "unit", record.Unit, "failure", result.Failure, "installed", installed)
	u.Journal.Updated = now.UTC()
	if result.Failure != "" {
		u.saveFailure(record, result.Failure, now)
		return nil
	}
	u.Journal.SetPackages(journal.ByUpdate, installed)
	u.save(record, now)
	return nil
}

const maxWarnings = 5 // in the report of one update

// findingsOf returns what operators must learn from a report of the package manager, in a size that fits into the store.
func findingsOf(report *pkgmanager.Report) rollout.Findings {
	findings := rollout.Findings{
		KeptBack:    rollout.PackagesOf(report.KeptBack),
		KeptConfigs: rollout.PackagesOf(report.KeptConfigs),
		OldCode:     rollout.PackagesOf(report.OldCode),
		NewKernel:   line.Of(report.NewKernel, maxError),
	}
	for _, warning := range report.Warnings[:min(len(report.Warnings), maxWarnings)] {
		findings.Warnings = append(findings.Warnings, line.Of(warning, maxError))
	}
	return findings
}
