package recipes

import (
	"context"
	"errors"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/mvccpb"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/coordd/coordd/proto/coordv1"
	"github.com/coordd/coordd/recipes/fence"
	"github.com/coordd/coordd/recipes/internal/contexts"
	"github.com/coordd/coordd/recipes/internal/keys"
	"github.com/coordd/coordd/recipes/internal/places"
	"github.com/coordd/coordd/recipes/internal/txn"
)

// A leader excludes the leaders of etcd's library with its leader key, <name>/leader-<attempt>. Their candidates wait for
// every older key below <name>/. Our locks wait only for keys that are named after a lease, so they ignore this one.
//
// A candidate first wins the grant of this election, and then waits with its leader key for the older candidates of etcd. In
// between it is pending: it has the holder's key, but does not lead. Its about key says so, for readers who may not look
// below <name>/. The about key of a queued candidate says so too, because a transfer copies it.
//
// As with the mirror of a lock, a leadership outlives the deletion of its leader key, which is not written again.

// maxValueInGrant is the largest value that a grant writes twice. A larger one could exceed the store's limit for a request.
const maxValueInGrant = 16 << 10

// campaign is one candidate's way to the leadership. It is the granter of its own request.
type campaign struct {
	*grantRequest
	leaders  string // see Election
	who      keys.Holder
	takesKey bool // it takes a leader key, unless the store denies that
}

func (e *Election) campaignInOwnLayout(ctx context.Context, value string, how waitMode) (*Leadership, error) {
	c := &campaign{leaders: e.leaders, who: e.holder(), takesKey: e.takesLeaderKey}
	c.who.BothLayouts = e.mirror != nil
	c.grantRequest = &grantRequest{acquirable: &e.acquirable, granter: c, value: value, skipsLockDelay: true, acceptOffer: c.takeOffer}
	if err := c.acquireBy(ctx, func(ctx context.Context) error { return c.win(ctx, how) }); err != nil {
		return nil, err
	}

	h := c.holding
	l := newLeadership(newHold(h, fence.Exclusive, h.revision, nil), h.lastHeader.Load())

	// Another process may have begun this attempt with another value. The owner of a borrowed session may have proclaimed one.
	if h.value != value && !e.session.kind.sharesAttempts() {
		if err := l.Proclaim(ctx, value); err != nil {
			h.abandon()
			return nil, err
		}
	}
	return l, nil
}

// win returns when the candidate leads.
func (c *campaign) win(ctx context.Context, how waitMode) error {
	if err := c.winIfUnused(ctx); err != nil || c.granted() {
		return err
	}

	layout := LayoutBoth
	wantsKey := c.takesKey
	err := c.winGrant(ctx, how)
	if txn.IsDenied(err) && c.takesKey { // the same attempt goes on without the key, and keeps its position
		layout, c.takesKey = LayoutOwn, false
		c.holding.relatedKeys = nil
		err = c.winGrant(ctx, how)
	}
	if err != nil {
		return err
	}

	if wantsKey {
		stateOf[layoutGuess](c.session).remember(layout)
	}

	switch {
	case c.written == nil: // a transfer, another process or a try without a reply has written the grant
	case c.written.extraKey != "":
		c.holding.ownLeaderKey()
		return nil
	case !c.takesKey:
		return nil
	}

	err = c.finishPending(ctx, how)
	if txn.IsDenied(err) { // the removal of the holder's key must not be denied too
		c.holding.relatedKeys = nil
	}
	return err
}

