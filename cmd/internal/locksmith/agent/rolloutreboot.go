package agent

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/coordd/coordd/cmd/internal/locksmith/host"
	"github.com/coordd/coordd/cmd/internal/locksmith/rollout"
	"github.com/coordd/coordd/locksmith/line"
)

// A rollout is a trigger that requests one reboot for each attempt. So it needs none of the guards against requests that repeat.

// askRollouts returns the requests of rollouts.
func (a *Agent) askRollouts(now time.Time) (requests []host.Request) {
	f := &a.follower
	f.requested = nil
	for _, t := range f.Tasks {
		if t.isReboot() && t.BootID == a.bootID && a.isDue(t, now) {
			f.requested = append(f.requested, t)
			kernel := host.Release{Kernel: line.Of(t.Rollout.Kernel, maxWhy)}
			requests = append(requests, host.Request{Why: t.reason(), Made: t.Progress.Waiting, For: kernel})
		}
	}
	return requests
}

// isForRollout reports whether a rollout was among the last requests.
func (a *Agent) isForRollout() bool { return len(a.follower.requested) > 0 }

// rolloutBrake reads the rollouts that the machine reboots for. It returns a stop unless one of them still asks for that.
func (a *Agent) rolloutBrake(ctx context.Context, clock func() time.Time) (*stop, error) {
	f := &a.follower
	if !a.isForRollout() {
		return nil, nil
	}
	if err := a.readInbox(ctx, clock()); err != nil && f.denied == "" {
		return nil, err
	}
	first := f.requested[0]
	f.requested = slices.DeleteFunc(f.requested, func(t *task) bool { return !a.isDue(t, clock()) })
	if a.isForRollout() {
		return nil, nil
	}
	_, why := a.whyNot(first, clock())
	return &stop{Idle, errors.New(first.reason() + ": " + why)}, nil
}

// failRollouts ends the attempts of the rollouts that the machine reboots for. Only an operator begins another.
func (a *Agent) failRollouts(why string, now time.Time) {
	for _, t := range a.follower.requested {
		a.progress(t, rollout.Failed, why, now)
	}
}

// trackReboots derives the progress of reboots from the agent's state.
func (a *Agent) trackReboots(ctx context.Context, now time.Time) {
	if a.state == Starting {
		return
	}
	for _, t := range a.follower.Tasks {
		if t.isReboot() && t.Progress.State != rollout.Done && (t.isCurrent || t.Acted) {
			a.trackReboot(ctx, t, now)
		}
	}
	a.saveTasks()
}

func (a *Agent) trackReboot(ctx context.Context, t *task, now time.Time) {
	if !t.Acted {
		a.countOtherBoot(t, now)
	}
	isRequested := slices.Contains(a.follower.requested, t)
	switch {
	case t.BootID != a.bootID:
		a.trackReturn(ctx, t, now)
	case t.Progress.State == rollout.Failed:
	case t.Acted && slices.Contains([]State{Rebooting, Asked, Gone, GivingUp}, a.state): // it may still go down
	case t.Acted && a.asked:
		a.progress(t, rollout.Failed, "the machine did not go down: "+a.failure.Error(), now)
	case t.Acted:
		a.progress(t, rollout.Failed, "the machine did not go down, and its agent was restarted meanwhile", now)
	case isRequested && a.state == Draining:
		a.progress(t, rollout.Draining, "", now)
	case isRequested && a.state == Rebooting:
		a.progress(t, rollout.Down, "", now)
	default:
		state, why := a.whyNot(t, now)
		a.progress(t, state, why, now)
	}
}

// countOtherBoot decides whether a boot for another reason replaces the rollout's. If the rollout names a kernel, only that matters.
func (a *Agent) countOtherBoot(t *task, now time.Time) {
	switch kernel := t.Rollout.Kernel; {
	case t.Ended != "":
		t.BootID = a.bootID
	case kernel != "" && rollout.RunsKernel(a.running.Kernel, kernel):
		t.BootID = ""
	case kernel != "", now.Before(t.Rollout.NotBefore):
		t.BootID = a.bootID
	}
}

// trackReturn is trackReboot for a machine that has booted.
func (a *Agent) trackReturn(ctx context.Context, t *task, now time.Time) {
	switch kernel := t.Rollout.Kernel; {
	case a.state == Verifying:
		a.progress(t, rollout.Checking, strings.Join(a.why, "; "), now)
		return
	case kernel != "" && !rollout.RunsKernel(a.running.Kernel, kernel):
		a.progress(t, rollout.Failed, fmt.Sprintf("the machine runs kernel %s after its reboot, not %s", a.running.Kernel, kernel), now)
		return
	case a.state == Failed && !a.health.passing.IsZero(): // it recovers; that is no reason for a failure
		a.progress(t, rollout.Checking, strings.Join(a.why, "; "), now)
		return
	case a.state == Failed:
		a.progress(t, rollout.Failed, strings.Join(a.why, "; "), now)
		return
	}
	if !a.isVerified { // it has booted without the agent
		ctx, cancel := context.WithTimeout(ctx, checkTimeout)
		defer cancel()
		if _, err := a.Machine.Health(ctx); err != nil {
			a.progress(t, rollout.Checking, "not healthy after the boot: "+err.Error(), now)
			return
		}
		a.isVerified = true
	}
	why := ""
	if !t.Acted {
		why = "it has booted for another reason"
	}
	a.progress(t, rollout.Done, why, now)
}
