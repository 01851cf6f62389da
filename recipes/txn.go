package recipes

import (
	"context"

	"go.etcd.io/etcd/api/v3/mvccpb"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/coordd/coordd/proto/storeerr"
	"github.com/coordd/coordd/recipes/internal/keys"
	"github.com/coordd/coordd/recipes/internal/txn"
)

func (s *Session) sendUntilAnswered(ctx context.Context, t txn.Txn) (resp *clientv3.TxnResponse, repeated bool, err error) {
	send := txn.Hedged(s.client)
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
func (s *Session) hedged(ctx context.Context, t txn.Txn) (*clientv3.TxnResponse, error) {
	return hedge(ctx, s, func(ctx context.Context, _ bool) (*clientv3.TxnResponse, error) { return t.Commit(ctx, s.client) })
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
	t := txn.Txn{If: when, Then: then, Else: otherwise}
	if s.attached && s.lease == clientv3.NoLease { // it holds nothing that a late copy could harm
		resp, _, err = txn.Hedged(s.client)(ctx, t)
		return resp, err
	}
	send := func(ctx context.Context, _ bool) (*clientv3.TxnResponse, error) { return t.Commit(ctx, s.client) }
	err = s.retry(ctx, func(ctx context.Context) (err error) {
		free := t.OnlyReads() // the first copy of a read costs the store little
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
		resp, err := s.hedged(ctx, txn.Txn{If: when, Then: then})
		applied = err == nil && resp.Succeeded
		return err
	})
	return applied, err
}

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
	return txn.Key(resp, 0), nil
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
	return []clientv3.Op{s.put(key, value), clientv3.OpPut(key+keys.DelaySuffix, value, clientv3.WithLease(s.delayLease))}
}
