package keysv2

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"iter"
	"net/http"
	"time"

	"go.etcd.io/etcd/api/v3/mvccpb"

	"github.com/coordd/coordd/kvcore"
	"github.com/coordd/coordd/kvcore/auth"
)

// stepBytes is the approximate size of the history that one step reads.
const stepBytes = 256 << 10

// watcher is a call that waits for events. It reads them with a cursor in the store, so no events pile up in memory for a
// slow client.
type watcher struct {
	*call
	nodes   *kvcore.Cursor // of all nodes, because a change to a directory also affects the nodes below it
	slots   *kvcore.Cursor // of the reboot slots; nil if the request concerns no semaphore
	wake    chan struct{}  // gets a value when a cursor may have new events
	checked *auth.Table    // version of the users and roles for which the permission was checked
}

// watch answers with the first event from waitIndex on, or with a stream of all later events while the client reads.
func (c *call) watch() (err error) {
	w := &watcher{call: c, wake: make(chan struct{}, 1), checked: c.cfg.Store.Auth()}
	if c.concernsSemaphores() {
		w.slots = w.open(prefix(c.cfg.RebootLock.Keys), 0)
		defer w.slots.Close()
		if _, err := c.mirrorSemaphores(); err != nil { // earlier changes are no events
			return err
		}
	}
	var now *lookup
	err = c.asMember(func(member context.Context) (err error) {
		now, err = c.lookUp(member, &request{path: "/"}, false)
		return err
	})
	if err != nil {
		return err
	}
	w.nodes = w.open(keyRange{Root, below("/").to}, int64(min(c.q.waitIndex, 1<<62)))
	defer w.nodes.Close()
	if compacted := w.nodes.CompactRevision(); compacted > 0 {
		return fail(codeIndexCleared, fmt.Sprintf("the requested history has been cleared [%d/%d]", compacted, c.q.waitIndex), compacted)
	}
	c.stats.Add("watchers", 1)
	defer c.stats.Add("watchers", -1)
	c.setIndex(now.ResponseHeader)
	c.w.Header().Set("Content-Type", "application/json")
	c.w.WriteHeader(http.StatusOK)
	w.follow()
	return nil
}

func (w *watcher) open(keys keyRange, from int64) *kvcore.Cursor {
	return w.cfg.Store.Watch(kvcore.WatchOptions{Key: []byte(keys.from), RangeEnd: []byte(keys.to), StartRevision: from}, func() {
		select {
		case w.wake <- struct{}{}:
		default:
		}
	})
}

// follow sends events until the client has what it requested, disconnects, or loses its permission. In the last case,
// the client repeats its request and gets the reason.
func (w *watcher) follow() {
	flush := http.NewResponseController(w.w)
	if flush.Flush() != nil {
		return
	}
	for {
		usersChanged := w.cfg.Store.Changed()
		events, more, err := w.nodes.Next(stepBytes)
		if err != nil || w.checkAgain() != nil || !w.sendEvents(events) || flush.Flush() != nil {
			return
		}
		if w.slots != nil {
			w.mirrorChanges(w.slots)
		}
		if more {
			continue
		}
		select {
		case <-w.wake:
		case <-usersChanged:
		case <-w.caller.Done():
			return
		case <-w.cfg.Stopping:
			return
		}
	}
}

// checkAgain fails if the client has lost its permission to watch. It is called after events are read and before they are
// sent, so that the checked users and roles are never older than the events.
func (w *watcher) checkAgain() error {
	for now := w.cfg.Store.Auth(); now != w.checked; now = w.cfg.Store.Auth() {
		if err := w.check(w.caller, w.q.needs()...); err != nil {
			return err
		}
		w.checked = now
	}
	return nil
}

// sendEvents sends the events that concern the client. It reports whether the client wants more.
func (w *watcher) sendEvents(changes []*mvccpb.Event) (more bool) {
	for made, change := range recordsOf(changes) {
		if !w.q.concerns(made.Path) {
			continue
		}
		// Only now, because the removal of a directory can have very many changes.
		before := w.keyAt(string(change.Kv.Key), change.Kv.ModRevision-1)
		e := made.event(&mvccpb.Event{Type: change.Type, Kv: change.Kv, PrevKv: before}, w.cfg.Now())
		if w.q.wants(e) && w.maySee(e) && (json.NewEncoder(w.w).Encode(e) != nil || !w.q.stream) {
			return false
		}
	}
	return true
}

// maySee reports whether the client may see an event. If the client may not read a directory but may read something
// below it, it gets the event without the previous node.
func (w *watcher) maySee(e *Event) bool {
	if w.q.covers(e.Node.Key) || w.check(w.caller, reads(only(e.Node.Key))) == nil {
		return true
	}
	e.PrevNode = nil
	return e.Node.Dir
}

// concerns reports whether a change of the node p can matter to the watcher.
func (q *request) concerns(p string) bool {
	return p == q.path || isUnder(p, q.path) || isUnder(q.path, p)
}

// wants reports whether the watcher must get an event.
func (q *request) wants(e *Event) bool {
	p := e.Node.Key
	switch {
	case p == q.path:
		return true
	case isUnder(p, q.path):
		return q.recursive && !hiddenFrom(q.path, p)
	}
	removed := e.Action == actionDelete || e.Action == actionExpire
	return removed && e.Node.Dir && isUnder(q.path, p)
}

// recordsOf yields the changes of whole revisions that watchers may see. Of a revision with a record, that is the change
// in the record. The others are by leases and v3 clients: all their changes of nodes count, and have no action yet.
func recordsOf(changes []*mvccpb.Event) iter.Seq2[record, *mvccpb.Event] {
	return func(yield func(record, *mvccpb.Event) bool) {
		records := map[int64]record{}
		for _, c := range changes {
			if made := new(record); string(c.Kv.Key) == Root && json.Unmarshal(c.Kv.Value, made) == nil {
				records[c.Kv.ModRevision] = *made
			}
		}
		for _, c := range changes {
			p, isNode := nodePath(string(c.Kv.Key))
			made, recorded := records[c.Kv.ModRevision]
			if isNode && (!recorded || made.Path == p && made.Action != "") && !yield(record{made.Action, p}, c) {
				return
			}
		}
	}
}

// event returns the event for a change of the node. If the record has no action, the change was not made through v2.
func (r record) event(change *mvccpb.Event, now time.Time) *Event {
	e, prev := &Event{Action: cmp.Or(r.Action, actionExpire)}, &stored{}
	if change.PrevKv != nil {
		prev = decode(change.PrevKv)
		e.PrevNode = shown(r.Path, prev, now)
	}
	if change.Type == mvccpb.Event_PUT {
		s := decode(change.Kv)
		s.modified = change.Kv.ModRevision
		e.Action, e.Node = cmp.Or(r.Action, actionSet), shown(r.Path, s, now)
		return e
	}
	if change.PrevKv != nil && change.PrevKv.Lease == 0 {
		e.Action = cmp.Or(r.Action, actionDelete)
	}
	e.Node = &Node{Key: r.Path, Dir: prev.dir, ModifiedIndex: change.Kv.ModRevision, CreatedIndex: prev.created}
	return e
}
