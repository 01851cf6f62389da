package kv

import (
	"context"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/coordd/coordd/recipes/retry"
)

// progressInterval is well below the history that a busy store keeps.
const progressInterval = 5 * time.Second

// requestProgress asks for progress notifications until ctx ends. ctx must be that of the watch.
//
// After a lost connection, a watch continues at the last revision that it was told of. Without these notifications, that is
// its last event, which a busy store may have compacted long ago.
func requestProgress(ctx context.Context, w clientv3.Watcher) {
	for retry.Sleep(ctx, progressInterval) {
		_ = w.RequestProgress(ctx) // the watch reports a broken stream itself
	}
}
