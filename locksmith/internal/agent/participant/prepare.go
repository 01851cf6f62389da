package participant

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/coordd/coordd/locksmith/internal/reason"
	"github.com/coordd/coordd/locksmith/line"
	"github.com/coordd/coordd/locksmith/rollout"
)

// A machine prepares an update while it still serves: it records which versions it will install, and downloads them. Package
// updater does that work. This file tells it which update is next, and adds its results to the report of the task.

// PendingUpdate is an update whose rollout has begun, and which the machine has yet to install.
type PendingUpdate struct {
	RolloutID string
	RecordID  string // names the versions to install; a retry of this machine or of a canary changes the ID
	IsDue     bool   // no pause, earlier stage or stagger makes the machine wait
	IsCanary  bool
	IsAhead   bool // its plan was newer than the versions of its canaries at the last comparison
	IsRepeat  bool // the machine was done in this rollout, and updates again for a later stage
	IsSearch  bool // the machine is done, and only records a new plan: see [Participant.EndSearch]

	// The delays keep the machines of a large rollout from asking their package mirror all at once.
	RecordDelay   time.Duration
	DownloadDelay time.Duration
}

// NextUpdate returns the update that the machine prepares and installs next, or the zero value.
func (p *Participant) NextUpdate(now time.Time) PendingUpdate {
	t := p.nextUpdate(now)
	if s := p.nextSearch(now); t == nil && s != nil {
		return PendingUpdate{RolloutID: s.Rollout.ID, RecordID: s.recordID(), IsSearch: true, DownloadDelay: s.DownloadDelay()}
	}
	if t == nil {
		return PendingUpdate{}
	}
	return PendingUpdate{
		RolloutID:     t.Rollout.ID,
		RecordID:      t.recordID(),
		IsDue:         p.isDue(t, now),
		IsCanary:      t.isCanary(),
		IsAhead:       t.isAhead() && p.followsCanaries(t),
		IsRepeat:      len(t.RepeatedFor) > 0,
		RecordDelay:   t.RecordDelay(),
		DownloadDelay: t.DownloadDelay(),
	}
}

// recordID returns [PendingUpdate.RecordID].
func (t *task) recordID() string {
	id := fmt.Sprintf("%s-%d-%d", t.Rollout.ID, t.Rollout.Retries, t.Progress.Attempt)
	if t.Searches > 0 {
		id += fmt.Sprintf("-%d", t.Searches)
	}
	return id
}

// RenewRecordID gives a pending update another RecordID, and returns it. That makes the package manager record a new plan, which it
// does only once for each ID.
func (p *Participant) RenewRecordID(rolloutID string) string {
	t := p.find(rolloutID)
	t.Searches++
	return t.recordID()
}

// nextUpdate chooses one task, because a machine has one record of versions. A task that is due comes first, and otherwise
// the task whose rollout began first.
func (p *Participant) nextUpdate(now time.Time) *task {
	candidates := p.filter(func(t *task) bool { return p.isPending(t, now) })
	if len(candidates) == 0 {
		return nil
	}
	slices.SortStableFunc(candidates, func(a, b *task) int { return a.Rollout.BeginsAt().Compare(b.Rollout.BeginsAt()) })
	firstDue := slices.IndexFunc(candidates, func(t *task) bool { return p.isDue(t, now) })
	return candidates[max(0, firstDue)]
}

// isPending reports whether a task is a [PendingUpdate].
func (p *Participant) isPending(t *task, now time.Time) bool {
	isToDo := t.awaitsUpdate() && !t.hasEnded()
	if !isToDo || now.Before(t.Rollout.NotBefore) {
		return false
	}
	_, why := p.whyNot(t, now)
	return !why.Has(reason.RolloutEnded, reason.RolloutRefused)
}

// ReportRecord is called when the machine has just recorded its versions. If that is later than the rollout expects, or follows a
// failure, the report gets the time. Call it before ReportPrepareError clears the failure.
func (p *Participant) ReportRecord(rolloutID string, now time.Time) {
	t := p.find(rolloutID)
	if t.Progress.Preparation.Error != "" || now.After(t.Rollout.RecordedBy()) {
		t.Progress.Preparation.RecordedLate = now.UTC()
	}
}

// ReportPlan reports the versions that a pending update will install.
func (p *Participant) ReportPlan(rolloutID string, versions []string) {
	t := p.find(rolloutID)
	t.Progress.Preparation.Planned = new(rollout.PackagesOf(versions))
	t.Progress.Preparation.Untried = rollout.Packages{}
	if t.Target.Stage <= t.Rollout.FirstStage { // there is no earlier stage to compare the plan with
		return
	}

	t.planToCompare = versions
	if !slices.Equal(versions, t.comparison.plan) {
		t.comparison = comparison{plan: versions}
	}
}

// ReportPrepareError reports why a pending update is not prepared, or with "" that the failure is over.
func (p *Participant) ReportPrepareError(rolloutID, failure string, now time.Time) {
	report := &p.find(rolloutID).Progress.Preparation
	report.Error = line.Of(failure, maxWhy)
	report.FailingSince = cmp.Or(report.FailingSince, now.UTC())
	if failure == "" {
		report.FailingSince = time.Time{}
	}
}

// ForgetPreparation takes back the reports about a pending update, if the machine still knows the rollout.
func (p *Participant) ForgetPreparation(rolloutID string) {
	if t := p.find(rolloutID); t != nil {
		t.forgetPreparation()
	}
}

func (t *task) forgetPreparation() {
	t.Progress.Preparation = rollout.Preparation{}
	t.planToCompare = nil
	t.comparison = comparison{}
}

// FailPreparation ends the attempt of a pending update. Only an operator begins another attempt.
func (p *Participant) FailPreparation(rolloutID string, why reason.Reason, now time.Time) {
	t := p.find(rolloutID)
	t.forgetPreparation()
	p.progress(t, rollout.Failed, now, why)
}

// FinishUpToDate completes a pending update that has nothing to install.
func (p *Participant) FinishUpToDate(rolloutID, unit string, findings rollout.Findings, now time.Time) {
	t := p.find(rolloutID)
	p.beginReport(t, rollout.Update{Unit: unit, Result: rollout.UpdateSucceeded, Packages: &rollout.Packages{}, Findings: findings})
	p.progress(t, rollout.Done, now, reason.New(reason.Other, "it had nothing to install, and was not drained"))
}

// comparePlan adds to the report the planned versions that no earlier stage has run. It does so only once the task has no reason to
// wait.
func (p *Participant) comparePlan(ctx context.Context, t *task) error {
	if len(t.planToCompare) == 0 || t.Progress.Reason.Code != "" {
		return nil
	}
	untried, err := p.findUntried(ctx, t, t.planToCompare)
	if err != nil {
		return err
	}
	t.Progress.Preparation.Untried = untried
	t.planToCompare = nil
	return nil
}
