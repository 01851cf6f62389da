package participant

import (
	"context"
	"slices"
	"time"

	"github.com/coordd/coordd/locksmith/internal/agent/setup"
	"github.com/coordd/coordd/locksmith/rollout"
)

// A machine whose update is done stays on trial until its rollout is over: it keeps checking its health, because other machines
// have yet to install the same versions. No watch reports the end of the rollout, so the machine asks for it now and then. Late
// news only costs some needless checks, because the machine always asks before it reports a failure. A later update ends no trial,
// so a machine may be on trial in several rollouts.

// trial is what a machine that is done knows about the rest of its rollout.
type trial struct {
	readAt time.Time
	isOver bool
}

// trials returns the updates that are done, and whose rollouts are not known to be over.
func (p *Participant) trials(now time.Time) []*task {
	return p.filter(func(t *task) bool {
		isUpdated := t.Rollout.Update && t.Progress.State == rollout.Done
		isOver := t.trial.isOver || t.Rollout.Ended(now) != ""
		return isUpdated && t.takesPart() && !isOver
	})
}

// IsOnTrial reports whether the machine is done with the update of a rollout that is not known to be over.
func (p *Participant) IsOnTrial(now time.Time) bool { return len(p.trials(now)) > 0 }

// IsOnTrialAsCanary reports whether the machine was in the first of several stages in such a rollout.
func (p *Participant) IsOnTrialAsCanary(now time.Time) bool {
	return slices.ContainsFunc(p.trials(now), (*task).isCanary)
}

// ConfirmTrials asks the store which of these rollouts are over. Without an answer, the trials go on.
func (p *Participant) ConfirmTrials(ctx context.Context, now time.Time) error {
	for _, t := range p.trials(now) {
		if _, err := p.readRest(ctx, t, now); err != nil {
			return err
		}
	}
	return nil
}

// readRest asks the store whether other machines have yet to follow, and which versions they want.
func (p *Participant) readRest(ctx context.Context, t *task, now time.Time) (rollout.Rest, error) {
	t.trial.readAt = now
	rest, err := setup.Read(ctx, p.Setup, func(ctx context.Context) (rollout.Rest, error) {
		return p.openInbox().Rest(ctx, &t.Assignment, p.Running.Platform, now)
	})
	if err == nil {
		t.trial.isOver = !rest.IsActive
	}
	return rest, err
}

// doubtEndOfTrial resumes the trials that were over, until the store confirms their end again. It is called when the group's
// rollouts have changed, because the retry of a skipped machine revives a rollout that was done.
func (p *Participant) doubtEndOfTrial(now time.Time) {
	for _, t := range p.Tasks {
		if t.trial.isOver {
			t.trial = trial{readAt: now}
		}
	}
}

// followTrial reads the rest of a rollout in which the machine is on trial, if that is due.
func (p *Participant) followTrial(ctx context.Context, t *task, now time.Time) {
	if !p.hasRead || now.Sub(t.trial.readAt).Abs() < p.trialInterval(t) {
		return
	}

	rest, err := p.readRest(ctx, t, now)
	if err == nil && rest.IsActive {
		err = p.beginSearch(ctx, t, rest.Wanted, now)
	}
	p.WarnUnlessEnded(ctx, "cannot read the rollout of an update that is done", err)
}

// trialInterval returns the time between two reads of followTrial. It is short in all stages but the last, because a later stage
// may be waiting for this machine to update again. The machines of the last stage together ask at most once a second.
func (p *Participant) trialInterval(t *task) time.Duration {
	if t.Target.Stage < t.Rollout.LastStage {
		return max(p.Settings.Poll, p.stageInterval(t))
	}
	return max(InboxPoll, time.Duration(t.Rollout.Machines)*time.Second)
}
