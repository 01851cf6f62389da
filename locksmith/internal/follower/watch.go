package follower

import (
	"context"
	"sync/atomic"

	"github.com/coordd/coordd/locksmith/internal/rollout"
)

// A change of a rollout reaches all machines of the group in the same moment. Thousands must not all read it then. So a machine
// that loses nothing by late news leaves the read to its agent's next full poll. In any case it reads the store before it acts.

// deferral says which changes wait for that poll. The agent's goroutine shares it with that of the watch.
type deferral struct {
	sortKey      atomic.Pointer[string] // the start of a rollout whose front ends before this key; nil: no start
	otherChanges atomic.Bool
	hasNews      atomic.Bool // a change has been deferred since the last read
}

// applies reports whether a change can wait. For front, see [rollout.Inbox.Watch].
func (d *deferral) applies(front string) bool {
	if front == "" {
		return d.otherChanges.Load()
	}
	own := d.sortKey.Load()
	return own != nil && *own > front
}

// Watch starts or stops the watch of the inbox. After an outage, the machine's report comes first. Call it before each step.
// mayDefer says that the machine only waits, and that its agent's polls find each change within a minute.
func (f *Follower) Watch(ctx context.Context, mayDefer bool) {
	if !f.Follows() || f.Group.IsCutOff() {
		f.unwatch()
		return
	}
	var sortKey *string
	if mayDefer {
		sortKey = new(rollout.SortKey(f.Self.ID, f.Self.Stage, f.Self.Priority))
	}
	f.deferral.sortKey.Store(sortKey)
	f.deferral.otherChanges.Store(mayDefer && f.isAtBack())
	if !mayDefer && f.deferral.hasNews.Load() {
		f.Expire()
	}
	if f.stopWatch != nil {
		return
	}
	ctx, f.stopWatch = context.WithCancel(ctx)
	inbox := f.openInbox()
	f.running.Go(func() { inbox.Watch(ctx, f.onChange) })
}

// HasDeferred reports whether a change waits for the next full poll. The quicker polls must pass over it.
func (f *Follower) HasDeferred() bool { return f.deferral.hasNews.Load() }

func (f *Follower) onChange(front string) {
	if f.deferral.applies(front) {
		f.deferral.hasNews.Store(true)
		return
	}
	f.Expire()
	f.wakeUp()
}

func (f *Follower) unwatch() {
	if f.stopWatch != nil {
		f.stopWatch()
	}
	f.stopWatch = nil
}
