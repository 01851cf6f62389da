package recipes

import (
	"context"
	"strings"

	"go.etcd.io/etcd/api/v3/mvccpb"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/coordd/coordd/recipes/internal/txn"
)

// waitQueue is the keys that an entry waits for: a prefixQueue or an etcdQueue.
type waitQueue interface {
	// reads returns the reads for ahead.
	reads(e *entry) []clientv3.Op
	// ahead returns the entry directly ahead of e, or nil. resp begins with the answers to reads.
	ahead(ctx context.Context, e *entry, resp *clientv3.TxnResponse) (*predecessor, error)
	// prefixes returns those of all keys that an entry in our own layout may have to wait for.
	prefixes() []string
	// ownPrefix returns the prefix below which an entry waits for every older key.
	ownPrefix() string
	// isPlain reports whether those keys are the whole queue. Then a comparison or a turn proves that an entry is first.
	isPlain() bool
	// length returns how many keys the queue had according to the answers to reads, or 0 if that is unknown.
	length(e *entry, resp *clientv3.TxnResponse) int64
}

// predecessor is the key in the queue that a waiter waits for.
type predecessor struct {
	key      string
	revision int64
	seen     int64 // a revision at which the key existed
	queued   int64 // number of keys in the queue then, 0 if unknown
}

func predecessorOf(kv *mvccpb.KeyValue, resp *clientv3.TxnResponse) *predecessor {
	return &predecessor{key: string(kv.Key), revision: kv.CreateRevision, seen: resp.Header.Revision}
}

// prefixQueue is all older keys with a prefix.
type prefixQueue string

func (l prefixQueue) reads(e *entry) []clientv3.Op {
	newest := append(clientv3.WithLastCreate(), clientv3.WithMaxCreateRev(max(e.revision-1, 0)), clientv3.WithKeysOnly())
	return []clientv3.Op{clientv3.OpGet(string(l), newest...)}
}

func (l prefixQueue) ahead(_ context.Context, e *entry, resp *clientv3.TxnResponse) (*predecessor, error) {
	if newest := txn.Key(resp, 0); newest != nil && !e.isOwn(newest) {
		return predecessorOf(newest, resp), nil
	}
	return nil, nil
}

func (l prefixQueue) prefixes() []string { return []string{string(l)} }

func (l prefixQueue) ownPrefix() string { return string(l) }

func (l prefixQueue) isPlain() bool { return true }

// length relies on the count of a read, which is that of all keys, whatever its limit.
func (l prefixQueue) length(_ *entry, resp *clientv3.TxnResponse) int64 {
	return resp.Responses[0].GetResponseRange().GetCount()
}

// isOwn reports whether the key belongs to e's own attempt, which another process may have begun.
func (e *entry) isOwn(kv *mvccpb.KeyValue) bool {
	return e.named && strings.Contains(string(kv.Key), e.attempt())
}
