package recipes

import (
	"context"
	"sync/atomic"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/coordd/coordd/recipes/internal/hedging"
)

// hedgedReads is a KV whose Get is hedged, for one call without a session. A list can need thousands of reads, and a third
// of them reach the member that is degraded. So the delay follows how long the last answer took.
type hedgedReads struct {
	clientv3.KV
	endpoints int
	delay     atomic.Int64 // a time.Duration
}

// newHedgedReads returns kv itself if it is hedged already.
func newHedgedReads(kv clientv3.KV) *hedgedReads {
	if h, ok := kv.(*hedgedReads); ok {
		return h
	}
	h := &hedgedReads{KV: kv, endpoints: endpointsOf(kv)}
	h.delay.Store(int64(hedging.DefaultDelay))
	return h
}

// Get is the hedged Get of the KV.
func (h *hedgedReads) Get(ctx context.Context, key string, opts ...clientv3.OpOption) (*clientv3.GetResponse, error) {
	return hedgeRead(ctx, h, func(ctx context.Context) (*clientv3.GetResponse, error) { return h.KV.Get(ctx, key, opts...) })
}

// read is a reader.
func (h *hedgedReads) read(ctx context.Context, reads ...clientv3.Op) (*clientv3.TxnResponse, error) {
	return hedgeRead(ctx, h, func(ctx context.Context) (*clientv3.TxnResponse, error) { return h.Txn(ctx).Then(reads...).Commit() })
}

func hedgeRead[T any](ctx context.Context, h *hedgedReads, read func(context.Context) (T, error)) (T, error) {
	return hedging.Send(ctx, connectionOf(h.KV), h.endpoints, time.Duration(h.delay.Load()), func(ctx context.Context) (T, error) {
		sent := time.Now()
		answer, err := read(ctx)
		if err == nil {
			h.delay.Store(int64(min(max(4*time.Since(sent), hedging.MinDelay), hedging.MaxDelay)))
		}
		return answer, err
	})
}
