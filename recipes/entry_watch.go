package recipes

import (
	"context"
	"time"

	"go.etcd.io/etcd/api/v3/mvccpb"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/coordd/coordd/recipes/internal/keys"
	"github.com/coordd/coordd/recipes/internal/places"
	"github.com/coordd/coordd/recipes/internal/txn"
	"github.com/coordd/coordd/recipes/internal/watch"
)

// maxReplayRevisions is how many revisions back a watch of several keys may start. The store examines all events since then, so
// beyond that a read of the keys costs less.
const maxReplayRevisions = 1000

// ownWatchDelay delays the watch of an entry's own key, so that a short hold needs no watch. A loss is seen later by at
// most this time.
const ownWatchDelay = 5 * time.Millisecond

// watchOwn watches the entry's own keys after a delay, unless they are watched already. It ends e.ctx when somebody
// deletes one. At the revision known, the entry existed and nobody had asked for its release; 0 means unknown.
func (e *entry) watchOwn(known int64, delay time.Duration) {
	if e.watch != nil && !e.watch.Stop() {
		return
	}
	e.watch = time.AfterFunc(delay, func() {
		for _, key := range e.vitalKeys() {
			e.watchKey(key, known)
		}
		e.removeMirrorAfterBreak()
	})
}

// ownWatch is the watch of one of an entry's keys, and of the keys below it in our own layout.
type ownWatch struct {
	entry   *entry
	key, to string
	known   int64
	from    int64 // its first revision, after known; 0: it starts at the present, and may have missed something
}

// watchKey watches one of the entry's keys, and again whenever that watch breaks.
func (e *entry) watchKey(key string, known int64) {
	if e.ctx.Err() != nil {
		return
	}

	s, w := e.session, &ownWatch{entry: e, key: key, known: known}
	if key == e.ownKey() {
		w.to = clientv3.GetPrefixRangeEnd(key)
	}
	isRecent := known != 0 && e.lastHeader.Load().GetRevision()-known <= maxReplayRevisions
	if isRecent && s.store.isCoordd.Load() {
		w.from = known + 1
	}

	hasOnlyOwnKey := e.key == e.ownKey() && len(e.vitalKeys()) == 1
	if hasOnlyOwnKey && s.store.isDirect() {
		s.watches.Share(&watch.Key{Context: e.ctx, From: w.key, To: w.to, Revision: w.from, Handle: w.handle, Broke: w.broke})
		return
	}
	s.tasks.Go(w.run)
}

// run watches by etcd's client.
func (w *ownWatch) run() {
	opts := []clientv3.OpOption{clientv3.WithRange(w.to), clientv3.WithRev(w.from)}
	if w.to == "" {
		opts = append(opts, clientv3.WithFilterPut())
	}
	for resp := range w.entry.session.watches.Watch(w.entry.ctx, w.key, opts...) {
		if next := w.handle(resp); next != nil {
			next()
		}
	}
	w.broke()
}

// broke replaces a watch that has ended.
func (w *ownWatch) broke() {
	if w.entry.ctx.Err() == nil {
		time.AfterFunc(watch.RetryDelay, func() { w.entry.watchKey(w.key, 0) })
	}
}

// handle tells the entry what a response says. It returns the rest of the work, which may send requests, or nil.
func (w *ownWatch) handle(resp clientv3.WatchResponse) (next func()) {
	e, deleted := w.entry, false
	// A member that is behind also sends what happened to an earlier key with this name.
	for _, event := range watch.After(e.revision, resp.Events) {
		switch key := string(event.Kv.Key); {
		case event.Type == mvccpb.Event_DELETE:
			deleted = deleted || key == w.key
		case key == w.key+keys.AskSuffix:
			e.ask(event.Kv)
		}
	}

	missed := resp.Created && w.from == 0 && resp.Header.GetRevision() != w.known
	switch {
	case !deleted && !missed:
		return nil
	case e.ctx.Err() != nil: // an entry that has ended may still see its own removal
		return nil
	case e.hasSecondKey() && w.key != e.ownKey():
		return func() { w.checkEtcdKey(deleted) }
	case deleted:
		return func() { e.cancel(e.lost()) }
	}
	return e.recheck
}

// checkEtcdKey ends an entry in both layouts if only its key in etcd's layout is gone. If both keys are gone, the watch
// of the other one ends it, after it has seen who asked for the release.
func (w *ownWatch) checkEtcdKey(seenDeleted bool) {
	e := w.entry
	resp, err := e.session.store.read(e.ctx, clientv3.OpGet(w.key, clientv3.WithKeysOnly()), clientv3.OpGet(e.ownKey(), clientv3.WithKeysOnly()))

	isOnlyLoss := seenDeleted // without an answer, the event must do
	if err == nil {
		isOnlyLoss = txn.Key(resp, 0).GetCreateRevision() != e.revision && txn.Key(resp, 1) != nil
	}
	if isOnlyLoss {
		e.cancel(e.lost())
	}
}

// recheck ends e.ctx if e is gone, and reads whether somebody has asked to release it.
func (e *entry) recheck() {
	if e.ownKey() == "" {
		_, _ = e.read(e.ctx) // a loss ends e.ctx
		return
	}
	if resp, err := e.read(e.ctx, places.ReadAsks(e.ownKey())...); err == nil {
		e.ask(places.LastAsk(resp, e.revision))
	}
}

// readTombstone returns the read of the tombstone that Break leaves, if anybody can ask e for its release.
func (e *entry) readTombstone() []clientv3.Op {
	path, _, attempt, ok := keys.Split(e.ownKey())
	if !ok || e.session.kind.servesOneCall() {
		return nil
	}
	return []clientv3.Op{clientv3.OpGet(keys.Tombstone(path, attempt))}
}

// findBreaker reads who has broken e and why, if no watch has reported that. Break has deleted its request together with
// e's keys, so it is in the revision before the tombstone, until a compaction. tombstone may be nil.
func (e *entry) findBreaker(ctx context.Context, tombstone *mvccpb.KeyValue) {
	if string(tombstone.GetValue()) != keys.Evicted {
		return
	}
	ctx, cancel := context.WithTimeout(ctx, explainTimeout)
	defer cancel()
	resp, err := txn.NewReads(e.session.client).Read(ctx, places.ReadAsks(e.ownKey(), clientv3.WithRev(tombstone.ModRevision-1))...)
	if err == nil {
		e.ask(places.LastAsk(resp, e.revision))
	}
}

// ask notes a request for the release, unless a later one is known: the watch can overtake a read. kv may be nil.
func (e *entry) ask(kv *mvccpb.KeyValue) {
	e.asking.Lock()
	defer e.asking.Unlock()
	if kv == nil || kv.ModRevision < e.askedAt {
		return
	}
	e.askedAt = kv.ModRevision
	if e.asker.Swap((*Holder)(keys.ParseHolder(kv.Value))) == nil {
		close(e.asked)
	}
}
