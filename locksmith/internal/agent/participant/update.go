package participant

import (
	"context"
	"slices"
	"time"

	"github.com/coordd/coordd/locksmith/internal/agent/setup"
	"github.com/coordd/coordd/locksmith/internal/reason"
	"github.com/coordd/coordd/locksmith/rollout"
	"github.com/coordd/coordd/proto/coordv1"
)

// This file has the tasks that update packages. Package updater runs the update, and calls the methods here to fill in the task's
// report, Progress.Update. The report remains after the journal has dropped its record of the update. Its result changes as shown
// below. With UpdateNeedsReboot, the task goes on like the task of a reboot.
//
//	none ──► UpdateRuns ──► UpdateSucceeded ◄──► UpdateNeedsReboot
//	             └──────────────┴───► UpdateFailed ◄────┘

// result returns how far the task's update is. It is "" until the update begins.
func (t *task) result() rollout.UpdateResult { return t.Progress.Update.Result }

func (t *task) awaitsUpdate() bool { return t.Rollout.Update && t.result() == "" }

// needsNoStep reports whether the task has nothing left to request: its update has begun, and asks for no reboot.
func (t *task) needsNoStep() bool { return t.result() != "" && t.result() != rollout.UpdateNeedsReboot }

// updates returns the tasks that have one of these results, and have neither ended nor relapsed.
func (p *Participant) updates(results ...rollout.UpdateResult) []*task {
	return p.filter(func(t *task) bool { return slices.Contains(results, t.result()) && !t.hasEnded() && !t.hasRelapsed() })
}

// RequestsUpdate reports whether an update was among the last requests.
func (p *Participant) RequestsUpdate() bool {
	return slices.ContainsFunc(p.requested, (*task).awaitsUpdate)
}

// RunningUpdate returns the unit of an update that has begun and not ended, or "".
func (p *Participant) RunningUpdate() string {
	if running := p.updates(rollout.UpdateRuns); len(running) > 0 {
		return running[0].Progress.Update.Unit
	}
	return ""
}

// AwaitsReturn reports whether the last update is installed, and its rollout waits for the machine's reboot or for its checks.
func (p *Participant) AwaitsReturn() bool {
	t := p.lastUpdate()
	isInstalled := t.result() == rollout.UpdateSucceeded || t.result() == rollout.UpdateNeedsReboot
	isAwaited := t.isExpected() && t.Progress.State != rollout.Done
	return isInstalled && isAwaited && !t.hasRelapsed()
}

// AwaitsReboot reports whether the last update needs a reboot that has not happened.
func (p *Participant) AwaitsReboot() bool {
	t := p.lastUpdate()
	return t.result() == rollout.UpdateNeedsReboot && t.BootID == p.BootID
}

// BeginUpdate saves on the disk that a systemd unit is about to install the requested updates. After an error, the unit must not
// start.
func (p *Participant) BeginUpdate(unit string, now time.Time) error {
	tasks := slices.DeleteFunc(slices.Clone(p.requested), func(t *task) bool { return !t.awaitsUpdate() })
	for _, t := range tasks {
		t.setRelapse(relapse{}) // from here on, the slot holds the others back
		p.beginReport(t, rollout.Update{Unit: unit, Result: rollout.UpdateRuns})
		p.progress(t, rollout.Updating, now, reason.Reason{Code: reason.Updating, Subject: unit})
	}
	p.isVerified = false
	return p.saveOrFail(tasks, now)
}

// beginReport replaces the preparation of a task with its update. The task becomes the last of the list, because
// a scheduled update may run after an update that was requested later.
func (p *Participant) beginReport(t *task, report rollout.Update) {
	t.forgetPreparation()
	t.Progress.Update = report
	p.Tasks = slices.DeleteFunc(p.Tasks, func(other *task) bool { return other == t })
	for _, other := range p.Tasks {
		other.Relapse.IsCurrent = false
	}
	p.Tasks = append(p.Tasks, t)
}

// ReportFindings adds what the running update has left behind to its report. ReportUpdate must follow.
func (p *Participant) ReportFindings(findings rollout.Findings) {
	for _, t := range p.updates(rollout.UpdateRuns) {
		t.Progress.Update.Findings = findings
	}
}

// ReportWarning adds a warning to the report of the last update.
func (p *Participant) ReportWarning(warning string) {
	findings := &p.lastUpdate().Progress.Update.Findings
	if !slices.Contains(findings.Warnings, warning) {
		findings.Warnings = slices.Concat(findings.Warnings, []string{warning})
		p.saveTasks()
	}
}

// ReportOnStandby notes in the report of the last update that the canary has not taken over an elected service, and so has not
// tried its new version. An elected service runs on one machine at a time, and the others stand by.
func (p *Participant) ReportOnStandby(service string) {
	findings := &p.lastUpdate().Progress.Update.Findings
	all := rollout.PackagesOf(slices.Concat(findings.OnStandby.First, []string{service}))
	all.Count = findings.OnStandby.Count + 1
	findings.OnStandby = all
	p.saveTasks()
}

// IsOnStandby reports whether ReportOnStandby was called for the last update.
func (p *Participant) IsOnStandby() bool { return p.lastUpdate().Progress.Update.OnStandby.Count > 0 }

// WhyPaused returns a reason if the rollout of the last update is paused.
func (p *Participant) WhyPaused() reason.List {
	r := &p.lastUpdate().Rollout
	if r.Paused == nil {
		return nil
	}
	return reason.List{{Code: reason.RolloutPaused, Subject: r.ID}}
}

