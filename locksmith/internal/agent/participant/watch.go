package participant

import (
	"context"
	"sync/atomic"

	"github.com/coordd/coordd/locksmith/rollout"
)

// This file watches the store for changes of the group's rollouts. A change reaches all machines in the same moment, and thousands
// must not all read it then. So a machine that loses nothing by late news defers the read to its agent's next full poll, which
// comes once a minute. In any case, it reads the store before it acts.

// deferral says which changes wait for the next full poll. The agent's goroutine shares it with that of the watch.
type deferral struct {
	sortKey      atomic.Pointer[string] // the machine's place in the order of a rollout; nil: no start is deferred
	otherChanges atomic.Bool            // changes other than the start of a rollout are deferred
	hasNews      atomic.Bool            // a change has been deferred since the last read
}

// Watch starts or stops the watch of the inbox. Call it before each step. The watch stays off while the store is unreachable, so
// that the machine's report comes first afterwards. mayDefer says that the machine only waits, and that its agent's polls find each
// change within a minute.
func (p *Participant) Watch(ctx context.Context, mayDefer bool) {
	if !p.Follows() || p.Group.IsCutOff() {
		p.unwatch()
		return
	}
	var sortKey *string
	if mayDefer {
		sortKey = new(rollout.SortKey(p.Self.ID, p.Self.Stage, p.Self.Priority))
	}
	p.deferral.sortKey.Store(sortKey)
	p.deferral.otherChanges.Store(mayDefer && p.isAtBack())
	if !mayDefer && p.deferral.hasNews.Load() {
		p.Expire()
	}
	if p.stopWatch != nil {
		return
	}
	ctx, p.stopWatch = context.WithCancel(ctx)
	inbox := p.openInbox()
	p.running.Go(func() { inbox.Watch(ctx, p.onChange) })
}

// HasDeferred reports whether a change waits for the next full poll. The quicker polls must pass over it.
func (p *Participant) HasDeferred() bool { return p.deferral.hasNews.Load() }

// onChange wakes the agent, unless the change can wait. If a rollout has started, front is the sort key up to which machines go
// first. A machine with a greater key can wait. See [rollout.Inbox.Watch].
func (p *Participant) onChange(front string) {
	canWait := p.deferral.otherChanges.Load()
	if front != "" { // a rollout has started
		own := p.deferral.sortKey.Load()
		canWait = own != nil && *own > front
	}
	if canWait {
		p.deferral.hasNews.Store(true)
		return
	}
	p.Expire()
	p.wakeUp()
}

func (p *Participant) unwatch() {
	if p.stopWatch != nil {
		p.stopWatch()
	}
	p.stopWatch = nil
}
