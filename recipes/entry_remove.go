package recipes

import (
	"context"
	"slices"

	"go.etcd.io/etcd/api/v3/mvccpb"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/coordd/coordd/proto/coordv1"
	"github.com/coordd/coordd/proto/storeerr"
	"github.com/coordd/coordd/recipes/internal/txn"
)

// removeFunc is entry.remove, or what replaces it.
type removeFunc func(context.Context) (held bool, err error)

// remove deletes e permanently. held reports whether e existed with its revision, or may have. remove can be repeated,
// also concurrently.
func (e *entry) remove(ctx context.Context) (held bool, err error) {
	// The key of an ambiguous entry may have an unknown revision. Its deletion needs no condition, because only e uses the name.
	t := txn.Txn{Then: e.deletes()}
	if !e.ambiguous() && e.revision != 0 {
		t.If = []clientv3.Cmp{e.guard()}
	}

	resp, earlier, err := e.commitRemoval(ctx, t)
	switch {
	case err != nil:
		return false, err
	case !resp.Succeeded: // e's key is gone or has another create revision
		return earlier, e.removeRest(ctx)
	case !e.ambiguous():
		return true, nil
	}

	isEntry := func(kv *mvccpb.KeyValue) bool { return string(kv.Key) == e.key && kv.CreateRevision == e.revision }
	return earlier || slices.ContainsFunc(resp.Responses[0].GetResponseDeleteRange().GetPrevKvs(), isEntry), nil
}

// commitRemoval commits a transaction that removes e if it succeeds. It adds the tombstone if a creation is ambiguous.
// earlier reports whether another such transaction may have been applied.
func (e *entry) commitRemoval(ctx context.Context, t txn.Txn) (resp *clientv3.TxnResponse, earlier bool, err error) {
	if !e.needsTombstone() {
		return e.sendRemoval(ctx, t)
	}

	withTombstone := t
	withTombstone.Then = append(slices.Clip(t.Then), e.session.put(e.tombstone(), e.tombstoneValue))
	resp, earlier, err = e.sendRemoval(coordv1.WithReserve(ctx), withTombstone)
	if !coordv1.LacksSpace(err) {
		if err == nil && resp.Succeeded {
			e.noTombstone.Store(false)
		}
		return resp, earlier, err
	}

	// Nothing may stay held for lack of space. Without the tombstone, a named attempt can begin again, and a late copy
	// of this removal must not end that one.
	now, err := e.session.store.get(ctx, e.key, clientv3.WithCountOnly())
	if err != nil {
		return nil, earlier, err
	}
	e.noTombstone.Store(true)
	t.If = append(slices.Clip(t.If), clientv3.Compare(clientv3.CreateRevision(e.key), "<", now.Header.Revision+1))
	return e.sendRemoval(ctx, t)
}

// needsTombstone reports whether a creation of e may still be applied, and a tombstone can stop it.
func (e *entry) needsTombstone() bool { return e.ambiguous() && e.tombstone() != "" }

// sendRemoval is one try of commitRemoval.
func (e *entry) sendRemoval(ctx context.Context, t txn.Txn) (resp *clientv3.TxnResponse, earlier bool, err error) {
	earlier = e.removing.Swap(true)

	t.Urgent = true
	resp, copied, err := e.session.store.send(ctx, t)
	if err == nil {
		e.lastHeader.Store(resp.Header)
	}
	earlier = earlier || copied

	// A later try must not take a missing key for the work of this one, if this one has surely removed nothing.
	mayHaveRemoved := storeerr.MayHaveApplied(err)
	if err == nil {
		mayHaveRemoved = resp.Succeeded
	}
	if !earlier && !mayHaveRemoved {
		e.removing.Store(false)
	}
	return resp, earlier, err
}

// deletes returns the deletions of all keys of e and of the keys below them. If e is ambiguous, the answer has the keys
// that the first one deleted.
func (e *entry) deletes() []clientv3.Op {
	var opts []clientv3.OpOption
	if e.ambiguous() {
		opts = append(opts, clientv3.WithPrevKV())
	}

	ops := make([]clientv3.Op, 0, 1+len(e.relatedKeys)) // an Op is large, so the slice should not grow
	ops = append(ops, e.layout().deleteKey(e.key, opts...))
	for _, key := range e.relatedKeys {
		ops = append(ops, txn.DeletePrefix(key))
	}
	return ops
}

// removeRest deletes e's remaining keys when somebody else has deleted its key.
func (e *entry) removeRest(ctx context.Context) error {
	rest := e.layout().leftovers(e)
	if len(rest) == 0 {
		return nil
	}
	_, _, err := e.session.store.send(ctx, txn.Txn{Then: txn.DeletePrefixes(rest...), Urgent: true})
	return err
}
