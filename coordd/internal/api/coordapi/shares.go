package coordapi

import (
	"context"
	"errors"
	"maps"
	"slices"
	"strings"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/coordd/coordd/coordd/internal/api/rpc"
	"github.com/coordd/coordd/kvcore"
	"github.com/coordd/coordd/proto/coordv1"
	"github.com/coordd/coordd/recipes"
	"github.com/coordd/coordd/recipes/admin"
	"github.com/coordd/coordd/recipes/retry"
)

const (
	// workersLock is the lock below a shared name that each worker of recipes.Share holds.
	workersLock = "workers"
	// shardMoveTime is longer than a shard is free when it moves to another worker, even in a quick deploy.
	shardMoveTime = 3 * time.Second
	// unownedPoll is how often a sample checks whether a free shard has got an owner. A worker keeps a shard for longer.
	unownedPoll = 300 * time.Millisecond
	// maxReadShards limits the shards of all names in one sample or view. A single small key can claim 1,024 of them, so the
	// limit on the bytes that are read does not bound the memory.
	maxReadShards = 1 << 18
)

var errTooManyShards = errors.New("coordapi: the shared names have too many shards")

// sharedName returns "mail" for the lock "mail/workers". Only recipes.ReadShare can tell whether that name really has workers.
func sharedName(lock string) (name string, ok bool) {
	return strings.CutSuffix(lock, "/"+workersLock)
}

// readShares returns the states of those names that have workers. After an error, it returns the states that it has read so far.
func readShares(ctx context.Context, client *clientv3.Client, names []string) (map[string]recipes.ShareState, error) {
	states, shards := map[string]recipes.ShareState{}, 0
	for _, name := range names {
		state, err := recipes.ReadShare(ctx, client, name)
		if err != nil {
			return states, err
		}
		if shards += state.Shards; shards > maxReadShards {
			return states, errTooManyShards
		}
		if state.Shards > 0 {
			states[name] = state
		}
	}
	return states, nil
}

// countUnownedShards counts the shards of these names that stay without an owner for shardMoveTime. During a long deploy, some
// shard is moving at almost every moment, and the same one may move again and again.
func (s *service) countUnownedShards(ctx context.Context, names []string) (n int, err error) {
	unowned, err := s.readUnowned(ctx, names)
	if err != nil {
		return 0, err
	}

	for waited := time.Duration(0); waited < shardMoveTime && len(unowned) > 0; waited += unownedPoll {
		if !retry.Sleep(ctx, unownedPoll) {
			return 0, ctx.Err()
		}
		now, err := s.readUnowned(ctx, slices.Collect(maps.Keys(unowned)))
		if err != nil {
			return 0, err
		}

		for name, before := range unowned {
			unowned[name] = slices.DeleteFunc(before, func(shard int) bool {
				_, isStillUnowned := slices.BinarySearch(now[name], shard)
				return !isStillUnowned
			})
		}
		maps.DeleteFunc(unowned, func(_ string, shards []int) bool { return len(shards) == 0 })
	}

	for _, shards := range unowned {
		n += len(shards)
	}
	return n, nil
}

// readUnowned returns the shards without an owner, for those names that have any.
func (s *service) readUnowned(ctx context.Context, names []string) (map[string][]int, error) {
	client := s.storeClient(ctx, kvcore.ReadOptions{Budget: rpc.BudgetOf(maxLockScanBytes, errScanTooLarge)})
	defer client.Close()
	states, err := readShares(ctx, client, names)
	if err != nil {
		return nil, err
	}

	unowned := map[string][]int{}
	for name, state := range states {
		if len(state.Unowned) > 0 {
			unowned[name] = state.Unowned
		}
	}
	return unowned, nil
}

// addShares adds the summary of each shared name to the listing of its workers. If there are too many, the remaining names get
// no summary, and the view still has the lock of each shard.
func addShares(ctx context.Context, client *clientv3.Client, locks []admin.Listing, view contenderView) error {
	listings := map[string]*coordv1.Listing{} // by shared name
	for _, lock := range locks {
		name, ok := sharedName(lock.Name)
		if !ok {
			continue
		}

		// The path decides who may read the summary, so a path that only decodes to the same name must not get it.
		ofPath := admin.KindListing{Kind: admin.Locks, Prefixes: []string{lock.Path + "/"}}
		if listing := view.listings[lock.Path]; listing != nil && ofPath.Covers(lock.Name) {
			listings[name] = listing
		}
	}

	states, err := readShares(ctx, client, slices.Sorted(maps.Keys(listings)))
	for name, state := range states {
		listings[name].Share = shownShare(state)
	}
	if errors.Is(err, errTooManyContenders) || errors.Is(err, errTooManyShards) {
		return nil
	}
	return err
}

func shownShare(state recipes.ShareState) *coordv1.Share {
	share := &coordv1.Share{Shards: int32(state.Shards), Unowned: shownShards(state.Unowned)}
	for _, w := range state.Workers[:min(len(state.Workers), maxShownContenders)] {
		share.Workers = append(share.Workers, &coordv1.ShareWorker{
			Identity: w.Holder.Identity, Host: w.Holder.Host, Shards: shownShards(w.Shards), Stopping: w.Stopping,
		})
	}
	return share
}

func shownShards(shards []int) (shown []int32) {
	for _, shard := range shards {
		shown = append(shown, int32(shard))
	}
	return shown
}
