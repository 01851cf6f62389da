package participant

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/coordd/coordd/locksmith/internal/agent/setup"
	"github.com/coordd/coordd/locksmith/internal/machine"
	"github.com/coordd/coordd/locksmith/internal/reason"
	"github.com/coordd/coordd/locksmith/rollout"
	"github.com/coordd/coordd/recipes/human"
)

// A machine relapses if it becomes unhealthy, or somebody rolls its packages back, after its update was done and before its
// rollout is over. One cause can do that to all updated machines while they still serve, so a relapse takes no slot. It holds
// back each open rollout in which the machine is done: see [rollout.Progress.HoldsBack].
//
//	done ──► checking ──► failed ──► (retry) waiting ──► updating: the relapse is over
//	  ▲         │           │
//	  └─────────┴───────────┘ the checks pass, and nothing was rolled back

// relapse describes the relapse of a task. The zero value means that the task has none.
type relapse struct {
	Since     time.Time `json:"since"`
	IsCurrent bool      `json:"current,omitempty"` // no update has begun since
	Cause
}

// Cause says how a relapse has come about. Its zero value is a health check that fails in the soak.
type Cause struct {
	Rollback    string `json:"rollback,omitempty"` // names the packages that were rolled back; passing checks do not end that
	IsAfterSoak bool   `json:"after_soak,omitempty"`
}

func (t *task) hasRelapsed() bool { return !t.Relapse.Since.IsZero() }

func (t *task) setRelapse(r relapse) {
	t.Relapse = r
	t.Progress.HoldsBack = t.hasRelapsed() && t.Target.Skipped == nil
}

// lastUpdate returns the task of the last update that has begun, or an empty one.
func (p *Participant) lastUpdate() *task {
	for _, t := range slices.Backward(p.Tasks) {
		if t.result() != "" || t.hasRelapsed() {
			return t
		}
	}
	return &task{}
}

// relapses returns the tasks that have relapsed with the machine's present packages. A relapse that another update has followed
// is not among them: what has mended this machine would not mend the others of that rollout.
func (p *Participant) relapses() []*task {
	last := p.lastUpdate()
	return p.filter(func(t *task) bool { return t.hasRelapsed() && (t == last || t.Relapse.IsCurrent) })
}

// SoakingSince returns when the machine was last done with an update that other machines may have yet to follow, or zero.
func (p *Participant) SoakingSince(now time.Time) (since time.Time) {
	for _, t := range p.trials(now) {
		if t.Progress.Ended.After(since) {
			since = t.Progress.Ended
		}
	}
	return since
}

// IsCanary reports whether the machine was in the first of several stages in its last update.
func (p *Participant) IsCanary() bool { return p.lastUpdate().isCanary() }

func (t *task) isCanary() bool { return t.Rollout.GoesFirst(&t.Target) }

// IsUpdatedCanary reports whether the other machine is a canary in the rollout of this machine's last update, and has installed
// that update.
func (p *Participant) IsUpdatedCanary(ctx context.Context, other machine.Identity) (bool, error) {
	return setup.Read(ctx, p.Setup, func(ctx context.Context) (bool, error) {
		v, err := p.Rollouts.Read(ctx, &p.lastUpdate().Rollout, nil)
		if err != nil {
			return false, err
		}

		m := v.Participants().Get(other)
		isCanary := m != nil && v.GoesFirst(&m.Target)
		return isCanary && m.Progress.Update.Result == rollout.UpdateSucceeded, nil
	})
}

// HasRelapsed reports whether the machine has relapsed, and has neither recovered nor begun another update.
func (p *Participant) HasRelapsed() bool { return len(p.relapses()) > 0 }

// MustRecover reports whether the machine has relapsed, and its daemons must run again. A failure after the soak matters only to
// its rollouts. So if an operator cancels those or skips the machine, the machine does not go on counting as down.
func (p *Participant) MustRecover() bool {
	return slices.ContainsFunc(p.relapses(), func(t *task) bool {
		isWaived := t.Rollout.Canceled != nil || t.Target.Skipped != nil
		return !t.Relapse.IsAfterSoak || !isWaived
	})
}

// HasFailedSoak reports whether a relapse has lasted until its deadline.
func (p *Participant) HasFailedSoak() bool {
	return slices.ContainsFunc(p.relapses(), func(t *task) bool { return t.Progress.State == rollout.Failed })
}

// MayRecover reports whether there is a relapse that passing checks would end.
func (p *Participant) MayRecover() bool { return slices.ContainsFunc(p.relapses(), (*task).mayRecover) }

func (t *task) mayRecover() bool { return t.Relapse.Rollback == "" && !t.awaitsUpdate() }

// Relapse begins a relapse in each rollout in which the machine is on trial. It also adds a rollback to the relapses that have begun.
func (p *Participant) Relapse(ctx context.Context, cause Cause, now time.Time) error {
	for _, t := range p.relapses() {
		t.Relapse.Rollback = cmp.Or(t.Relapse.Rollback, cause.Rollback)
	}

	if err := p.ConfirmTrials(ctx, now); err != nil {
		return err
	}
	for _, t := range p.trials(now) {
		t.setRelapse(relapse{Since: now.UTC(), IsCurrent: true, Cause: cause})
		p.trackRelapse(t, now)
	}
	return nil
}

// HoldBack is for a machine that gives up the slot of its failed update or handover. Until its next update begins,
// it holds its rollout back like a machine that has relapsed.
func (p *Participant) HoldBack(now time.Time) {
	for _, t := range p.requested {
		if t.awaitsUpdate() {
			t.setRelapse(relapse{Since: now.UTC()})
		}
	}
	p.saveTasks()
	p.Expire()
}

// Recover ends the relapses of a machine that is healthy with the packages of its update.
func (p *Participant) Recover(now time.Time) {
	for _, t := range p.relapses() {
		if t.mayRecover() {
			t.setRelapse(relapse{})
			t.Progress.Update.Result = rollout.UpdateSucceeded
			p.progress(t, rollout.Done, now)
		}
	}
}

// trackRelapse sets the progress of a task that has relapsed. The task is checking at first, and has failed once the setting
// health.deadline has passed. It fails at once after a rollback, or if another update has followed.
func (p *Participant) trackRelapse(t *task, now time.Time) {
	update, unhealthy, deadline := p.Journal.LastUpdate, p.Journal.Unhealthy, p.Settings.Health.Deadline
	isOverdue := deadline > 0 && now.Sub(t.Relapse.Since) >= deadline
	switch {
	case t.Relapse.Rollback != "":
		update.Failure = t.Relapse.Rollback
	case t.Progress.State == rollout.Failed: // that is reported already
		return
	case !slices.Contains(p.relapses(), t):
		update.Failure = "it was not healthy in its soak, and another update has followed"
	case !p.Journal.IsUnhealthy(): // the machine is healthy again, and Recover will end the relapse
		return
	case unhealthy.Code == reason.Unhealthy && isOverdue:
		update.Failure = fmt.Sprintf("not healthy for %v after its update, so the rollout continues only when its checks pass: %s",
			human.Duration(deadline), unhealthy)
	default:
		p.progress(t, rollout.Checking, now, unhealthy)
		return
	}
	t.Progress.Update.Result = rollout.UpdateFailed
	p.progress(t, rollout.Failed, now, update.WhyFailed()...)
}
