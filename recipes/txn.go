package recipes

import (
	"context"
	"slices"
	"sync/atomic"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/mvccpb"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/coordd/coordd/proto/storeerr"
	"github.com/coordd/coordd/recipes/internal/hedging"
)

// transaction is an If, Then and Else of etcd.
type transaction struct {
	when            []clientv3.Cmp
	then, otherwise []clientv3.Op
}

// commit sends t once. The answer is linearizable.
func (t transaction) commit(ctx context.Context, kv clientv3.KV) (*clientv3.TxnResponse, error) {
	if len(t.then)+len(t.otherwise) == 0 && len(t.when) > 0 {
		// An etcd member answers from its own state unless an operation asks for more, so comparisons alone may be stale.
		t.then = []clientv3.Op{clientv3.OpGet(string(t.when[0].KeyBytes()), clientv3.WithCountOnly())}
	}
	return kv.Txn(ctx).If(t.when...).Then(t.then...).Else(t.otherwise...).Commit()
}

func (t transaction) onlyReads() bool {
	writes := func(op clientv3.Op) bool { return !op.IsGet() }
	return !slices.ContainsFunc(t.then, writes) && !slices.ContainsFunc(t.otherwise, writes)
}

// sender commits transactions that are safe to repeat, for a call that also works without a session: sendHedged or
// Session.sendUntilAnswered. repeated reports that an earlier copy may have been applied.
type sender func(context.Context, transaction) (resp *clientv3.TxnResponse, repeated bool, err error)

// sendHedged sends as Hedge does.
func sendHedged(kv clientv3.KV) sender {
	return func(ctx context.Context, t transaction) (*clientv3.TxnResponse, bool, error) {
		var copies atomic.Int32
		resp, err := hedging.Send(ctx, connectionOf(kv), endpointsOf(kv), hedging.DefaultDelay, func(ctx context.Context) (*clientv3.TxnResponse, error) {
			copies.Add(1)
			return t.commit(ctx, kv)
		})
		return resp, copies.Load() > 1, err
	}
}

func (s *Session) sendUntilAnswered(ctx context.Context, t transaction) (resp *clientv3.TxnResponse, repeated bool, err error) {
	send := sendHedged(s.client)
	if s.attached {
		return send(ctx, t)
	}
	err = s.untilAnswered(ctx, func(ctx context.Context) (err error) {
		var copied bool
		resp, copied, err = send(ctx, t)
		repeated = repeated || copied || storeerr.IsTransient(err) && storeerr.MayHaveApplied(err)
		return err
	})
	return resp, repeated, err
}

// hedged commits a transaction that is safe to repeat, as one hedged try.
func (s *Session) hedged(ctx context.Context, t transaction) (*clientv3.TxnResponse, error) {
	return hedge(ctx, s, func(ctx context.Context, _ bool) (*clientv3.TxnResponse, error) { return t.commit(ctx, s.client) })
}

// hedgedGet is one hedged try of a read. Use it where a try has several requests: with as many requests as endpoints,
// each try would reach the member that hangs.
func (s *Session) hedgedGet(ctx context.Context, key string, opts ...clientv3.OpOption) (*clientv3.GetResponse, error) {
	return hedge(ctx, s, func(ctx context.Context, _ bool) (*clientv3.GetResponse, error) {
		return s.client.Get(ctx, key, opts...)
	})
}

// transact commits a transaction that is safe to repeat, until it is answered.
func (s *Session) transact(ctx context.Context, when []clientv3.Cmp, then, otherwise []clientv3.Op) (resp *clientv3.TxnResponse, err error) {
	t := transaction{when, then, otherwise}
	if s.attached && s.lease == clientv3.NoLease { // it holds nothing that a late copy could harm
		resp, _, err = sendHedged(s.client)(ctx, t)
		return resp, err
	}
	send := func(ctx context.Context, _ bool) (*clientv3.TxnResponse, error) { return t.commit(ctx, s.client) }
	err = s.retry(ctx, func(ctx context.Context) (err error) {
		free := t.onlyReads() // the first copy of a read costs the store little
		resp, err = hedgeIf(ctx, s, func() bool {
			allowed := free || s.budget.spend()
			free = false
			return allowed
		}, send)
		return err
	})
	return resp, err
}