// winIfUnused is the fast path. A candidate that takes a leader key needs a guess of whether its user may write that.
func (c *campaign) winIfUnused(ctx context.Context) error {
	h := c.holding
	if !c.takesKey {
		return c.grantIfUnused(ctx, &grant{puts: []clientv3.Op{c.putAbout(h.key, keys.EntryValue{})}}, "")
	}

	layout, ok := likelyLayout(c.session)
	leaderKey := keys.Leader(c.path, h.attempt())
	switch {
	case !ok:
		return nil
	case layout == LayoutOwn:
		return c.grantIfUnused(ctx, &grant{puts: []clientv3.Op{c.putAbout(h.key, keys.EntryValue{})}}, leaderKey)
	case len(c.value) > maxValueInGrant:
		return nil
	}

	err := c.grantIfUnused(ctx, c.grantOfBoth(), "")
	if c.granted() {
		h.ownLeaderKey()
	}
	return err
}

// grantOfBoth returns the grant that also wins the election in etcd's layout, if nothing is below <name>/.
func (c *campaign) grantOfBoth() *grant {
	return &grant{
		when:     []clientv3.Cmp{txn.NoneBelow(keys.EtcdPath(c.name()))},
		puts:     []clientv3.Op{c.putAbout(c.holding.key, keys.EntryValue{Mirrored: true})},
		extraKey: keys.Leader(c.path, c.holding.attempt()),
	}
}

// pending returns the about of a candidate that has no leader key yet.
func (c *campaign) pending() keys.EntryValue {
	return keys.EntryValue{Mirrored: c.takesKey, Pending: c.takesKey}
}

func (c *campaign) winGrant(ctx context.Context, how waitMode) error {
	w := c.waiting
	w.puts = []clientv3.Op{c.session.put(w.key, c.value), c.putAbout(w.key, c.pending())}
	w.relatedKeys = []string{c.holding.key}
	if c.takesKey {
		// This deletes nothing, but the store checks the permission now, and not after a long wait.
		key := keys.Leader(c.path, w.attempt())
		w.puts = append(w.puts, clientv3.OpDelete(key))
		w.alsoRemove(key) // a transfer may put it while the candidate gives up
	}
	return c.obtain(ctx, how)
}

// putAbout returns the put of the about key of an entry, which describes the candidate.
func (c *campaign) putAbout(key string, about keys.EntryValue) clientv3.Op {
	about.Holder = c.who
	return c.session.put(key+keys.AboutSuffix, keys.JSON(about))
}

func (c *campaign) reads() []clientv3.Op {
	anyKey := []clientv3.OpOption{clientv3.WithPrefix(), clientv3.WithLimit(1), clientv3.WithKeysOnly()}
	reads := []clientv3.Op{clientv3.OpGet(c.leaders, anyKey...)}
	if c.takesKey {
		reads = append(reads, clientv3.OpGet(keys.EtcdPath(c.name()), anyKey...))
	}
	return reads
}

// decide grants the request while nobody else has the grant. With nothing below <name>/, one commit wins both elections.
func (c *campaign) decide(read []*pb.ResponseOp, _ queuePosition) (*grant, error) {
	if txn.First(read) != nil {
		return nil, ErrLocked
	}

	g := &grant{puts: []clientv3.Op{c.putAbout(c.holding.key, c.pending())}}
	if c.takesKey && txn.First(read[1:]) == nil && len(c.value) <= maxValueInGrant {
		g = c.grantOfBoth()
	}
	g.when = append(g.when, txn.NoneBelow(c.leaders))
	return g, nil
}

func (c *campaign) freed() (from, to string) { return c.leaders, clientv3.GetPrefixRangeEnd(c.leaders) }

// readAbout returns the about key of a holder's entry, or nil. If that says that there is a leader key, it becomes a part of e.
func (e *entry) readAbout(ctx context.Context) (*mvccpb.KeyValue, error) {
	about, err := txn.ReadKey(ctx, e.session.store.read, e.key+keys.AboutSuffix)
	if err == nil && keys.ParseEntryValue(string(about.GetValue())).Mirrored {
		e.ownLeaderKey()
	}
	return about, err
}

// withoutPending returns the value that an about key has once its candidate leads.
func withoutPending(about *mvccpb.KeyValue) string {
	value := keys.ParseEntryValue(string(about.Value))
	value.Pending = false
	return keys.JSON(value)
}

