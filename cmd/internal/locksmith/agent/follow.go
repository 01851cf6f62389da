package agent

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"

	"github.com/coordd/coordd/cmd/internal/locksmith/rollout"
	"github.com/coordd/coordd/locksmith/line"
	"github.com/coordd/coordd/locksmith/slots"
)

// follower is what an agent knows about rollouts. What it does for them is in rolloutreboot.go and rolloutrestart.go.
type follower struct {
	journal
	inbox    *rollout.Inbox // nil: the agent has not followed in this group
	readAt   time.Time      // when the last read that succeeded began
	nextRead time.Time
	hasUsers bool          // the store, at the last read that needed it
	denied   string        // why the store does not let the agent read its inbox; "": it does
	soak     time.Duration // of the group, likewise

	requested []*task     // whose reboot was among the last requests
	job       *restartJob // nil: no restart runs or waits for its slot
	isLeaving bool        // no restart begins: the agent waits for the end of one to leave its group
	nextJob   time.Time   // no restart begins earlier

	isStale   atomic.Bool   // a rollout has changed since the last read
	wake      chan struct{} // gets a value when the next step has something to do
	stopWatch func()        // nil: there is no watch
	running   sync.WaitGroup
}

const (
	inboxPoll = time.Minute // between two reads, unless a rollout changes
	// A machine that waits for an earlier stage reads after this time for each machine of the rollout. So the load on the store
	// does not depend on their number.
	stagePollPerMachine = 10 * time.Millisecond
	maxWhy              = 1000 // bytes
)

func (f *follower) wakeUp() {
	select {
	case f.wake <- struct{}{}:
	default:
	}
}

// consent returns what rollouts may ask of the machine.
func (a *Agent) consent() *slots.Consent {
	allowed, f := &a.Settings.Rollouts, &a.follower
	c := &slots.Consent{Reboot: allowed.Reboot, Restart: allowed.Restart, WithoutUsers: allowed.WithoutUsers}
	if allowed.Any() {
		c.Schedule = new(a.Settings.Window)
		_, c.UTCOffsetSeconds = a.since.Local().Zone()
	}
	switch {
	case !allowed.Any():
	case !a.StateDir.IsDurable():
		c.Obstacle = "its agent could act twice: give it a STATE_DIRECTORY that survives a reboot"
	case f.damage != nil:
		c.Obstacle = fmt.Sprintf("its agent cannot tell what it has done (%v): delete %s", f.damage, a.StateDir.Path(tasksFile))
	default:
		c.Obstacle = f.denied
	}
	return c
}

// hasOpenTasks reports whether a rollout still expects something of the machine.
func (f *follower) hasOpenTasks() bool {
	return slices.ContainsFunc(f.Tasks, func(t *task) bool { return !t.isOver() })
}

// follows reports whether the agent reads its inbox. If its settings allow no rollouts, it needs no permission for that.
func (a *Agent) follows() bool {
	return a.Rollouts != nil && a.Group != nil && a.bootID != "" && (a.Settings.Rollouts.Any() || a.follower.hasOpenTasks())
}

func (a *Agent) inbox() *rollout.Inbox {
	if a.follower.inbox == nil {
		a.follower.inbox = a.Rollouts.Inbox(a.Group.Name())
	}
	return a.follower.inbox
}

// watchRollouts starts or stops the watch of the inbox.
func (a *Agent) watchRollouts(ctx context.Context) {
	f := &a.follower
	if !a.follows() {
		f.unwatch()
		return
	}
	if f.stopWatch != nil {
		return
	}
	ctx, f.stopWatch = context.WithCancel(ctx)
	inbox := a.inbox()
	f.running.Go(func() {
		inbox.Watch(ctx, func() {
			f.isStale.Store(true)
			f.wakeUp()
		})
	})
}

func (f *follower) unwatch() {
	if f.stopWatch != nil {
		f.stopWatch()
	}
	f.stopWatch = nil
}

// leave forgets what was read from a store or a group that the agent leaves.
func (f *follower) leave() {
	f.unwatch()
	f.inbox, f.nextRead, f.denied = nil, time.Time{}, ""
	for _, t := range f.Tasks {
		t.isCurrent = false
	}
}

// follow is the part of each step that precedes it. Without an answer of the store, the agent goes on with what it knows: it
// reads again before it acts.
func (a *Agent) follow(ctx context.Context, now time.Time) {
	f := &a.follower
	if !a.follows() || a.state == Starting || a.state == Asked || a.state == Gone {
		return
	}
	if wait := f.nextRead.Sub(now); f.isStale.Load() || wait <= 0 || wait > inboxPoll { // the clock may have been ahead
		if err := a.readInbox(ctx, now); ctx.Err() == nil {
			a.warn("cannot read the rollouts", err)
		}
	}
	a.trackReboots(ctx, now)
	a.stepRestart(ctx, now)
}

// readInbox brings the tasks up to date with the store, linearizably.
func (a *Agent) readInbox(ctx context.Context, now time.Time) error {
	f := &a.follower
	f.isStale.Store(false)
	f.nextRead = now.Add(maxBackoff)
	if f.damage != nil {
		f.load(a.StateDir)
	}
	err := a.inStore(ctx, func(ctx context.Context) error { return a.readAssignments(ctx, now) })
	if errors.Is(err, rpctypes.ErrPermissionDenied) {
		f.denied = "its agent cannot follow: " + err.Error()
	}
	if err != nil {
		return err
	}
	f.denied, f.readAt, f.nextRead = "", now, now.Add(a.inboxInterval())
	f.prune(now)
	return nil
}