// applyIf is transact with one condition, for a caller that needs only to know whether it held.
func (s *Session) applyIf(ctx context.Context, when clientv3.Cmp, then ...clientv3.Op) (applied bool, err error) {
	resp, err := s.transact(ctx, []clientv3.Cmp{when}, then, nil)
	return err == nil && resp.Succeeded, err
}

// applyHedged is applyIf with hedged tries, and several conditions.
func (s *Session) applyHedged(ctx context.Context, when []clientv3.Cmp, then ...clientv3.Op) (applied bool, err error) {
	err = s.retry(ctx, func(ctx context.Context) error {
		resp, err := s.hedged(ctx, transaction{when: when, then: then})
		applied = err == nil && resp.Succeeded
		return err
	})
	return applied, err
}

// reader is Session.read or entry.read.
type reader = func(context.Context, ...clientv3.Op) (*clientv3.TxnResponse, error)

// read performs reads in one snapshot.
func (s *Session) read(ctx context.Context, reads ...clientv3.Op) (*clientv3.TxnResponse, error) {
	return s.transact(ctx, nil, reads, nil)
}

// get reads one key; nil means that it does not exist.
func (s *Session) get(ctx context.Context, key string) (*mvccpb.KeyValue, error) {
	resp, err := s.read(ctx, clientv3.OpGet(key))
	if err != nil {
		return nil, err
	}
	return keyOf(resp, 0), nil
}

// put returns the put of a key that ends with the session.
func (s *Session) put(key, value string) clientv3.Op {
	return clientv3.OpPut(key, value, clientv3.WithLease(s.lease))
}

// putDelayed is put for a key to which the session's lock delay applies.
func (s *Session) putDelayed(key, value string) []clientv3.Op {
	if s.delayLease == clientv3.NoLease {
		return []clientv3.Op{s.put(key, value)}
	}
	return []clientv3.Op{s.put(key, value), clientv3.OpPut(key+delaySuffix, value, clientv3.WithLease(s.delayLease))}
}

// createdAt compares the create revision of a key.
func createdAt(key string, revision int64) clientv3.Cmp {
	return clientv3.Compare(clientv3.CreateRevision(key), "=", revision)
}

// absent compares that a key does not exist.
func absent(key string) clientv3.Cmp { return createdAt(key, 0) }

// modifiedAt compares the mod revision of a key; 0 means that the key does not exist.
func modifiedAt(key string, revision int64) clientv3.Cmp {
	return clientv3.Compare(clientv3.ModRevision(key), "=", revision)
}

// unchanged compares that the key has not changed since kv was read.
func unchanged(kv *mvccpb.KeyValue) clientv3.Cmp { return modifiedAt(string(kv.Key), kv.ModRevision) }

// keyOf returns the first key that the i-th response of a transaction found, or nil.
func keyOf(resp *clientv3.TxnResponse, i int) *mvccpb.KeyValue { return firstOf(resp.Responses[i:]) }

func firstOf(answers []*pb.ResponseOp) *mvccpb.KeyValue {
	if len(answers) == 0 || len(answers[0].GetResponseRange().GetKvs()) == 0 {
		return nil
	}
	return answers[0].GetResponseRange().GetKvs()[0]
}

// deletePrefixes returns the deletions of keys and of the keys below them.
func deletePrefixes(keys ...string) (ops []clientv3.Op) {
	for _, key := range keys {
		ops = append(ops, clientv3.OpDelete(key, clientv3.WithPrefix()))
	}
	return ops
}