// finishPending returns when the candidate, which has the grant, is not pending. Other processes may do the same for it.
func (c *campaign) finishPending(ctx context.Context, how waitMode) error {
	h := c.holding
	about, err := h.readAbout(ctx)
	switch {
	case err != nil:
		return err
	case about == nil:
		return h.lost()
	case !keys.IsPending(about):
		return nil
	}

	h.watchOwn(h.revision, ownWatchDelay)
	ctx, stop := contexts.Merge(coordv1.WithReserve(ctx), h.ctx) // what has begun can be finished in a full store
	defer stop()
	if err := c.sweepLeaderKeys(ctx); err != nil {
		return err
	}

	for {
		resp, err := h.read(ctx, clientv3.OpGet(h.key+keys.AboutSuffix), clientv3.OpGet(h.mirror, clientv3.WithKeysOnly()))
		if err != nil {
			return err
		}

		about, key := txn.Key(resp, 0), txn.Key(resp, 1)
		if about == nil {
			return h.lost()
		}
		if !keys.IsPending(about) {
			return nil
		}

		stillPending := []clientv3.Cmp{h.guard(), txn.Unchanged(about), txn.CreatedAt(h.mirror, key.GetCreateRevision())}
		if key == nil {
			_, err = c.session.store.commit(ctx, txn.Urgent(stillPending, c.session.put(h.mirror, h.value)))
		} else if err = c.awaitEtcdCandidates(ctx, key, how); err == nil {
			_, err = c.session.store.commit(ctx, txn.Urgent(stillPending, c.session.put(string(about.Key), withoutPending(about))))
		}

		// If the leader key was deleted during the wait, the candidate queues again. The next read reports any other loss.
		if err != nil && !errors.Is(err, ErrKeyDeleted) {
			return err
		}
	}
}

// awaitEtcdCandidates returns when no candidate of etcd is older than the leader key.
func (c *campaign) awaitEtcdCandidates(ctx context.Context, key *mvccpb.KeyValue, how waitMode) error {
	inEtcd := &object{session: c.session, what: electionKind, path: keys.EtcdPath(c.name())}
	w := &waiter{entry: inEtcd.newEntry(string(key.Key), ""), queue: etcdQueue{EtcdQueue: keys.EtcdQueue{Path: inEtcd.path, SkipsData: true}, skipsLocks: true}}
	w.revision = key.CreateRevision
	defer w.cancel(ErrUnlocked)
	ctx, stop := contexts.Merge(ctx, w.ctx)
	defer stop()

	ahead, err := w.ahead(ctx)
	if err != nil || ahead == nil {
		return err
	}
	if how == tryOnly {
		return ErrLocked
	}

	c.waiting.notifyWaiting()
	return w.wait(ctx, ahead)
}

// sweepLeaderKeys deletes the leader keys of attempts that have a tombstone. A break leaves such a key if its user may not
// delete it. etcd's candidates would wait for it as long as its lease lives, and this candidate for them.
func (c *campaign) sweepLeaderKeys(ctx context.Context) error {
	h, prefix := c.holding, keys.Leader(c.path, "")
	resp, err := h.read(ctx, clientv3.OpGet(prefix, clientv3.WithPrefix(), clientv3.WithKeysOnly(), clientv3.WithLimit(places.FirstEtcdPage)))
	if err != nil {
		return err
	}

	for _, kv := range resp.Responses[0].GetResponseRange().GetKvs() {
		key := string(kv.Key)
		if key == h.mirror || !keys.IsLeader(c.name(), key) {
			continue
		}

		hasEnded := txn.Exists(keys.Tombstone(c.path, key[len(prefix):]))
		if _, err := c.session.store.commit(ctx, txn.Urgent([]clientv3.Cmp{h.guard(), hasEnded}, clientv3.OpDelete(key))); err != nil {
			return err
		}
	}
	return nil
}
