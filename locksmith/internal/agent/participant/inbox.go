package participant

import (
	"cmp"
	"context"
	"slices"
	"time"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"

	"github.com/coordd/coordd/locksmith/internal/agent/setup"
	"github.com/coordd/coordd/locksmith/internal/pipeline/admission"
	"github.com/coordd/coordd/locksmith/internal/reason"
	"github.com/coordd/coordd/locksmith/internal/store/continuity"
	"github.com/coordd/coordd/locksmith/rollout"
	"github.com/coordd/coordd/locksmith/slots"
	"github.com/coordd/coordd/proto/storeerr"
)

// This file keeps the tasks in step with the machine's assignments in the store. Four things cause a read: the watch of the
// group's rollouts, a poll that finds a change, the end of an earlier stage, and time.

func (p *Participant) openInbox() *rollout.Inbox {
	if p.inbox == nil {
		p.inbox = p.Rollouts.Inbox(p.Group.Name())
	}
	return p.inbox
}

// Leave forgets what was read from a store or a group that the agent leaves.
func (p *Participant) Leave() {
	p.unwatch()
	p.usersAt = time.Time{}
	p.inbox, p.nextRead, p.hasRead, p.denied, p.terms = nil, time.Time{}, false, "", admission.Terms{}
	for _, t := range p.Tasks {
		t.isCurrent = false
	}
}

// Expire makes the next step read the rollouts.
func (p *Participant) Expire() { p.isStale.Store(true) }

// SetTerms takes the terms of the group from a poll, or nil if that has failed.
func (p *Participant) SetTerms(terms *slots.Terms) { p.terms.SetGroup(terms) }

// NotePoll takes the stamp of the group's rollouts from a poll. The stamp changes whenever a rollout does, and then the next step
// reads them. If it has not changed, the poll replaces the periodic read, unless a task does more than wait.
func (p *Participant) NotePoll(rollouts continuity.Stamp, now time.Time) {
	earlier := p.polled
	p.polled = rollouts
	needsRead := func(t *task) bool {
		onlyWaits := t.Progress.State == rollout.Waiting && t.Rollout.Ended(now) == ""
		return t.isOpen() && !onlyWaits
	}

	switch {
	case !rollouts.IsKnown(): // the periodic reads go on
	case !rollouts.Matches(earlier):
		p.Expire()
	case !p.hasRead, p.damage != nil: // the last read has failed, so the next one stays due
	case !slices.ContainsFunc(p.Tasks, needsRead):
		p.nextRead = now.Add(InboxPoll)
		p.prune(now)
	}
}

// Read brings the tasks up to date with the store, linearizably.
func (p *Participant) Read(ctx context.Context, now time.Time) error {
	p.isStale.Store(false)
	p.deferral.hasNews.Store(false)
	p.nextRead, p.hasRead = now.Add(setup.MaxBackoff), false
	if p.damage != nil {
		p.load(p.StateDir)
	}
	if err := p.inInbox(ctx, func(ctx context.Context) error { return p.readAssignments(ctx, now) }); err != nil {
		return err
	}
	p.denied, p.hasRead, p.nextRead = "", true, now.Add(InboxPoll)
	p.prune(now)
	return nil
}

// readAssignments reads the assignments of new rollouts, and those of the tasks that may still change.
func (p *Participant) readAssignments(ctx context.Context, now time.Time) error {
	current := map[string]bool{}
	// For each rollout, the callback returns the names under which it lists this machine, or nil to skip the rollout.
	assignments, revision, err := p.openInbox().Read(ctx, func(id string) *rollout.Target {
		t := p.find(id)
		if t == nil {
			return &rollout.Target{ID: p.Self.ID, Hostname: p.Self.Hostname, Stage: p.Self.Stage}
		}

		// A finished task needs no news, unless it has a relapse that a cancel or a skip would end.
		isFinished := t.isOver() && t.isReported()
		needsNews := !t.isCurrent || t.Relapse.IsAfterSoak
		if isFinished && !needsNews {
			current[id] = true
			return nil
		}
		return &t.Target // the reboot may have changed the host name
	})
	if err != nil {
		return err
	}
	return p.takeOver(ctx, assignments, revision, func(t *task) bool { return current[t.Rollout.ID] }, now)
}

// reread is Read for some tasks. It needs only one request.
func (p *Participant) reread(ctx context.Context, tasks []*task, now time.Time) error {
	var known []rollout.Assignment
	for _, t := range tasks {
		known = append(known, t.Assignment)
	}
	return p.inInbox(ctx, func(ctx context.Context) error {
		assignments, revision, err := p.openInbox().Reread(ctx, known)
		if err != nil {
			return err
		}
		return p.takeOver(ctx, assignments, revision, func(t *task) bool { return t.isCurrent && !slices.Contains(tasks, t) }, now)
	})
}

