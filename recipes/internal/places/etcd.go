package places

import (
	"context"
	"slices"
	"strings"

	"go.etcd.io/etcd/api/v3/mvccpb"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/coordd/coordd/recipes/internal/keys"
	"github.com/coordd/coordd/recipes/internal/txn"
)

// FirstEtcdPage is how many keys of etcd's queue are read first. The same range also has data, and the keys of locks with
// longer names.
const FirstEtcdPage = 16

// LastEtcdPage bounds readEtcdKeysUntil: its pages double up to this size, so it reads about twice as many keys at most.
const LastEtcdPage = 8192

// ReadEtcdKeys reads the keys below a path in etcd's layout, without values, as of a revision; 0 means now. Of the keys below
// a longer name it returns some, but at least one. If the keys are too many, it stops early, and complete is false.
func ReadEtcdKeys(ctx context.Context, read txn.Reader, path string, at int64) (kvs []*mvccpb.KeyValue, complete bool, err error) {
	return readEtcdKeysUntil(ctx, read, path, at, 0, func([]*mvccpb.KeyValue) bool { return false })
}

// readEtcdKeysUntil is ReadEtcdKeys up to the create revision newest, where 0 means all. It also stops if the keys so far are enough.
func readEtcdKeysUntil(
	ctx context.Context, read txn.Reader, path string, at, newest int64, enough func([]*mvccpb.KeyValue) bool,
) (kvs []*mvccpb.KeyValue, complete bool, err error) {
	from := path
	for limit := int64(FirstEtcdPage); limit <= LastEtcdPage && !enough(kvs); limit *= 2 {
		resp, err := read(ctx, clientv3.OpGet(from, clientv3.WithRange(clientv3.GetPrefixRangeEnd(path)), clientv3.WithKeysOnly(),
			clientv3.WithLimit(limit), clientv3.WithRev(at), clientv3.WithMaxCreateRev(newest)))
		if err != nil {
			return nil, false, err
		}

		page := resp.Responses[0].GetResponseRange()
		kvs = append(kvs, page.GetKvs()...)
		if !page.GetMore() {
			return kvs, true, nil
		}

		// The next page skips the rest of a longer name.
		last := string(kvs[len(kvs)-1].Key)
		from = last + "\x00"
		if longer, _, isBelow := strings.Cut(last[len(path):], "/"); isBelow {
			from = clientv3.GetPrefixRangeEnd(keys.EtcdPath(path + longer))
		}
	}
	return kvs, false, nil
}

// ReadContenders returns the contenders among keys that were read without values, in the same order. Such a read omits
// the leases too. So it reads the keys whose names fit again, as of a revision; 0 means now.
func ReadContenders(ctx context.Context, read txn.Reader, path string, kvs []*mvccpb.KeyValue, at int64) ([]*mvccpb.KeyValue, error) {
	var fitting []string
	for _, kv := range kvs {
		if key := string(kv.Key); len(keys.LeasesIn(path, key)) > 0 {
			fitting = append(fitting, key)
		}
	}

	found, err := txn.ReadKeys(ctx, read, fitting, at)
	return slices.DeleteFunc(found, func(kv *mvccpb.KeyValue) bool { return !keys.IsContender(path, kv) }), err
}

// ReadAllContenders returns the contenders below a path as of a revision, as far as ReadEtcdKeys reads.
func ReadAllContenders(ctx context.Context, read txn.Reader, path string, at int64) ([]*mvccpb.KeyValue, error) {
	kvs, _, err := ReadEtcdKeys(ctx, read, path, at)
	if err != nil {
		return nil, err
	}
	return ReadContenders(ctx, read, path, kvs, at)
}

// OnlyEtcds removes the keys that cannot be places in etcd's layout.
func OnlyEtcds(kvs []*mvccpb.KeyValue) []*mvccpb.KeyValue {
	return slices.DeleteFunc(kvs, func(kv *mvccpb.KeyValue) bool { return !keys.IsEtcdKey(string(kv.Key), clientv3.LeaseID(kv.Lease)) })
}
