package recipes

import (
	"context"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/coordd/coordd/recipes/internal/txn"
)

// Client returns the client with which the session was opened. It is for coordd's own programs.
func (s *Session) Client() *clientv3.Client { return s.client }

// Host returns the name under which others see the session's machine. It is for coordd's own programs.
func (s *Session) Host() string { return s.host }

// Commit sends a transaction that is safe to repeat, until the store answers or ctx ends. It is for coordd's own programs.
func (s *Session) Commit(ctx context.Context, conditions []clientv3.Cmp, ops ...clientv3.Op) (resp *clientv3.TxnResponse, err error) {
	t := txn.Txn{If: conditions, Then: ops}
	if t.OnlyReads() {
		return s.transact(ctx, conditions, ops, nil)
	}
	err = s.retry(ctx, func(ctx context.Context) (err error) {
		resp, err = s.hedged(ctx, t)
		return err
	})
	return resp, err
}
