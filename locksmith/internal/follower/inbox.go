package follower

import (
	"cmp"
	"context"
	"errors"
	"time"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"

	"github.com/coordd/coordd/locksmith/internal/admission"
	"github.com/coordd/coordd/locksmith/internal/rollout"
	"github.com/coordd/coordd/locksmith/internal/setup"
)

func (f *Follower) openInbox() *rollout.Inbox {
	if f.inbox == nil {
		f.inbox = f.Rollouts.Inbox(f.Group.Name())
	}
	return f.inbox
}

// Watch starts or stops the watch of the inbox.
func (f *Follower) Watch(ctx context.Context) {
	if !f.Follows() {
		f.unwatch()
		return
	}
	if f.stopWatch != nil {
		return
	}
	ctx, f.stopWatch = context.WithCancel(ctx)
	inbox := f.openInbox()
	f.running.Go(func() {
		inbox.Watch(ctx, func() {
			f.isStale.Store(true)
			f.wakeUp()
		})
	})
}

func (f *Follower) unwatch() {
	if f.stopWatch != nil {
		f.stopWatch()
	}
	f.stopWatch = nil
}

// Leave forgets what was read from a store or a group that the agent leaves.
func (f *Follower) Leave() {
	f.unwatch()
	f.inbox, f.nextRead, f.denied, f.terms = nil, time.Time{}, "", admission.Cache{}
	for _, t := range f.Tasks {
		t.isCurrent = false
	}
}

// Expire makes the next step read the rollouts.
func (f *Follower) Expire() { f.isStale.Store(true) }

// IsFresh reports whether the rollouts were read a moment ago. No watch reports a restore.
func (f *Follower) IsFresh(now time.Time) bool { return now.Sub(f.readAt).Abs() <= setup.MaxBackoff }

// Read brings the tasks up to date with the store, linearizably.
func (f *Follower) Read(ctx context.Context, now time.Time) error {
	f.isStale.Store(false)
	f.nextRead = now.Add(setup.MaxBackoff)
	if f.damage != nil {
		f.load(f.StateDir)
	}
	err := f.InStore(ctx, func(ctx context.Context) error { return f.readAssignments(ctx, now) })
	if errors.Is(err, rpctypes.ErrPermissionDenied) {
		f.denied = "its agent cannot follow: " + err.Error()
	}
	if err != nil {
		return err
	}
	f.denied, f.readAt, f.nextRead = "", now, now.Add(f.inboxInterval())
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
	if err := f.readUsers(ctx, assignments); err != nil {
		return err
	}
	for _, t := range f.Tasks {
		t.isCurrent = current[t.Rollout.ID]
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
func (f *Follower) readUsers(ctx context.Context, assignments []rollout.Assignment) error {
	if len(assignments) == 0 || f.Settings.Rollouts.WithoutUsers {
		return nil
	}
	hasUsers, err := f.Rollouts.HasUsers(ctx)
	if err == nil {
		f.hasUsers = hasUsers
	}
	return err
}

// inboxInterval returns the time until the next read. No watch reports the end of a stage: each machine of it would wake all others.
func (f *Follower) inboxInterval() time.Duration {
	d := InboxPoll
	for _, t := range f.Tasks {
		if t.isCurrent && !t.isOver() && t.turnSince.IsZero() {
			d = min(d, time.Duration(t.Rollout.Machines)*stagePollPerMachine)
		}
	}
	return d
}
