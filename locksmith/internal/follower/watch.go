package follower

import (
	"context"
	"sync/atomic"
)

// A change of a rollout reaches all machines of the group in the same moment. Thousands must not all read it then. So a machine
// that loses nothing by late news leaves the read to its agent's next full poll. In any case it reads the store before it acts.

// deferral says which changes wait for that poll. The agent's goroutine shares it with that of the watch.
type deferral struct {
	largeStarts atomic.Bool // the start of a large rollout
	allChanges  atomic.Bool
	hasNews     atomic.Bool // a change has been deferred since the last read
}

// Watch starts or stops the watch of the inbox. After an outage, the machine's report comes first. Call it before each step.
// mayDefer says that the machine only waits, and that its agent's polls find each change within a minute.
func (f *Follower) Watch(ctx context.Context, mayDefer bool) {
	if !f.Follows() || f.Group.IsCutOff() {
		f.unwatch()
		return
	}
	f.deferral.largeStarts.Store(mayDefer)
	f.deferral.allChanges.Store(mayDefer && f.isAtBack())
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

func (f *Follower) onChange(isLargeStart bool) {
	if d := &f.deferral; d.allChanges.Load() || isLargeStart && d.largeStarts.Load() {
		d.hasNews.Store(true)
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
