package follower

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"time"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"

	"github.com/coordd/coordd/locksmith/internal/admission"
	"github.com/coordd/coordd/locksmith/internal/rollout"
	"github.com/coordd/coordd/locksmith/internal/setup"
	"github.com/coordd/coordd/locksmith/reason"
)

func (f *Follower) openInbox() *rollout.Inbox {
	if f.inbox == nil {
		f.inbox = f.Rollouts.Inbox(f.Group.Name())
	}
	return f.inbox
}

// Leave forgets what was read from a store or a group that the agent leaves.
func (f *Follower) Leave() {
	f.unwatch()
	f.usersAt = time.Time{}
	f.inbox, f.nextRead, f.hasRead, f.denied, f.terms = nil, time.Time{}, false, "", admission.Cache{}
	for _, t := range f.Tasks {
		t.isCurrent = false
	}
}

// Expire makes the next step read the rollouts.
func (f *Follower) Expire() { f.isStale.Store(true) }

// ExpireTerms makes the next check of a restart read the terms of the group.
func (f *Follower) ExpireTerms() { f.terms.Expire() }

// Confirm says that no rollout has changed. That replaces a read, unless a task needs one for another reason.
func (f *Follower) Confirm(now time.Time) {
	needsRead := func(t *task) bool {
		onlyWaits := t.Progress.State == rollout.Waiting && t.Rollout.Ended(now) == ""
		return t.isCurrent && !t.isOver() && !onlyWaits
	}
	if f.hasRead && f.damage == nil && !slices.ContainsFunc(f.Tasks, needsRead) {
		f.nextRead = now.Add(InboxPoll)
		f.prune(now)
	}
}

// Read brings the tasks up to date with the store, linearizably.
func (f *Follower) Read(ctx context.Context, now time.Time) error {
	f.isStale.Store(false)
	f.deferral.hasNews.Store(false)
	f.nextRead, f.hasRead = now.Add(setup.MaxBackoff), false
	if f.damage != nil {
		f.load(f.StateDir)
	}
	if err := f.inInbox(ctx, func(ctx context.Context) error { return f.readAssignments(ctx, now) }); err != nil {
		return err
	}
	f.denied, f.hasRead, f.nextRead = "", true, now.Add(InboxPoll)
	f.prune(now)
	return nil
}

func (f *Follower) readAssignments(ctx context.Context, now time.Time) error {
	current := map[string]bool{}
	assignments, revision, err := f.openInbox().Read(ctx, func(id string) *rollout.Target {
		switch t := f.find(id); {
		case t == nil:
			return &rollout.Target{ID: f.Self.ID, Hostname: f.Self.Hostname}
		case t.isCurrent && t.isOver() && t.isReported():
			current[id] = true
			return nil
		default: // the reboot may have changed the host name
			return &t.Target
		}
	})
	if err != nil {
		return err
	}
	return f.takeOver(ctx, assignments, revision, func(t *task) bool { return current[t.Rollout.ID] }, now)
}

// reread is Read for some tasks. It needs only one request.
func (f *Follower) reread(ctx context.Context, tasks []*task, now time.Time) error {
	var known []rollout.Assignment
	for _, t := range tasks {
		known = append(known, t.Assignment)
	}
	return f.inInbox(ctx, func(ctx context.Context) error {
		assignments, revision, err := f.openInbox().Reread(ctx, known)
		if err != nil {
			return err
		}
		return f.takeOver(ctx, assignments, revision, func(t *task) bool { return t.isCurrent && !slices.Contains(tasks, t) }, now)
	})
}

// inInbox runs a read of the inbox, and notes if the store denies it.
func (f *Follower) inInbox(ctx context.Context, read func(context.Context) error) error {
	err := f.InStore(ctx, read)
	if errors.Is(err, rpctypes.ErrPermissionDenied) {
		f.denied, f.hasRead = "its agent cannot follow: "+err.Error(), false
	}
	return err
}

// takeOver updates the tasks after a read. staysCurrent is true for those that the read has passed over.
func (f *Follower) takeOver(ctx context.Context, assignments []rollout.Assignment, revision int64, staysCurrent func(*task) bool, now time.Time) error {
	if err := f.readUsers(ctx, assignments, now); err != nil {
		return err
	}
	for _, t := range f.Tasks {
		t.isCurrent = staysCurrent(t)
	}
	if revision < f.Revision { // the watch waits for a revision that is far off
		f.unwatch()
	}
	f.observe(revision)
	for i := range assignments {
		t := f.find(assignments[i].Rollout.ID)
		if t == nil {
			t = &task{}
			f.Tasks = append(f.Tasks, t)
		}
		if assignments[i].Rollout.Unit == "" && t.Progress.Attempt < assignments[i].Target.Attempt {
			f.OnRetry(now)
		}
		t.update(&assignments[i], f.BootID, now)
		t.Ended = cmp.Or(t.Ended, t.Rollout.Ended(now))
	}
	return nil
}

// readUsers finds out whether the store has users, if the assignments depend on that.
func (f *Follower) readUsers(ctx context.Context, assignments []rollout.Assignment, now time.Time) error {
	hasJustAsked := f.hasUsers && now.Sub(f.usersAt).Abs() < time.Second // the brakes come in a row
	if len(assignments) == 0 || f.Settings.Rollouts.WithoutUsers || hasJustAsked {
		return nil
	}
	hasUsers, err := f.Rollouts.HasUsers(ctx)
	if err == nil {
		f.hasUsers, f.usersAt = hasUsers, now
	}
	return err
}

// checkStages finds out whether an earlier stage is done. No watch reports that: each machine of it would wake all others.
func (f *Follower) checkStages(ctx context.Context, now time.Time) {
	for _, t := range f.Tasks {
		if !f.hasRead || !t.awaitsStage() || now.Sub(t.stageAt).Abs() < f.stageInterval(t) {
			continue
		}
		t.stageAt = now
		var stage int
		err := f.InStore(ctx, func(ctx context.Context) (err error) {
			stage, err = f.openInbox().Stage(ctx, t.Rollout.ID)
			return err
		})
		if err != nil || stage != t.Stage { // the read reports the error
			f.nextRead = now
			return
		}
	}
}

// stageInterval grows with the rollout, so that about stageChecksPerPoll of its machines ask in each poll. At the front,
// a machine with a priority asks in each: otherwise the others would pass it.
func (f *Follower) stageInterval(t *task) time.Duration {
	const stageChecksPerPoll = 10
	interval := min(InboxPoll, time.Duration(t.Rollout.Machines)*f.Settings.Poll/stageChecksPerPoll)
	if f.Self.Priority > 0 && t.release.delay == 0 {
		return min(f.Settings.Poll, interval)
	}
	return interval
}

// IsFarFromTurn reports whether the machine waits in a large rollout for an earlier stage or its time to join, or with
// a restart in a long queue.
func (f *Follower) IsFarFromTurn() bool {
	isFar := func(t *task) bool {
		return t.awaitsStage() && f.stageInterval(t) >= InboxPoll/3 || t.Progress.Reason.Code == reason.RolloutStaggered
	}
	return f.job != nil && f.job.isOnCall() || slices.ContainsFunc(f.Tasks, isFar)
}
