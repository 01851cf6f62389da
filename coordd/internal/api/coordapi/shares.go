package coordapi

import (
	"context"
	"slices"
	"strings"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/coordd/coordd/coordd/internal/api/rpc"
	"github.com/coordd/coordd/kvcore"
	"github.com/coordd/coordd/proto/coordv1"
	"github.com/coordd/coordd/recipes"
	"github.com/coordd/coordd/recipes/retry"
)

const (
	// workersLock is the lock below a shared name that each worker of recipes.Share holds.
	workersLock = "workers"
	// shardMoveTime is longer than a shard is free when it moves to another worker, even in a quick deploy.
	shardMoveTime = 3 * time.Second
)

// sharedName returns "mail" for the lock "mail/workers". Only recipes.ReadShare can tell whether that name really has workers.
func sharedName(lock string) (name string, ok bool) {
	return strings.CutSuffix(lock, "/"+workersLock)
}

// countUnownedShards counts the shards of these names that have no owner, and still have none after shardMoveTime. During a long
// deploy, some shard is moving at almost every moment.
func (s *service) countUnownedShards(ctx context.Context, names []string) (n int, err error) {
	client := s.storeClient(ctx, kvcore.ReadOptions{Budget: rpc.BudgetOf(maxLockScanBytes, errScanTooLarge)})
	defer client.Close()

	var incomplete []recipes.ShareState
	for _, name := range names {
		state, err := recipes.ReadShare(ctx, client, name)
		if err != nil {
			return 0, err
		}
		if len(state.Unowned) > 0 {
			incomplete = append(incomplete, state)
		}
	}
	if len(incomplete) == 0 {
		return 0, nil
	}

	if !retry.Sleep(ctx, shardMoveTime) {
		return 0, ctx.Err()
	}
	for _, before := range incomplete {
		now, err := recipes.ReadShare(ctx, client, before.Name)
		if err != nil {
			return 0, err
		}
		for _, shard := range now.Unowned {
			if _, found := slices.BinarySearch(before.Unowned, shard); found {
				n++
			}
		}
	}
	return n, nil
}

// addShares adds the summary of each shared name to the listing of its workers.
func addShares(ctx context.Context, client *clientv3.Client, locks []recipes.Listing, view contenderView) error {
	for _, lock := range locks {
		name, ok := sharedName(lock.Name)
		if !ok || view.listings[lock.Path] == nil {
			continue
		}

		state, err := recipes.ReadShare(ctx, client, name)
		if err != nil {
			return err
		}
		if state.Shards > 0 {
			view.listings[lock.Path].Share = shownShare(state)
		}
	}
	return nil
}

func shownShare(state recipes.ShareState) *coordv1.Share {
	share := &coordv1.Share{Shards: int32(state.Shards), Unowned: shownShards(state.Unowned)} //nolint:gosec // at most 1,024
	for _, w := range state.Workers[:min(len(state.Workers), maxShownContenders)] {
		share.Workers = append(share.Workers, &coordv1.ShareWorker{
			Identity: w.Holder.Identity, Host: w.Holder.Host, Shards: shownShards(w.Shards), Stopping: w.Stopping,
		})
	}
	return share
}

func shownShards(shards []int) (shown []int32) {
	for _, shard := range shards {
		shown = append(shown, int32(shard)) //nolint:gosec // below 1,024
	}
	return shown
}
