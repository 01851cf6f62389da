package admin

import (
	"context"
	"errors"
	"fmt"
	"math"
	"strconv"
	"strings"
	"time"

	"go.etcd.io/etcd/api/v3/mvccpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/coordd/coordd/proto/storeerr"
	"github.com/coordd/coordd/recipes"
	"github.com/coordd/coordd/recipes/internal/epochs"
	"github.com/coordd/coordd/recipes/internal/scan"
	"github.com/coordd/coordd/recipes/internal/txn"
)

// ReadEpoch reads the epoch, linearizably, and the mod revision of its key, 0 if there is no key. A transaction that
// compares this mod revision commits only while the epoch is unchanged. It is an error if the value is not an epoch.
func ReadEpoch(ctx context.Context, kv clientv3.KV) (epoch uint64, modRevision int64, err error) {
	found, err := epochs.Read(ctx, kv, recipes.EpochKey)
	return found.Number, found.ModRevision, err
}

// BumpEpoch raises the epoch and returns it: the Unix time in microseconds or, if that is not greater, the old epoch
// plus one. So two clusters that are restored from one backup have different epochs. If the user may read all keys,
// BumpEpoch lists them and also raises the epochs of namespaces: the numbers in keys that end in recipes.EpochKey. After an
// error some epochs may have been raised, which does no harm. Sessions that began earlier keep the old epoch in their
// tokens.
func BumpEpoch(ctx context.Context, kv clientv3.KV) (uint64, error) {
	epoch, err := raiseEpoch(ctx, kv, recipes.EpochKey)
	if err != nil {
		return 0, err
	}

	// A namespace has its own epoch, below its prefix.
	below, err := epochsOfNamespaces(ctx, kv)
	if err != nil && !storeerr.Is(err, rpctypes.ErrPermissionDenied) {
		return 0, fmt.Errorf("recipes: look for the epochs of namespaces: %w", err)
	}

	for _, key := range below {
		if _, err := raiseEpoch(ctx, kv, key); err != nil && !errors.Is(err, epochs.ErrNoEpoch) {
			return 0, err
		}
	}
	return epoch, nil
}

// epochScanPage is how many keys BumpEpoch lists in one request.
const epochScanPage = 10_000

// epochsOfNamespaces returns the keys of the namespaces' epochs. It needs no snapshot, so after a compaction it continues at
// the present revision.
func epochsOfNamespaces(ctx context.Context, kv clientv3.KV) (found []string, err error) {
	var last string
	visit := func(kv *mvccpb.KeyValue) {
		last = string(kv.Key)
		if namespace, ok := strings.CutSuffix(last, recipes.EpochKey); ok && namespace != "" {
			found = append(found, last)
		}
	}

	for {
		_, err := scan.EachKey(ctx, kv, last+"\x00", 0, visit, clientv3.WithRange("\x00"), clientv3.WithKeysOnly(), clientv3.WithLimit(epochScanPage))
		if !storeerr.Is(err, rpctypes.ErrCompacted) {
			return found, err
		}
	}
}

func raiseEpoch(ctx context.Context, kv clientv3.KV, key string) (uint64, error) {
	for {
		old, err := epochs.Read(ctx, kv, key)
		if err != nil {
			return 0, err
		}
		if old.Number == math.MaxUint64 {
			return 0, fmt.Errorf("recipes: epoch %d is the last there is: put a lower one that was never in use into %s", old.Number, key)
		}

		epoch := max(old.Number+1, uint64(max(time.Now().UnixMicro(), 0)))
		resp, err := kv.Txn(ctx).
			If(txn.ModifiedAt(key, old.ModRevision)).
			Then(clientv3.OpPut(key, strconv.FormatUint(epoch, 10))).
			Commit()
		if err != nil {
			return 0, fmt.Errorf("recipes: raise the epoch: %w", err)
		}
		if resp.Succeeded {
			return epoch, nil
		}
	}
}
