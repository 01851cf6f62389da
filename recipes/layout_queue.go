package recipes

import (
	"context"

	"go.etcd.io/etcd/api/v3/mvccpb"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/coordd/coordd/recipes/internal/keys"
	"github.com/coordd/coordd/recipes/internal/places"
	"github.com/coordd/coordd/recipes/internal/txn"
)

// etcd's lock library, its lock service and etcdctl lock queue with the keys <name>/<lease in hexadecimal>. A lock with
// MutexOptions.BothLayouts has an entry in that queue and one in our own queue. One transaction puts both keys, so
// they have the same create revision. Both queues therefore have the same order, and no two entries can wait for each other.

// etcdQueue is what a lock waits for in etcd's queue and, for an entry with a mirror, in our own queue too.
type etcdQueue struct {
	keys.EtcdQueue
	skipsLocks bool // it does not wait for the mirrors of our locks
}

func (l etcdQueue) prefixes() []string { return []string{string(l.Own), l.Path} }

func (l etcdQueue) isPlain() bool { return false }

// length counts only our own queue, and only for an entry that needs no watch of its mirror.
func (l etcdQueue) length(e *entry, resp *clientv3.TxnResponse) int64 {
	if !e.outlivesMirror {
		return 0
	}
	return resp.Responses[1].GetResponseRange().GetCount()
}

func (l etcdQueue) ownPrefix() string { return string(l.Own) }

func (l etcdQueue) reads(e *entry) []clientv3.Op {
	older := max(e.revision-1, 0)
	return l.page(e, older, older, places.FirstEtcdPage)
}

// page reads the newest keys of etcd's queue up to the create revision from, and the newest key of our own queue up to
// older; 0 means all.
func (l etcdQueue) page(e *entry, from, older, limit int64) []clientv3.Op {
	ops := []clientv3.Op{clientv3.OpGet(l.Path, clientv3.WithPrefix(), clientv3.WithKeysOnly(), clientv3.WithLimit(limit),
		clientv3.WithSort(clientv3.SortByCreateRevision, clientv3.SortDescend), clientv3.WithMaxCreateRev(from))}
	if e.mirror != "" {
		ops = append(ops, clientv3.OpGet(string(l.Own), append(clientv3.WithLastCreate(), clientv3.WithMaxCreateRev(older))...))
	}
	return ops
}

// ahead reads further pages if it must. If e is already in the queue, each read confirms that it still is. Otherwise
// ahead ignores the entries that come after resp: it would not see their keys in etcd's layout.
//
// It also deletes what is left of locks that have ended: see layout_mirror.go.
func (l etcdQueue) ahead(ctx context.Context, e *entry, resp *clientv3.TxnResponse) (*predecessor, error) {
	read, older := e.read, e.revision-1
	if e.revision == 0 {
		read, older = e.session.store.read, resp.Header.Revision
	}

	pageFrom := older
	for limit := int64(2 * places.FirstEtcdPage); ; limit *= 2 {
		page, inOwnQueue := resp.Responses[0].GetResponseRange(), txn.Key(resp, 1)
		if inOwnQueue != nil && e.isOwn(inOwnQueue) {
			inOwnQueue = nil
		}

		// An entry that does not depend on its mirror counts itself, because the mirror can go earlier or stay longer.
		if inOwnQueue != nil && !endsWithEtcdKey(inOwnQueue) {
			return predecessorOf(inOwnQueue, resp), nil
		}

		inEtcdQueue, err := l.newestInPage(ctx, read, e, resp)
		if err != nil {
			return nil, err
		}

		switch {
		case inEtcdQueue != nil:
			return predecessorOf(inEtcdQueue, resp), nil
		case page.GetMore():
			pageFrom = page.Kvs[len(page.Kvs)-1].CreateRevision // the next key may have the same revision
		case inOwnQueue == nil:
			return nil, nil
		default: // its key in etcd's layout was deleted, for example by etcdctl del, which has released the lock
			key := string(inOwnQueue.Key)
			if _, err := e.session.store.commit(ctx, txn.When(txn.CreatedAt(key, inOwnQueue.CreateRevision), txn.DeletePrefixes(key)...)); err != nil {
				return nil, err
			}
		}

		if resp, err = read(ctx, l.page(e, pageFrom, older, limit)...); err != nil {
			return nil, err
		}
	}
}

// newestInPage returns the newest key that e waits for in a page of etcd's queue, or nil.
func (l etcdQueue) newestInPage(ctx context.Context, read txn.Reader, e *entry, resp *clientv3.TxnResponse) (*mvccpb.KeyValue, error) {
	var older []*mvccpb.KeyValue
	for _, kv := range resp.Responses[0].GetResponseRange().GetKvs() {
		if l.Covers(string(kv.Key)) && !e.isOwn(kv) {
			older = append(older, kv)
		}
	}
	if len(older) == 0 {
		return nil, nil
	}
	isMirror := e.mirror != "" && older[0].CreateRevision == txn.Key(resp, 1).GetCreateRevision()
	if !l.SkipsData || isMirror {
		return older[0], nil
	}
	contenders, err := places.ReadContenders(ctx, read, l.Path, older, 0)
	if err != nil {
		return nil, err
	}
	contenders, err = l.sweepMirrors(ctx, e.session, contenders)
	if err != nil {
		return nil, err
	}
	for _, kv := range contenders {
		if kv.CreateRevision <= older[0].CreateRevision { // not one that has left and queued again since the page
			return kv, nil
		}
	}
	return nil, nil
}
