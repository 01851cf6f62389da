package recipes

import (
	"context"
	"errors"
	"sync"
	"sync/atomic"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/coordd/coordd/recipes/internal/keys"
	"github.com/coordd/coordd/recipes/internal/txn"
)

// entry is one attempt's key in the store, with its related keys. The key is a waiter's or a holder's. Its create
// revision proves ownership.
//
// If the reply to a creation is lost, the request may wait in a proxy or in a member and be applied at any later time.
// Removing the entry must also stop that creation. So one transaction deletes the key and writes a tombstone, and every
// creation compares that there is no tombstone. If the store applies the creation first, the removal deletes its key.
// If it applies the removal first, the creation finds the tombstone. The tombstone lives as long as the lease, and
// without the lease the creation's put fails. No tombstone is needed if every try of the creation was answered, because
// one request is one entry in the store's log, or if the only try is found applied. An attempt that moves to another
// key, as from the queue to the holders or from writing to reading, stays ambiguous or leaves the tombstone.
//
// etcd's layout cannot have a tombstone, because every key below the name is a waiter, and a full store has no space
// for one. There keepRemoving removes an ambiguous entry whenever it reappears, until it can put the tombstone or the
// session ends.
type entry struct {
	*object
	entryKeys
	value   string        // of key in the store, once create has returned
	named   bool          // whether another process may have begun the attempt and left an ambiguous creation
	started time.Duration // on the session's clock

	// ctx ends with the session, when another client deletes the key, and at Unlock.
	ctx    context.Context
	cancel context.CancelCauseFunc

	// Owned by the acquisition, unchanged after it.
	revision     int64       // create revision of key, 0 until known
	unanswered   int         // creations sent whose outcome is unknown
	maybeApplied bool        // a creation was refused for lack of space, which etcd also says after it has applied one
	creating     *createTxn  // the last of them, if the caller did not wait for its answer
	watch        *time.Timer // begins the watch of the entry's own keys: see watchOwn

	tombstoneValue string // set only by Attempt, which has an entry of its own

	lastHeader    atomic.Pointer[pb.ResponseHeader] // of the store's latest reply about the entry
	canceledEarly atomic.Int32                      // creations that commit has given up early
	removing      atomic.Bool                       // whether an earlier removal may have been applied
	noTombstone   atomic.Bool                       // whether it was removed without its tombstone
	asker         atomic.Pointer[Holder]            // who asks for the release
	asking        sync.Mutex                        // guards askedAt, and the writes of asker
	askedAt       int64                             // revision of that request
	asked         chan struct{}                     // closed once asker is set
}

func (o *object) newEntry(key, value string) *entry {
	e := &entry{object: o, entryKeys: entryKeys{key: key}, value: value, started: o.session.now(), asked: make(chan struct{})}
	e.ctx, e.cancel = context.WithCancelCause(o.session.ctx)
	return e
}

// attempt returns the attempt's name, the last part of its key.
func (e *entry) attempt() string { return keys.AttemptOf(e.key) }

// guard compares that e's key still has the create revision with which e entered.
func (e *entry) guard() clientv3.Cmp { return txn.CreatedAt(e.key, e.revision) }

// ambiguous reports whether a creation may still be applied.
func (e *entry) ambiguous() bool { return e.unanswered > 0 || e.named }

// read returns the results of ops, from a snapshot in which e still has the keys that it needs. Otherwise the error is a
// *LostError.
func (e *entry) read(ctx context.Context, ops ...clientv3.Op) (*clientv3.TxnResponse, error) {
	var whole []clientv3.Cmp
	for _, key := range e.vitalKeys() {
		whole = append(whole, txn.CreatedAt(key, e.revision))
	}

	resp, err := e.session.store.commit(ctx, txn.Txn{If: whole, Then: ops, Else: e.readTombstone()})
	if err == nil && !resp.Succeeded {
		e.findBreaker(ctx, txn.Key(resp, 0))
		err = e.lost()
	}
	if errors.Is(err, ErrLost) {
		e.cancel(err)
	}
	if err != nil {
		return nil, err
	}

	e.lastHeader.Store(resp.Header)
	return resp, nil
}

// lost returns the error for an entry whose key is gone. For a request in its queue that is no reason to ask for the
// lease: another client deletes the key when it grants the request.
func (e *entry) lost() error {
	if e.key == e.path+keys.QueueDir+e.attempt() {
		if err := e.session.Valid(); err != nil {
			return err
		}
		return e.keyDeleted()
	}
	return e.object.lost()
}