// ReportPackages adds the versions that the running update has installed to its report. ReportUpdate must follow.
func (p *Participant) ReportPackages(installed []string) {
	for _, t := range p.updates(rollout.UpdateRuns) {
		t.Progress.Update.Packages = new(rollout.PackagesOf(installed))
		if t.Target.Stage > t.Rollout.FirstStage {
			t.NewPackages = installed
		}
	}
}

// ReportUpdate notes the result of an update whose unit has ended. A failure ends the attempt, and only an operator begins
// another attempt.
func (p *Participant) ReportUpdate(failure reason.List, now time.Time) {
	for _, t := range p.updates(rollout.UpdateRuns, rollout.UpdateSucceeded, rollout.UpdateNeedsReboot) {
		switch {
		case len(failure) > 0:
			t.Progress.Update.Result = rollout.UpdateFailed
			p.progress(t, rollout.Failed, now, failure...)
		case t.result() == rollout.UpdateRuns:
			t.Progress.Update.Result = rollout.UpdateSucceeded
			p.progress(t, rollout.Updating, now)
		}
	}
	p.saveTasks()
}

// RequestRebootAfterUpdate makes the updates that have just succeeded request a reboot. It reports whether there were any.
func (p *Participant) RequestRebootAfterUpdate() bool {
	succeeded := p.updates(rollout.UpdateSucceeded)
	for _, t := range succeeded {
		t.Progress.Update.Result = rollout.UpdateNeedsReboot
	}
	p.saveTasks()
	return len(succeeded) > 0
}

// trackUpdate is trackReboot for an update. Unlike a reboot, an update is not made needless by a boot for another reason.
func (p *Participant) trackUpdate(ctx context.Context, t *task, now time.Time) {
	if t.hasRelapsed() && !t.awaitsUpdate() {
		p.trackRelapse(t, now)
		return
	}

	// After a reboot, no service runs old code any longer, and the update needs no further reboot.
	u := &t.Progress.Update
	if t.awaitsUpdate() {
		t.BootID = p.BootID
	}
	u.Rebooted = t.BootID != p.BootID
	if u.Rebooted {
		u.OldCode = rollout.Packages{}
	}
	if u.NewKernel == p.Running.Kernel {
		u.NewKernel = ""
	}
	if u.Rebooted && u.Result == rollout.UpdateNeedsReboot {
		u.Result = rollout.UpdateSucceeded
	}

	// A machine whose reboot is still to come already runs the new packages. So it holds the rollout back while it is unhealthy.
	if !t.hasRelapsed() {
		isBroken := u.Result == rollout.UpdateNeedsReboot && p.Journal.IsUnhealthy()
		t.Progress.HoldsBack = isBroken && t.Target.Skipped == nil
	}

	switch u.Result {
	case rollout.UpdateRuns, rollout.UpdateFailed: // the updater reports
	case rollout.UpdateSucceeded:
		if p.reboot.State != rollout.Updating {
			p.trackReturn(ctx, t, now)
		}
	default: // the update or its reboot is still to come
		if t.isCurrent || t.Acted {
			p.trackReboot(ctx, t, now)
		}
	}
}

// sharePackages runs before the report of an update. It finds the new versions that no earlier stage has run. A machine that is
// done also tells later stages which versions it runs. If it cannot list them, or the store is full, those stages go on as if they
// had no canary.
func (p *Participant) sharePackages(ctx context.Context, t *task) error {
	if len(t.NewPackages) > 0 {
		untried, err := p.findUntried(ctx, t, t.NewPackages)
		if err != nil {
			return err
		}
		t.Progress.Update.Untried = untried
		t.NewPackages = nil
	}

	isUpdated := t.Rollout.Update && t.Progress.State == rollout.Done
	if !isUpdated || t.Target.Stage >= t.Rollout.LastStage {
		return nil
	}
	installed, err := p.Machine.Packages(ctx)
	if err == nil {
		err = p.share(ctx, t, installed)
		if err != nil && !coordv1.LacksSpace(err) {
			return err
		}
	}
	p.Warn("cannot tell later stages which packages the machine runs", err)
	return nil
}

// share stores the packages of a machine that is done. AddTried only informs the reports of later stages. AddVersions also makes
// those stages wait if they have newer versions. So it is only for a machine whose update unit can prepare, as the units shipped
// with locksmith can: no other machine could search for a newer version.
func (p *Participant) share(ctx context.Context, t *task, installed []string) error {
	return p.InStore(coordv1.WithReserve(ctx), func(ctx context.Context) error {
		if err := p.openInbox().AddTried(ctx, &t.Assignment, installed); err != nil {
			return err
		}

		canPrepare, err := p.Machine.PackageManager(t.Progress.Update.Unit).CanPrepare(ctx)
		if err != nil || !canPrepare {
			return err
		}
		return p.openInbox().AddVersions(ctx, &t.Assignment, p.Running.Platform, installed)
	})
}

// findUntried returns the versions that no machine of an earlier stage has run.
func (p *Participant) findUntried(ctx context.Context, t *task, versions []string) (rollout.Packages, error) {
	untried, err := setup.Read(ctx, p.Setup, func(ctx context.Context) ([]string, error) {
		return p.openInbox().Untried(ctx, &t.Assignment, versions)
	})
	return rollout.PackagesOf(untried), err
}
