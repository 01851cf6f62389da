package participant

import (
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/coordd/coordd/locksmith/internal/agent/journal"
	"github.com/coordd/coordd/locksmith/internal/host/triggers"
	"github.com/coordd/coordd/locksmith/internal/machine"
	"github.com/coordd/coordd/locksmith/internal/reason"
	"github.com/coordd/coordd/locksmith/line"
	"github.com/coordd/coordd/locksmith/rollout"
)

// This file has the tasks that reboot the machine: their requests, and how their progress follows from the agent's state.
//
// To the agent, a rollout is one more trigger, that is, a source of requests for a reboot. It makes only one request for each
// attempt, so it needs none of the guards against reboot loops that other triggers have.

// Requests returns a request for each rollout that wants the machine to reboot or update now, and remembers their tasks. Without
// mayUpdate, it leaves out updates that have not begun, because they are no reason to reboot.
func (p *Participant) Requests(mayUpdate bool, now time.Time) (requests []triggers.Request) {
	p.requested = nil
	var nextUpdate *task
	if mayUpdate {
		nextUpdate = p.nextUpdate(now)
	}
	for _, t := range p.Tasks {
		if t.awaitsUpdate() && t != nextUpdate { // one update at a time
			continue
		}
		if awaitsBoot := t.isReboot() && t.BootID == p.BootID; awaitsBoot && p.isDue(t, now) {
			p.requested = append(p.requested, t)
			kernel := machine.Release{Kernel: line.Of(t.Rollout.Kernel, maxWhy)}
			requests = append(requests, triggers.Request{Why: t.purpose(), Made: t.Progress.Waiting, For: kernel})
		}
	}
	return requests
}

// ForgetRequests detaches the rollouts from a reboot that none of them has asked for, until the next [Participant.Requests].
func (p *Participant) ForgetRequests() { p.requested = nil }

// StillRequests reads the rollouts of the last requests, and reports whether all are still due. It does not rely on the watch,
// because that would not report a restore of the store.
func (p *Participant) StillRequests(ctx context.Context, now time.Time) (bool, error) {
	if len(p.requested) == 0 {
		return true, nil
	}
	if err := p.reread(ctx, p.requested, now); err != nil {
		return false, err
	}
	return !slices.ContainsFunc(p.requested, func(t *task) bool { return !p.isDue(t, now) }), nil
}

// Brake reads the rollouts that the machine reboots for. It returns a reason unless one of them still asks for that.
func (p *Participant) Brake(ctx context.Context, clock func() time.Time) (reason.List, error) {
	if len(p.requested) == 0 {
		return nil, nil
	}
	if err := p.reread(ctx, p.requested, clock()); err != nil && p.denied == "" {
		return nil, err
	}
	first := p.requested[0]
	p.requested = slices.DeleteFunc(p.requested, func(t *task) bool { return !p.isDue(t, clock()) })
	if len(p.requested) > 0 {
		return nil, nil
	}
	_, why := p.whyNot(first, clock())
	return reason.List{{Code: reason.RolloutEnded, Subject: first.Rollout.ID, Detail: first.purpose() + ": " + why.String()}}, nil
}

// Commit makes it durable that the machine reboots for its rollouts. After an error it must not reboot.
func (p *Participant) Commit(now time.Time) error { return p.commitTo(p.requested, now) }

// Fail ends the attempts of the rollouts that the machine reboots for. Only an operator begins another.
func (p *Participant) Fail(why reason.Reason, now time.Time) {
	for _, t := range p.requested {
		p.progress(t, rollout.Failed, now, why)
	}
}

// Reboot is the progress of the agent's reboot. A rollout or a trigger may have requested it.
type Reboot struct {
	State     rollout.State // Waiting if the machine is not on its way down or back
	Why       reason.List
	HasJoined bool        // the machine is in the queue, or further
	MayGoDown bool        // logind may still act on a request
	Refused   reason.List // why the machine has not gone down, if this agent has asked logind
}

