package recipes

import (
	"context"
	"slices"

	"go.etcd.io/etcd/api/v3/mvccpb"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/coordd/coordd/recipes/internal/keys"
	"github.com/coordd/coordd/recipes/internal/txn"
)

// readContenders returns the contenders among keys that were read without values, in the same order. Such a read omits
// the leases too. So it reads the keys whose names fit again, as of the revision at; 0 means now.
func readContenders(ctx context.Context, read txn.Reader, path string, candidates []*mvccpb.KeyValue, at int64) (found []*mvccpb.KeyValue, err error) {
	var gets []clientv3.Op
	for _, kv := range candidates {
		if key := string(kv.Key); len(keys.LeasesIn(path, key)) > 0 {
			gets = append(gets, clientv3.OpGet(key, clientv3.WithRev(at)))
		}
	}
	for some := range slices.Chunk(gets, txn.MaxReads) {
		resp, err := read(ctx, some...)
		if err != nil {
			return nil, err
		}
		for i := range some {
			if kv := txn.Key(resp, i); kv != nil && keys.IsContender(path, kv) {
				found = append(found, kv)
			}
		}
	}
	return found, nil
}

// readAllContenders returns the contenders below path as of a revision, as far as readEtcdQueue reads.
func readAllContenders(ctx context.Context, read txn.Reader, path string, at int64) ([]*mvccpb.KeyValue, error) {
	kvs, _, err := readEtcdQueue(ctx, read, path, at, 0, func([]*mvccpb.KeyValue) bool { return false })
	if err != nil {
		return nil, err
	}
	return readContenders(ctx, read, path, kvs, at)
}
