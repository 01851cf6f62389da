package recipes

import (
	"context"

	"go.etcd.io/etcd/api/v3/mvccpb"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/coordd/coordd/recipes/internal/txn"
)

// flagKey is a key that is set while it has a value. set does that in two transactions: one creates the key without a
// value, and one puts the value if the key's revision is still the one that was read. A request whose reply was lost
// may arrive late or twice, after the key was cleared. Then the first transaction leaves an empty key, and the second
// finds another revision. A single put that compares only that there is no key would restore a cleared value.
type flagKey struct {
	session *Session
	key     string
}

// set returns the key with its value: the given one, or that of an earlier caller.
func (s flagKey) set(ctx context.Context, value string, opts ...clientv3.OpOption) (*mvccpb.KeyValue, error) {
	for {
		found, err := s.put(ctx, txn.Absent(s.key), "")
		if found != nil && len(found.Value) == 0 {
			found, err = s.put(ctx, txn.Unchanged(found), value, opts...)
		}
		if err != nil || len(found.GetValue()) > 0 {
			return found, err
		}
	}
}

// put puts the value if the condition holds, and returns the resulting key.
func (s flagKey) put(
	ctx context.Context, condition clientv3.Cmp, value string, opts ...clientv3.OpOption,
) (*mvccpb.KeyValue, error) {
	get := clientv3.OpGet(s.key)
	resp, err := s.session.store.commit(ctx, txn.Txn{
		If:   []clientv3.Cmp{condition},
		Then: []clientv3.Op{clientv3.OpPut(s.key, value, opts...), get},
		Else: []clientv3.Op{get},
	})
	if err != nil {
		return nil, err
	}
	return txn.Key(resp, len(resp.Responses)-1), nil
}

// clear deletes the key that it finds, with or without a value, and performs the operations in with. A set that is
// still on its way then finds another revision. A value that was set after clear began stays.
func (s flagKey) clear(ctx context.Context, with ...clientv3.Op) error {
	found, err := txn.ReadKey(ctx, s.session.store.read, s.key)
	if err != nil || found == nil {
		return err
	}
	_, err = s.session.store.commit(ctx, txn.When(txn.Unchanged(found), append(with, clientv3.OpDelete(s.key))...))
	return err
}