// Track derives the progress of the rollouts from the agent's reboot.
func (p *Participant) Track(ctx context.Context, r Reboot, now time.Time) {
	p.reboot = r
	for _, t := range p.Tasks {
		switch {
		case !t.isReboot(), t.Progress.State == rollout.Done:
		case t.Rollout.Update:
			p.trackUpdate(ctx, t, now)
		case t.isCurrent || t.Acted:
			p.trackReboot(ctx, t, now)
		}
	}
	p.saveTasks()
}

// SetVerified notes that the health checks have passed in this boot.
func (p *Participant) SetVerified() { p.isVerified = true }

// trackReboot derives the progress of one task from the agent's reboot.
func (p *Participant) trackReboot(ctx context.Context, t *task, now time.Time) {
	if !t.Acted {
		p.countOtherBoot(t, now)
	}

	isRequested := slices.Contains(p.requested, t)
	goesDown := p.reboot.State == rollout.Draining || p.reboot.State == rollout.Down
	sharesUpdate := isRequested || t.Progress.State == rollout.Updating
	switch {
	case t.BootID != p.BootID: // the machine has booted since the rollout asked
		p.trackReturn(ctx, t, now)
	case t.Progress.State == rollout.Failed: // until an operator retries it
	case t.Acted && p.reboot.MayGoDown: // the outcome is open
	case t.Acted && len(p.reboot.Refused) > 0:
		p.fail(t, "the machine did not go down: "+p.reboot.Refused.String(), now)
	case t.Acted:
		p.fail(t, "the machine did not go down, and its agent was restarted meanwhile", now)
	case isRequested && goesDown:
		p.progress(t, p.reboot.State, now)
	case p.reboot.State == rollout.Updating && sharesUpdate: // the updater reports
	default:
		state, why := p.whyNot(t, now)
		p.progress(t, state, now, why...)
	}
}

// countOtherBoot decides whether a boot that the rollout has not caused counts as its reboot. Setting t.BootID to the current boot
// means that it does not. If the rollout names a kernel, all that matters is whether the machine runs that kernel.
func (p *Participant) countOtherBoot(t *task, now time.Time) {
	switch kernel := t.Rollout.Kernel; {
	case t.Ended != "": // no boot completes a rollout that is over
		t.BootID = p.BootID
	case kernel != "" && machine.RunsKernel(p.Running.Kernel, kernel):
		t.BootID = "" // the machine counts as rebooted
	case kernel != "", now.Before(t.Rollout.NotBefore) && !t.Rollout.Needed: // the wrong kernel, or too early
		t.BootID = p.BootID
	}
}

// trackReturn is trackReboot for a machine that has booted or updated.
func (p *Participant) trackReturn(ctx context.Context, t *task, now time.Time) {
	switch r, kernel := p.reboot, t.Rollout.Kernel; {
	case r.State == rollout.Checking:
		p.progress(t, rollout.Checking, now, r.Why...)
	case kernel != "" && !machine.RunsKernel(p.Running.Kernel, kernel):
		why := fmt.Sprintf("the machine runs kernel %s after its reboot, not %s", p.Running.Kernel, kernel)
		p.progress(t, rollout.Failed, now, reason.New(reason.OldRelease, why))
	case r.State == rollout.Failed && r.Why.Has(reason.Stabilizing): // it recovers; that is no reason for a failure
		p.progress(t, rollout.Checking, now, r.Why...)
	case r.State == rollout.Failed:
		p.progress(t, rollout.Failed, now, r.Why...)
	default:
		p.finish(ctx, t, now)
	}
}

// finish ends the task of a machine that has booted, once it is healthy.
func (p *Participant) finish(ctx context.Context, t *task, now time.Time) {
	if t.Rollout.Update && p.Journal.Update.Phase() != journal.NoUpdate { // another request has led it towards a reboot
		p.progress(t, rollout.Checking, now, p.reboot.Why...)
		return
	}
	if !p.isVerified { // it has booted without the agent
		if _, err := p.CheckHealth(ctx); err != nil {
			p.progress(t, rollout.Checking, now, reason.New(reason.Unhealthy, "not healthy after the boot: "+err.Error()))
			return
		}
		p.isVerified = true
	}
	if t.Acted || t.Rollout.Update {
		p.progress(t, rollout.Done, now)
	} else {
		p.progress(t, rollout.Done, now, reason.New(reason.Other, "it has booted for another reason"))
	}
}
