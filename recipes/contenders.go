package recipes

import (
	"context"
	"slices"
	"strconv"
	"strings"

	"go.etcd.io/etcd/api/v3/mvccpb"
	clientv3 "go.etcd.io/etcd/client/v3"
)

// etcd's own library waits for every key below <name>/. But programs also name a lock after the data that it protects. So
// a lock or an election in both layouts waits there only for contenders: keys that are named after their own lease.

// leasesInKey returns the leases after which a key below path may be named. Most libraries for etcd write the lease in
// hexadecimal, and some in decimal. A lease whose ID the client has chosen can be negative.
func leasesInKey(path, key string) (leases []int64) {
	digits := strings.TrimSuffix(strings.TrimPrefix(key, path), readSuffix)
	if dash := strings.LastIndexByte(digits, '-'); dash > 0 && isAttemptID(digits[dash+1:]) {
		digits = digits[:dash]
	}
	for _, base := range []int{16, 10} {
		if lease, err := strconv.ParseInt(digits, base, 64); err == nil {
			leases = append(leases, lease)
		}
	}
	return leases
}

// isContender reports whether a key holds or waits in the queue below path. kv must have been read with its value.
func isContender(path string, kv *mvccpb.KeyValue) bool {
	return kv.Lease != 0 && slices.Contains(leasesInKey(path, string(kv.Key)), kv.Lease)
}

// readContenders returns the contenders among keys that were read without values, in the same order. Such a read omits
// the leases too. So it reads the keys whose names fit again, as of the revision at; 0 means now.
func readContenders(ctx context.Context, read reader, path string, keys []*mvccpb.KeyValue, at int64) (found []*mvccpb.KeyValue, err error) {
	var gets []clientv3.Op
	for _, kv := range keys {
		if key := string(kv.Key); len(leasesInKey(path, key)) > 0 {
			gets = append(gets, clientv3.OpGet(key, clientv3.WithRev(at)))
		}
	}
	for some := range slices.Chunk(gets, readsPerTxn) {
		resp, err := read(ctx, some...)
		if err != nil {
			return nil, err
		}
		for i := range some {
			if kv := keyOf(resp, i); kv != nil && isContender(path, kv) {
				found = append(found, kv)
			}
		}
	}
	return found, nil
}

// readAllContenders returns the contenders below path as of a revision, as far as readEtcdQueue reads.
func readAllContenders(ctx context.Context, read reader, path string, at int64) ([]*mvccpb.KeyValue, error) {
	keys, _, err := readEtcdQueue(ctx, read, path, at, 0, func([]*mvccpb.KeyValue) bool { return false })
	if err != nil {
		return nil, err
	}
	return readContenders(ctx, read, path, keys, at)
}
