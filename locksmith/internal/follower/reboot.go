package follower

import (
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/coordd/coordd/locksmith/internal/host"
	"github.com/coordd/coordd/locksmith/internal/machine"
	"github.com/coordd/coordd/locksmith/internal/rollout"
	"github.com/coordd/coordd/locksmith/line"
	"github.com/coordd/coordd/locksmith/reason"
)

// A rollout is a trigger that requests one reboot for each attempt. So it needs none of the guards against requests that repeat.

// Requests returns the requests of rollouts. Without mayUpdate, it leaves out updates that have not begun: they are no reason to reboot.
func (f *Follower) Requests(mayUpdate bool, now time.Time) (requests []host.Request) {
	f.requested = nil
	for _, t := range f.Tasks {
		if t.isReboot() && t.BootID == f.BootID && f.isDue(t, now) && (mayUpdate || !t.awaitsUpdate()) {
			f.requested = append(f.requested, t)
			kernel := host.Release{Kernel: line.Of(t.Rollout.Kernel, maxWhy)}
			requests = append(requests, host.Request{Why: t.purpose(), Made: t.Progress.Waiting, For: kernel})
		}
	}
	return requests
}

// StillRequests reads the rollouts of the last requests, and reports whether all are still due. No watch reports a restore.
func (f *Follower) StillRequests(ctx context.Context, now time.Time) (bool, error) {
	if len(f.requested) == 0 {
		return true, nil
	}
	if err := f.reread(ctx, f.requested, now); err != nil {
		return false, err
	}
	return !slices.ContainsFunc(f.requested, func(t *task) bool { return !f.isDue(t, now) }), nil
}

// Brake reads the rollouts that the machine reboots for. It returns a reason unless one of them still asks for that.
func (f *Follower) Brake(ctx context.Context, clock func() time.Time) (reason.List, error) {
	if len(f.requested) == 0 {
		return nil, nil
	}
	if err := f.reread(ctx, f.requested, clock()); err != nil && f.denied == "" {
		return nil, err
	}
	first := f.requested[0]
	f.requested = slices.DeleteFunc(f.requested, func(t *task) bool { return !f.isDue(t, clock()) })
	if len(f.requested) > 0 {
		return nil, nil
	}
	_, why := f.whyNot(first, clock())
	return reason.List{{Code: reason.RolloutEnded, Subject: first.Rollout.ID, Detail: first.purpose() + ": " + why.String()}}, nil
}

// Commit makes it durable that the machine reboots for its rollouts. After an error it must not reboot.
func (f *Follower) Commit(now time.Time) error { return f.commitTo(f.requested, now) }

// Fail ends the attempts of the rollouts that the machine reboots for. Only an operator begins another.
func (f *Follower) Fail(why reason.Reason, now time.Time) {
	for _, t := range f.requested {
		f.progress(t, rollout.Failed, now, why)
	}
}

// Reboot is the progress of the agent's reboot. A rollout or a trigger may have requested it.
type Reboot struct {
	State     rollout.State // Waiting if the machine is not on its way down or back
	Why       reason.List
	HasJoined bool        // the machine is in the queue, or further
	MayGoDown bool        // logind may still act on a request
	Refused   reason.List // why it has not, if this agent has asked it
}

// Track derives the progress of the rollouts from the agent's reboot.
func (f *Follower) Track(ctx context.Context, r Reboot, now time.Time) {
	f.reboot = r
	for _, t := range f.Tasks {
		switch {
		case !t.isReboot(), t.Progress.State == rollout.Done:
		case t.Rollout.Update:
			f.trackUpdate(ctx, t, now)
		case t.isCurrent || t.Acted:
			f.trackReboot(ctx, t, now)
		}
	}
	f.saveTasks()
}

// SetVerified notes that the health checks have passed in this boot.
func (f *Follower) SetVerified() { f.isVerified = true }

func (f *Follower) trackReboot(ctx context.Context, t *task, now time.Time) {
	if !t.Acted {
		f.countOtherBoot(t, now)
	}
	isRequested := slices.Contains(f.requested, t)
	switch {
	case t.BootID != f.BootID:
		f.trackReturn(ctx, t, now)
	case t.Progress.State == rollout.Failed:
	case t.Acted && f.reboot.MayGoDown:
	case t.Acted && len(f.reboot.Refused) > 0:
		f.fail(t, "the machine did not go down: "+f.reboot.Refused.String(), now)
	case t.Acted:
		f.fail(t, "the machine did not go down, and its agent was restarted meanwhile", now)
	case isRequested && (f.reboot.State == rollout.Draining || f.reboot.State == rollout.Down):
		f.progress(t, f.reboot.State, now)
	case f.reboot.State == rollout.Updating && (isRequested || t.Progress.State == rollout.Updating):
	default:
		state, why := f.whyNot(t, now)
		f.progress(t, state, now, why...)
	}
}

// countOtherBoot decides whether a boot for another reason replaces the rollout's. If the rollout names a kernel, only that matters.
func (f *Follower) countOtherBoot(t *task, now time.Time) {
	switch kernel := t.Rollout.Kernel; {
	case t.Ended != "":
		t.BootID = f.BootID
	case kernel != "" && machine.RunsKernel(f.Running.Kernel, kernel):
		t.BootID = ""
	case kernel != "", now.Before(t.Rollout.NotBefore) && !t.Rollout.Needed:
		t.BootID = f.BootID
	}
}

// trackReturn is trackReboot for a machine that has booted or updated.
func (f *Follower) trackReturn(ctx context.Context, t *task, now time.Time) {
	switch r, kernel := f.reboot, t.Rollout.Kernel; {
	case r.State == rollout.Checking:
		f.progress(t, rollout.Checking, now, r.Why...)
	case kernel != "" && !machine.RunsKernel(f.Running.Kernel, kernel):
		why := fmt.Sprintf("the machine runs kernel %s after its reboot, not %s", f.Running.Kernel, kernel)
		f.progress(t, rollout.Failed, now, reason.New(reason.OldRelease, why))
	case r.State == rollout.Failed && r.Why.Has(reason.Stabilizing): // it recovers; that is no reason for a failure
		f.progress(t, rollout.Checking, now, r.Why...)
	case r.State == rollout.Failed:
		f.progress(t, rollout.Failed, now, r.Why...)
	default:
		f.finish(ctx, t, now)
	}
}

// finish ends the task of a machine that has booted, once it is healthy.
func (f *Follower) finish(ctx context.Context, t *task, now time.Time) {
	if !f.isVerified { // it has booted without the agent
		if _, err := f.CheckHealth(ctx); err != nil {
			f.progress(t, rollout.Checking, now, reason.New(reason.Unhealthy, "not healthy after the boot: "+err.Error()))
			return
		}
		f.isVerified = true
	}
	if t.Acted || t.Rollout.Update {
		f.progress(t, rollout.Done, now)
	} else {
		f.progress(t, rollout.Done, now, reason.New(reason.Other, "it has booted for another reason"))
	}
}
