package participant

import (
	"slices"
	"time"

	"github.com/coordd/coordd/locksmith/internal/pipeline/admission"
	"github.com/coordd/coordd/locksmith/internal/reason"
	"github.com/coordd/coordd/locksmith/rollout"
)

// If thousands of machines joined the queue in the same moment, they would overload the store. So those of a large rollout
// join one after another, each after its own delay: see [rollout.Assignment.JoinDelay].

// release is an event that permits many machines to go: the start of a rollout or of their stage, or the end of a pause. It has
// nothing to do with the release of a slot.
type release struct {
	seen  time.Time     // when this machine learned of the event
	delay time.Duration // until this machine joins the queue
}

// releasedAt returns when the machine would have joined the queue without a delay.
func (t *task) releasedAt() time.Time {
	if t.Rollout.NotBefore.After(t.release.seen) {
		return t.Rollout.NotBefore
	}
	return t.release.seen
}

// isAtBack reports whether the machine waits in a large rollout, and was not among the first at the last release.
func (t *task) isAtBack() bool {
	waits := t.takesPart() && t.Progress.State == rollout.Waiting
	return waits && t.release.delay > 0
}

// isStaggered reports whether the delay applies. A machine that is in the queue already, or has a slot, goes on.
func (p *Participant) isStaggered(t *task) bool {
	hasJoined := t.isReboot() && p.reboot.HasJoined
	return t.isAtBack() && !hasJoined && t.Rollout.Paused == nil
}

// whyStaggered returns a reason until the machine's time has come.
func (p *Participant) whyStaggered(t *task, now time.Time) reason.List {
	joinAt := t.releasedAt().Add(t.release.delay)
	if !p.isStaggered(t) || !now.Before(joinAt) {
		return nil
	}
	return reason.List{{Code: reason.RolloutStaggered, Subject: t.Rollout.ID, Until: joinAt.UTC()}}
}

// Stagger adds the delays of rollouts to c, which decides whether the machine may queue for a reboot. The delays also apply to
// reboots that the machine's own triggers ask for, because a scheduled or paused rollout has held those back on all its machines. A
// scheduled rollout does not delay the request of another rollout.
func (p *Participant) Stagger(c *admission.Controller, now time.Time) {
	for _, t := range p.Tasks {
		yieldsToOther := t.Rollout.IsScheduled(now) && len(p.requested) > 0
		if t.isReboot() && !yieldsToOther {
			p.stagger(c, t, now)
		}
	}
}

func (p *Participant) stagger(c *admission.Controller, t *task, now time.Time) {
	c.Staggered = append(c.Staggered, p.whyStaggered(t, now)...)
	if p.isStaggered(t) && c.Schedule != nil { // a window opens for all machines at once too
		c.Schedule = c.Schedule.SpreadOver(t.Rollout.JoinTime())
	}
}

// Backdate returns the time at which the last requests would have been made without their delay, or since if that is earlier. The
// time matters because a canary that has died in its soak stops only the machines that asked before the end of the soak.
func (p *Participant) Backdate(since time.Time) time.Time {
	for _, t := range p.requested {
		if t.release.delay > 0 && t.releasedAt().Before(since) {
			since = t.releasedAt()
		}
	}
	return since
}

// isAtBack reports whether the machine only waits at the back of large rollouts.
func (p *Participant) isAtBack() bool {
	isAtFront := func(t *task) bool { return t.isOpen() && !t.isAtBack() }
	return slices.ContainsFunc(p.Tasks, (*task).isAtBack) && !slices.ContainsFunc(p.Tasks, isAtFront)
}
