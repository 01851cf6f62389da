package recipes

import (
	"context"
	"errors"
	"slices"
	"time"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
)

// removal is entry.remove, or what replaces it.
type removal func(context.Context) (held bool, err error)

// remove deletes e permanently. held reports whether e existed with its revision, or may have. remove can be repeated,
// also concurrently.
func (e *entry) remove(ctx context.Context) (held bool, err error) {
	maybe := e.removing.Swap(true)
	resp, err := e.removeTxn(ctx).Commit()
	if err != nil {
		if !maybe && refused(err) {
			e.removing.Store(false)
		}
		// The store or a limit of its prefix may have no room for the mark, but the lock must not stay held.
		if e.mark != "" && (errors.Is(err, rpctypes.ErrNoSpace) || status.Code(err) == codes.ResourceExhausted) {
			_, _ = e.session.client.Txn(ctx).Then(e.deletes()...).Commit()
		}
		return false, err
	}
	e.answer.Store(resp.Header)
	switch {
	case e.inDoubt():
	case resp.Succeeded:
		if e.reusable && !maybe {
			e.session.names.giveBack(e.attempt())
		}
		return true, nil
	default: // e's key is gone or has another create revision
		e.removing.Store(maybe)
		return maybe, e.removeRest(ctx)
	}
	for _, kv := range resp.Responses[0].GetResponseDeleteRange().GetPrevKvs() {
		held = held || string(kv.Key) == e.key && kv.CreateRevision == e.revision
	}
	return held || maybe, nil
}

func (e *entry) removeTxn(ctx context.Context) clientv3.Txn {
	txn := e.session.client.Txn(ctx)
	if e.inDoubt() { // a late creation may have given the key an unknown revision, and only e uses the name
		return txn.Then(e.ends()...)
	}
	return txn.If(e.guard()).Then(e.deletes()...)
}

// alsoRemove adds a key that is removed with e. Call it only before other goroutines use e.
func (e *entry) alsoRemove(key string) {
	if !slices.Contains(e.also, key) {
		e.also = append(e.also, key)
	}
}

// inDoubt reports whether a creation may still be applied.
func (e *entry) inDoubt() bool { return e.unanswered > 0 || e.named }

// putMark returns the put of the mark, which lives as long as the session's lease.
func (e *entry) putMark() clientv3.Op {
	return clientv3.OpPut(e.mark, "", clientv3.WithLease(e.session.lease))
}

// ends returns the deletions and, if a creation is in doubt, the put of the mark. etcd's layout has no mark.
func (e *entry) ends() []clientv3.Op {
	if e.inDoubt() && e.mark != "" {
		return append(e.deletes(), e.putMark())
	}
	return e.deletes()
}

// deletes returns the deletions of all keys of e and of the keys below them. If e is in doubt, the answer has the keys
// that were deleted.
func (e *entry) deletes() (ops []clientv3.Op) {
	var opts []clientv3.OpOption
	if e.inDoubt() {
		opts = append(opts, clientv3.WithPrevKV())
	}
	keys := append([]string{e.key}, e.also...)
	if e.mark == "" { // no prefix: in etcd's layout, keys of other attempts may begin with e.key
		ops, keys = append(ops, clientv3.OpDelete(e.key, opts...)), e.also
	}
	for _, key := range keys {
		ops = append(ops, clientv3.OpDelete(key, append(opts, clientv3.WithPrefix())...))
	}
	return ops
}

// removeRest deletes e's remaining keys when somebody else has deleted its key.
func (e *entry) removeRest(ctx context.Context) error {
	var ops []clientv3.Op
	if e.mark != "" {
		ops = append(ops, clientv3.OpDelete(e.key+"/", clientv3.WithPrefix()))
	}
	for _, key := range e.also {
		ops = append(ops, clientv3.OpDelete(key, clientv3.WithPrefix()))
	}
	if len(ops) == 0 || e.session.attached && e.mark == "" { // all attempts of an attached lease share these keys
		return nil
	}
	_, err := e.session.client.Txn(ctx).Then(ops...).Commit()
	return err
}

// abandonTime bounds how long abandon keeps its caller waiting for the removal. A store that answers removes the entry
// within this time, and a caller whose deadline has passed does not wait much longer for one that hangs.
const abandonTime = 100 * time.Millisecond

// abandon gives up the attempt and removes its entry. After abandonTime the removal continues in the background. The
// end of the session removes the entry too, unless the lease belongs to another program.
func (e *entry) abandon() {
	e.cancel(ErrUnlocked)
	e.notifyWaiting(false)
	if e.unanswered == 0 && e.revision == 0 {
		return
	}
	tried, tell := context.WithTimeout(context.WithoutCancel(e.session.ctx), abandonTime)
	defer tell()
	if e.session.attached {
		if e.joined == nil && e.revision != 0 { // else the lease's next attempt joins a remaining key
			_, _ = e.remove(tried)
		}
		return
	}
	e.session.spawn(func() {
		defer tell()
		if !e.recall() {
			e.keepRemoving(e.remove, tell)
		}
	})
	select {
	case <-tried.Done():
	case <-e.session.ctx.Done():
	}
}

// recall removes e if its only creation was applied. Otherwise it waits for the reply to the creation, if one can still
// come. gone reports that the entry does not exist and cannot come back. recall removes before it waits, because a
// store that reports turns answers the creation only when e is first.
func (e *entry) recall() (gone bool) {
	sent := e.creating
	if sent != nil {
		defer sent.end()
	}
	if e.unanswered != 1 || e.revision != 0 || e.named {
		return false
	}
	there := clientv3.Compare(clientv3.CreateRevision(e.key), ">", 0)
	period := e.session.ttl / 3
	e.reusable = false // a late try would delete a later attempt with the name
	for waited := time.Duration(0); waited < longestSilence; waited += period {
		resp, err := e.session.transact(e.session.ctx, []clientv3.Cmp{there}, e.deletes(), nil)
		if err != nil || resp.Succeeded || sent == nil {
			return err == nil && resp.Succeeded
		}
		select {
		case <-sent.answered:
			if sent.err != nil && !refused(sent.err) {
				return false
			}
			e.unanswered = 0
			if sent.err == nil && sent.reply.Succeeded {
				e.revision = sent.reply.Header.Revision
			}
			return e.revision == 0
		case <-time.After(period): // the creation may be applied by now
		case <-e.session.ctx.Done():
			return false
		}
	}
	return false
}

// removeLater removes e in the background. Call it when a removal was not confirmed, or if e may return. An attached
// session leaves that to its caller.
func (e *entry) removeLater(remove removal) {
	if !e.session.attached {
		e.removal.Do(func() { e.session.spawn(func() { e.keepRemoving(remove, func() {}) }) })
	}
}

// keepRemoving removes e, which would otherwise block the queue as long as the session lives. It repeats that, more and
// more rarely, until the store confirms or, if e may return, until the session ends. It calls tried after the first try.
func (e *entry) keepRemoving(remove removal, tried func()) {
	for pause := rewatchPause; ; pause = min(2*pause, e.session.ttl/3) {
		err := e.session.try(e.session.ctx, func(ctx context.Context) error {
			_, err := remove(ctx)
			return err
		})
		tried()
		if err == nil && !e.mayReturn() || !sleep(e.session.ctx, pause) {
			return
		}
	}
}

// mayReturn reports whether a creation that is still on its way can restore the key after its removal.
func (e *entry) mayReturn() bool { return e.unanswered > 0 && e.mark == "" }
