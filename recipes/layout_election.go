package recipes

import (
	"context"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/coordd/coordd/recipes/fence"
	"github.com/coordd/coordd/recipes/internal/contexts"
	"github.com/coordd/coordd/recipes/internal/keys"
	"github.com/coordd/coordd/recipes/internal/txn"
)

// campaignInBothLayouts wins the election, and then its mirror in etcd's layout. All candidates use this order, so no two
// wait for each other. When one of the two leaderships ends, so does the other.
func (e *Election) campaignInBothLayouts(ctx context.Context, value string) (*Leadership, error) {
	if err := e.mirror.checkPermission(ctx); err != nil { // now, and not after a long wait
		return nil, err
	}
	own, err := e.campaignInOwnLayout(ctx, value, mayWait)
	if err != nil {
		return nil, err
	}
	ctx, stop := contexts.Merge(ctx, own.Context())
	defer stop()
	_, _, attempt, _ := keys.Split(own.Key()) // as for a lock, it tells others that the two keys belong together
	mirror, err := e.mirror.campaignInEtcdLayout(ctx, attempt, value, etcdQueue{EtcdQueue: keys.EtcdQueue{Path: e.mirror.path, SkipsData: true}})
	if err != nil {
		own.entry.abandon()
		return nil, err
	}
	own.mirror = mirror
	context.AfterFunc(own.Context(), mirror.entry.abandon)
	context.AfterFunc(mirror.Context(), func() { own.entry.cancel(context.Cause(mirror.Context())) })
	if err := own.Verify(ctx); err != nil { // it may have been broken during the second wait
		own.entry.abandon()
		return nil, err
	}
	return own, nil
}

// checkPermission fails unless the user may read and write the candidates' keys. The store checks the permissions for
// both branches of a transaction, and one without conditions never takes the second.
func (e *Election) checkPermission(ctx context.Context) error {
	return e.do(ctx, "campaign in", func(ctx context.Context) error {
		never := []clientv3.Op{clientv3.OpGet(e.leaders, clientv3.WithPrefix()), e.session.put(e.leaders, "")}
		_, err := e.session.store.commit(ctx, txn.Txn{Else: never})
		return err
	})
}

// EtcdKey is for coordd's own programs. It returns the leader's key in etcd's layout, or "" if it has none.
func (l *Leadership) EtcdKey() string {
	switch {
	case l.mirror != nil:
		return l.mirror.Key()
	case l.entry.inEtcdLayout():
		return l.Key()
	}
	return l.entry.mirror
}

func (e *Election) campaignInEtcdLayout(callCtx context.Context, attempt, value string, queue waitQueue) (*Leadership, error) {
	if err := e.mayBegin(callCtx); err != nil {
		return nil, err
	}
	w, _ := e.waiterInEtcdLayout(attempt, value)
	w.queue = queue
	ctx, stop := contexts.Merge(callCtx, w.ctx)
	defer stop()
	ahead, err := w.enqueue(ctx, mayWait, w.commit)
	entered := w.lastHeader.Load()
	if err == nil && w.joined && w.value != value {
		err = e.Resume(w.key, w.revision).proclaim(ctx, value)
	}
	if err := w.settle(ctx, callCtx, ahead, err); err != nil {
		return nil, err
	}
	return newLeadership(newHold(w.entry, fence.Exclusive, w.revision, nil), entered), nil
}

// ownLeaderKey makes the leader key a part of a holder's entry. Call it only before other goroutines use e.
func (e *entry) ownLeaderKey() {
	e.mirror, e.outlivesMirror = keys.Leader(e.path, e.attempt()), true
	e.alsoRemove(e.mirror)
}