// inInbox runs a read of the inbox, and notes if the store denies it.
func (p *Participant) inInbox(ctx context.Context, read func(context.Context) error) error {
	err := p.InStore(ctx, read)
	if storeerr.Is(err, rpctypes.ErrPermissionDenied) {
		p.denied, p.hasRead = "its agent cannot follow: "+err.Error(), false
	}
	return err
}

// takeOver copies the assignments of a read into the tasks, and adds a task for each new rollout. staysCurrent is true for the
// tasks that the read has skipped on purpose.
func (p *Participant) takeOver(ctx context.Context, assignments []rollout.Assignment, revision int64, staysCurrent func(*task) bool, now time.Time) error {
	if err := p.readUsers(ctx, assignments, now); err != nil {
		return err
	}
	for _, t := range p.Tasks {
		t.isCurrent = staysCurrent(t)
	}
	if revision < p.Revision { // the store was restored, and the watch would wait for a revision that is far off
		p.unwatch()
	}
	p.observe(revision)

	for i := range assignments {
		t := p.find(assignments[i].Rollout.ID)
		if t == nil {
			t = &task{}
			p.Tasks = append(p.Tasks, t)
		}
		if assignments[i].Rollout.Unit == "" && t.Progress.Attempt < assignments[i].Target.Attempt {
			p.news.IsRetried = true
			if t.Rollout.Update && t.Progress.State == rollout.Failed {
				p.news.IsUpdateRetried = true
			}
		}
		t.update(&assignments[i], p.BootID, now)
		t.Ended = cmp.Or(t.Ended, t.Rollout.Ended(now))
	}
	return nil
}

// readUsers finds out whether the store has users, if the assignments depend on that.
func (p *Participant) readUsers(ctx context.Context, assignments []rollout.Assignment, now time.Time) error {
	matters := len(assignments) > 0 && !p.Settings.Rollouts.WithoutUsers
	hasJustAsked := p.hasUsers && now.Sub(p.usersAt).Abs() < time.Second // the brakes read several times in quick succession
	if !matters || hasJustAsked {
		return nil
	}
	hasUsers, err := p.Rollouts.HasUsers(ctx)
	if err == nil {
		p.hasUsers, p.usersAt = hasUsers, now
	}
	return err
}

// checkStages finds out whether an earlier stage is done, updates again, or has recorded other versions. No watch reports
// that: each machine of the stage would wake all others.
func (p *Participant) checkStages(ctx context.Context, now time.Time) {
	for _, t := range p.Tasks {
		awaitsOthers := t.awaitsStage() || t.isAhead()
		isDue := p.hasRead && now.Sub(t.stageAt).Abs() >= p.stageInterval(t)
		if !awaitsOthers || !isDue {
			continue
		}

		t.stageAt = now
		hasAdvanced, err := setup.Read(ctx, p.Setup, func(ctx context.Context) (bool, error) {
			return p.openInbox().HasAdvanced(ctx, &t.Assignment)
		})
		if err != nil || hasAdvanced { // a full read follows, and reports the error if it lasts
			p.nextRead = now
			return
		}
	}
}

// stageInterval returns the time between two checks of the earlier stages. It grows with the rollout, so that about
// stageChecksPerPoll of its machines ask in each poll interval. A machine at the front that has a priority asks in every interval,
// because the others would otherwise pass it.
func (p *Participant) stageInterval(t *task) time.Duration {
	const stageChecksPerPoll = 10
	interval := min(InboxPoll, time.Duration(t.Rollout.Machines)*p.Settings.Poll/stageChecksPerPoll)
	if p.Self.Priority > 0 && t.release.delay == 0 {
		return min(p.Settings.Poll, interval)
	}
	return interval
}

// IsFarFromTurn reports whether the machine will not act soon: it waits in a large rollout for an earlier stage or for its time to
// join the queue, or its restart is far back in a long queue.
func (p *Participant) IsFarFromTurn() bool {
	isFar := func(t *task) bool {
		awaitsLargeStage := t.awaitsStage() && p.stageInterval(t) >= InboxPoll/3
		return awaitsLargeStage || t.Progress.Reason.Code == reason.RolloutStaggered
	}
	return p.isOnCall() || slices.ContainsFunc(p.Tasks, isFar)
}
