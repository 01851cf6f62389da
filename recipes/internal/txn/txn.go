// Package txn builds transactions, reads their answers, and sends requests for callers that have no session.
package txn

import (
	"context"
	"slices"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/mvccpb"
	clientv3 "go.etcd.io/etcd/client/v3"
)

// Txn is an If, Then and Else of etcd.
type Txn struct {
	If         []clientv3.Cmp
	Then, Else []clientv3.Op

	// Urgent marks a transaction that finishes work, or that others wait for. A session does not limit its hedged copies.
	Urgent bool
}

// Commit sends t once. The answer is linearizable.
func (t Txn) Commit(ctx context.Context, kv clientv3.KV) (*clientv3.TxnResponse, error) {
	if len(t.Then)+len(t.Else) == 0 && len(t.If) > 0 {
		// An etcd member answers from its own state unless an operation asks for more, so comparisons alone may be stale.
		t.Then = []clientv3.Op{clientv3.OpGet(string(t.If[0].KeyBytes()), clientv3.WithCountOnly())}
	}
	return kv.Txn(ctx).If(t.If...).Then(t.Then...).Else(t.Else...).Commit()
}

// OnlyReads reports whether neither branch of t changes the store.
func (t Txn) OnlyReads() bool {
	writes := func(op clientv3.Op) bool { return !op.IsGet() }
	return !slices.ContainsFunc(t.Then, writes) && !slices.ContainsFunc(t.Else, writes)
}

// When returns the transaction that applies ops if a condition holds.
func When(condition clientv3.Cmp, ops ...clientv3.Op) Txn {
	return Txn{If: []clientv3.Cmp{condition}, Then: ops}
}

// Urgent returns the urgent transaction that applies ops if all conditions hold.
func Urgent(conditions []clientv3.Cmp, ops ...clientv3.Op) Txn {
	return Txn{If: conditions, Then: ops, Urgent: true}
}

// Applied reduces the result of a commit to whether its conditions held.
func Applied(resp *clientv3.TxnResponse, err error) (bool, error) {
	return err == nil && resp.Succeeded, err
}

// Exists compares that a key exists.
func Exists(key string) clientv3.Cmp { return clientv3.Compare(clientv3.CreateRevision(key), ">", 0) }

// Absent compares that a key does not exist.
func Absent(key string) clientv3.Cmp { return CreatedAt(key, 0) }

// CreatedAt compares the create revision of a key.
func CreatedAt(key string, revision int64) clientv3.Cmp {
	c := clientv3.CreateRevision(key) // its result is "equal"; clientv3.Compare would copy it to say so
	c.GetCompare().TargetUnion = &pb.Compare_CreateRevision{CreateRevision: revision}
	return c
}

// NoneBelow compares that no key has a prefix.
func NoneBelow(prefix string) clientv3.Cmp {
	c := Absent(prefix)
	c.GetCompare().RangeEnd = []byte(clientv3.GetPrefixRangeEnd(prefix))
	return c
}

// ModifiedAt compares the mod revision of a key; 0 means that the key does not exist.
func ModifiedAt(key string, revision int64) clientv3.Cmp {
	return clientv3.Compare(clientv3.ModRevision(key), "=", revision)
}

// Unchanged compares that the key has not changed since kv was read.
func Unchanged(kv *mvccpb.KeyValue) clientv3.Cmp { return ModifiedAt(string(kv.Key), kv.ModRevision) }

// DeletePrefix returns the deletion of a key, which is not empty, and of the keys below it.
func DeletePrefix(key string, opts ...clientv3.OpOption) clientv3.Op {
	// With clientv3.WithPrefix, OpDelete would build one more Op to check its options.
	return clientv3.OpDelete(key, append(opts, clientv3.WithRange(clientv3.GetPrefixRangeEnd(key)))...)
}

// DeletePrefixes returns DeletePrefix for each key.
func DeletePrefixes(keys ...string) (ops []clientv3.Op) {
	for _, key := range keys {
		ops = append(ops, DeletePrefix(key))
	}
	return ops
}

// Key returns the first key that the i-th response of a transaction found, or nil.
func Key(resp *clientv3.TxnResponse, i int) *mvccpb.KeyValue { return First(resp.Responses[i:]) }

// First returns the first key that the first of some answers has found, or nil.
func First(answers []*pb.ResponseOp) *mvccpb.KeyValue {
	if len(answers) == 0 || len(answers[0].GetResponseRange().GetKvs()) == 0 {
		return nil
	}
	return answers[0].GetResponseRange().GetKvs()[0]
}
