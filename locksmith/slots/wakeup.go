package slots

import (
	"context"
	"slices"
	"sync/atomic"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
)

// If each release woke all waiters, a grant would cost as much as the queue is long. So a waiter watches one of three things:
//
//   - In a long queue, its own key, through which the monitor calls it: see call.go.
//   - In a long queue without such a monitor, one machine some places ahead that goes before it in any case. It wakes when that
//     leaves the queue, and asks at least once in farPoll.
//   - In a short queue, or near the front of one without a monitor, the group.
//
// This only saves reads: the same rules answer.

const (
	nearPlaces   = 8 // how many machines ahead make a waiter far; that many can take free slots at once
	farPoll      = time.Minute
	maxLookAhead = 512 // machines among which a waiter looks for those of its zone
)

// anchor is the entry of the queue that a far waiter watches.
type anchor struct {
	key      string
	revision int64 // at which it existed

	isOwn    bool  // the waiter is on call
	modified int64 // mod revision of its own entry
}

// position is what a waiter knows about its place in the queue.
type position struct {
	isNear bool      // it stays so: the machines ahead of its rank only leave
	anchor anchor    // zero: it is near, or does not know
	asked  time.Time // when it was last refused
}

// wakeup is the watch of a waiter.
type wakeup struct {
	anchor  anchor // zero: it watches the group
	changed <-chan error
	ended   <-chan struct{} // when the anchor may have left
	stop    func()

	// These are for the watch of an anchor.
	stream   context.Context
	progress atomic.Int64 // the revision that its member is known to have
	expected int64        // the revision that it must reach: see watchKeepsUp
	mustAsk  bool         // for its progress, at the next look
}

// Watch is [Group.Watch] for a waiter. Far back in the queue, it sends only when the machine's turn comes near. Call it again after
// each Acquire, and use the channel that it returns then. The watch ends with ctx, or with Unwatch.
func (w *Waiter) Watch(ctx context.Context) <-chan error {
	if w.wakeup != nil && w.wakeup.anchor == w.position.anchor {
		return w.wakeup.changed
	}
	w.Unwatch()
	ctx, stop := context.WithCancel(ctx)
	w.wakeup = &wakeup{anchor: w.position.anchor, ended: ctx.Done(), stop: stop}
	if w.position.anchor == (anchor{}) {
		w.wakeup.changed = w.Group.Watch(ctx)
	} else {
		w.wakeup.changed = w.Group.watchAnchor(ctx, w.wakeup)
	}
	return w.wakeup.changed
}

// Unwatch ends the watch, if there is one.
func (w *Waiter) Unwatch() {
	if w.wakeup != nil {
		w.wakeup.stop()
	}
	w.wakeup = nil
}

// CanSleep reports whether the waiter need not call Acquire now: it is far back in the queue, and its watch has no news.
func (w *Waiter) CanSleep(now time.Time) bool {
	return w.watchesAnchor() && w.Session != nil && w.Session.Valid() == nil && now.Sub(w.position.asked).Abs() < farPoll
}

func (w *Waiter) watchesAnchor() bool {
	if w.wakeup == nil || w.wakeup.anchor == (anchor{}) || w.wakeup.anchor != w.position.anchor {
		return false
	}
	select {
	case <-w.wakeup.ended:
		return false
	default:
		return true
	}
}

// locate finds the anchor of a waiter that was refused. After an error it has none, and watches the group.
func (w *Waiter) locate(ctx context.Context, want Record, now time.Time) {
	w.position.asked = now
	own := w.lookAtQueue(ctx, want, now)
	if own.isOwn && (w.queueLength > shortQueue || w.IsOnCall()) {
		w.Unwatch()
		w.position.anchor = own
		return
	}
	if w.IsOnCall() {
		w.position.anchor = anchor{}
	}
	if w.wakeup == nil || w.position.isNear || w.watchesAnchor() {
		return
	}
	found, err := w.Group.findAnchor(ctx, want)
	w.position.anchor, w.position.isNear = found, err == nil && found == anchor{}
	if w.wakeup.anchor != (anchor{}) { // that watch has ended, also if the anchor is the same
		w.Unwatch()
	}
}

// findAnchor returns the machine that is nearPlaces before want among those of its rank that the limits treat alike, or zero.
func (g *Group) findAnchor(ctx context.Context, want Record) (anchor, error) {
	t := g.begin(ctx, "find the place of "+want.ID)
	v, err := t.readSnapshot(slices.Concat(g.Fleet.gets(), g.gets(), []clientv3.Op{clientv3.OpGet(g.queueKey(want))})...)
	if err != nil {
		return anchor{}, err
	}
	own := v.group(g.group)
	if len(own.Queue) == 0 {
		return anchor{}, t.wrap(ErrNotQueued)
	}
	position, limit := own.Queue[0].Fence, int64(2*nearPlaces)
	zonesMatter := want.Home != "" || own.Policy.PerZone+own.Policy.Zones+v.Policy.PerZone+v.Policy.Zones > 0
	isUnlike := func(r Record) bool {
		return r.Member != "" || r.Home != want.Home || zonesMatter && r.Zone != want.Zone || r.needsOtherCanary(&want)
	}
	for ; ; limit = min(limit*aheadGrowth, maxLookAhead) {
		before, err := t.readSnapshot(clientv3.OpGet(g.rankPrefix(want), clientv3.WithPrefix(), clientv3.WithMaxCreateRev(position-1),
			clientv3.WithSort(clientv3.SortByCreateRevision, clientv3.SortDescend), clientv3.WithLimit(limit)))
		if err != nil {
			return anchor{}, err
		}
		alike, isLast := slices.DeleteFunc(before.group(g.group).Queue, isUnlike), !before.more || limit == maxLookAhead
		switch {
		case len(alike) >= nearPlaces:
			return anchor{key: g.queueKey(alike[len(alike)-nearPlaces]), revision: before.Revision}, nil
		case isLast && before.more && len(alike) > 0: // its zone is rare, and the front is far
			return anchor{key: g.queueKey(alike[0]), revision: before.Revision}, nil
		case isLast:
			return anchor{}, nil
		}
	}
}