func (a *Agent) readAssignments(ctx context.Context, now time.Time) error {
	f, current := &a.follower, map[string]bool{}
	assignments, revision, err := a.inbox().Read(ctx, func(id string) *rollout.Target {
		switch t := f.find(id); {
		case t == nil:
			return &rollout.Target{ID: a.Self.ID, Hostname: a.Self.Hostname}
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
	if err := a.readRules(ctx, assignments); err != nil {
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
		if a.state == BackingOff && t.Progress.Attempt < assignments[i].Target.Attempt { // an operator has retried
			a.until = now
		}
		t.update(&assignments[i], a.bootID, now)
		t.Ended = cmp.Or(t.Ended, t.Rollout.Ended(now))
	}
	return nil
}

// readRules reads what else the assignments depend on.
func (a *Agent) readRules(ctx context.Context, assignments []rollout.Assignment) error {
	f := &a.follower
	if len(assignments) > 0 && !a.Settings.Rollouts.WithoutUsers {
		hasUsers, err := a.Rollouts.HasUsers(ctx)
		if err != nil {
			return err
		}
		f.hasUsers = hasUsers
	}
	if slices.ContainsFunc(assignments, func(a rollout.Assignment) bool { return a.Rollout.Unit != "" }) {
		terms, err := a.Group.Terms(ctx)
		if err != nil {
			return err
		}
		f.soak, a.groupSchedule = time.Duration(terms.Policy.SoakSeconds)*time.Second, terms.Schedule
	}
	return nil
}

// inboxInterval returns the time until the next read. No watch reports the end of a stage: each machine of it would wake all others.
func (a *Agent) inboxInterval() time.Duration {
	d := inboxPoll
	for _, t := range a.follower.Tasks {
		if t.isCurrent && !t.isOver() && t.turnSince.IsZero() {
			d = min(d, time.Duration(t.Rollout.Machines)*stagePollPerMachine)
		}
	}
	return d
}

// whyNot returns the state in which a task waits and why, or "" if the machine may act for it.
func (a *Agent) whyNot(t *task, now time.Time) (state rollout.State, why string) {
	r := &t.Rollout
	if ended := cmp.Or(t.Ended, r.Ended(now)); ended != "" {
		if r.Ended(now) == "" { // operators must learn what the store has lost
			return rollout.Failed, "its agent has seen the rollout end, so start a new one: " + ended
		}
		return rollout.Waiting, "the rollout is over: " + ended
	}
	if why := r.Refusal(a.consent(), a.follower.hasUsers); why != "" && t.isCurrent {
		return rollout.Refused, why
	}
	switch {
	case !t.isCurrent:
		return rollout.Waiting, "the store does not have the rollout"
	case t.Target.Skipped != nil:
		return rollout.Waiting, "the machine was skipped"
	case r.Paused != nil:
		return rollout.Waiting, "the rollout is paused"
	case now.Before(r.NotBefore):
		return rollout.Waiting, "the rollout begins at " + r.NotBefore.UTC().Format(time.RFC3339)
	case t.turnSince.IsZero():
		return rollout.Waiting, fmt.Sprintf("stage %d comes first", t.Stage)
	}
	return rollout.Waiting, ""
}

// isDue reports whether the machine may act for a task, and has not done so.
func (a *Agent) isDue(t *task, now time.Time) bool {
	if t.Acted || t.Progress.State == rollout.Done || t.Progress.State == rollout.Failed {
		return false
	}
	_, why := a.whyNot(t, now)
	return why == ""
}

// progress records how far the machine is in a task.
func (a *Agent) progress(t *task, state rollout.State, why string, now time.Time) {
	why = line.Of(why, maxWhy)
	if state != t.Progress.State {
		a.Log.Info("rollout "+string(state), "rollout", t.Rollout.ID, "action", t.Rollout.Action(), "why", why)
	}
	t.Progress.Enter(state, why, now)
	t.Progress.BootID, t.Progress.Kernel = a.bootID, a.running.Kernel
}

// commitTo makes it durable that the machine acts for tasks. After an error it must not act.
func (a *Agent) commitTo(tasks []*task, now time.Time) error {
	for _, t := range tasks {
		t.Acted = true
		a.progress(t, rollout.Down, "", now)
	}
	err := a.follower.save(a.StateDir)
	if err == nil || len(tasks) == 0 {
		return nil
	}
	err = fmt.Errorf("cannot record the rollout on the disk: %w", err)
	for _, t := range tasks {
		a.progress(t, rollout.Failed, err.Error(), now)
	}
	return err
}

func (a *Agent) saveTasks() { a.warn("cannot save the rollouts", a.follower.save(a.StateDir)) }

// reportProgress writes the progress that the store lacks.
func (a *Agent) reportProgress(ctx context.Context) error {
	f := &a.follower
	for _, t := range f.Tasks {
		if !t.isCurrent || t.isReported() {
			continue
		}
		err := a.inStore(ctx, func(ctx context.Context) error {
			ok, err := a.inbox().Report(ctx, &t.Assignment, t.Progress)
			if !ok {
				f.isStale.Store(true)
			}
			return err
		})
		if err != nil {
			return err
		}
	}
	return nil
}

// endFollowing ends the watch, and a restart: the machine keeps its slot if that has begun.
func (a *Agent) endFollowing() {
	f := &a.follower
	f.unwatch()
	if f.job != nil {
		f.job.cancel()
	}
	f.running.Wait()
	if f.job != nil {
		a.endRestart(<-f.job.done, time.Now())
		a.saveTasks()
		ctx, cancel := context.WithTimeout(context.Background(), shutdownTimeout)
		defer cancel()
		a.warn("cannot report the progress of a rollout", a.reportProgress(ctx))
	}
}
