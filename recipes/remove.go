package recipes

import (
	"context"
	"slices"
	"sync/atomic"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/coordd/coordd/proto/coordv1"
)

// removal is entry.remove, or what replaces it.
type removal func(context.Context) (held bool, err error)

// remove deletes e permanently. held reports whether e existed with its revision, or may have. remove can be repeated,
// also concurrently.
func (e *entry) remove(ctx context.Context) (held bool, err error) {
	t := transaction{then: e.deletes()}
	if !e.inDoubt() && e.revision != 0 { // else the key may have an unknown revision, and only e uses the name
		t.when = []clientv3.Cmp{e.guard()}
	}
	resp, earlier, err := e.commitRemoval(ctx, t)
	switch {
	case err != nil:
		return false, err
	case !resp.Succeeded: // e's key is gone or has another create revision
		return earlier, e.removeRest(ctx)
	case !e.inDoubt():
		return true, nil
	}
	for _, kv := range resp.Responses[0].GetResponseDeleteRange().GetPrevKvs() {
		held = held || string(kv.Key) == e.key && kv.CreateRevision == e.revision
	}
	return held || earlier, nil
}

// commitRemoval commits a transaction that removes e if it succeeds. It adds the mark if a creation is in doubt. earlier
// reports whether another such transaction may have been applied.
func (e *entry) commitRemoval(ctx context.Context, t transaction) (resp *clientv3.TxnResponse, earlier bool, err error) {
	if !e.inDoubt() || e.inEtcdLayout() {
		return e.sendRemoval(ctx, t)
	}
	marked := t
	marked.then = append(slices.Clip(t.then), e.session.put(e.mark(), ""))
	resp, earlier, err = e.sendRemoval(coordv1.WithReserve(ctx), marked)
	if !coordv1.LacksSpace(err) {
		if err == nil && resp.Succeeded {
			e.unmarked.Store(false)
		}
		return resp, earlier, err
	}
	// Nothing may stay held for lack of room. Without the mark, a named attempt can begin again, and a late copy of this
	// removal must not end that one.
	now, err := e.session.hedgedGet(ctx, e.key, clientv3.WithCountOnly())
	if err != nil {
		return nil, earlier, err
	}
	e.unmarked.Store(true)
	t.when = append(slices.Clip(t.when), clientv3.Compare(clientv3.CreateRevision(e.key), "<", now.Header.Revision+1))
	return e.sendRemoval(ctx, t)
}

// sendRemoval is one hedged try of commitRemoval.
func (e *entry) sendRemoval(ctx context.Context, t transaction) (resp *clientv3.TxnResponse, earlier bool, err error) {
	earlier = e.removing.Swap(true)
	var copied atomic.Bool
	resp, err = hedge(ctx, e.session, func(ctx context.Context, first bool) (*clientv3.TxnResponse, error) {
		if !first {
			copied.Store(true)
		}
		return t.commit(ctx, e.session.client)
	})
	if err == nil {
		e.answer.Store(resp.Header)
	}
	if earlier = earlier || copied.Load(); !earlier && (refused(err) || err == nil && !resp.Succeeded) {
		e.removing.Store(false)
	}
	return resp, earlier, err
}

// deletes returns the deletions of all keys of e and of the keys below them. If e is in doubt, the answer has the keys
// that the first one deleted.
func (e *entry) deletes() []clientv3.Op {
	var opts []clientv3.OpOption
	if e.inDoubt() {
		opts = append(opts, clientv3.WithPrevKV())
	}
	if !e.inEtcdLayout() { // there, keys of other attempts may begin with e.key
		opts = append(opts, clientv3.WithPrefix())
	}
	return append([]clientv3.Op{clientv3.OpDelete(e.key, opts...)}, deletePrefixes(e.also...)...)
}

// removeRest deletes e's remaining keys when somebody else has deleted its key.
func (e *entry) removeRest(ctx context.Context) error {
	rest := e.also
	if !e.inEtcdLayout() {
		rest = append(slices.Clip(rest), e.key+"/")
	} else if len(rest) == 0 || e.session.attached { // all attempts of an attached lease share these keys
		return nil
	}
	_, err := e.session.hedged(ctx, transaction{then: deletePrefixes(rest...)})
	return err
}
