package txn

import (
	"context"
	"slices"
	"sync/atomic"
	"time"

	"go.etcd.io/etcd/api/v3/mvccpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/coordd/coordd/proto/storeerr"
	"github.com/coordd/coordd/recipes/internal/hedging"
)

// Reads is a KV whose Get is hedged, for one call without a session. A list can need thousands of reads, and a third
// of them reach the member that is degraded. So the delay follows how long the last answer took.
type Reads struct {
	clientv3.KV
	endpoints int
	delay     atomic.Int64 // a time.Duration
}

// NewReads returns kv itself if it is hedged already.
func NewReads(kv clientv3.KV) *Reads {
	if h, ok := kv.(*Reads); ok {
		return h
	}
	h := &Reads{KV: kv, endpoints: Endpoints(kv)}
	h.delay.Store(int64(hedging.DefaultDelay))
	return h
}

// Get is the hedged Get of the KV.
func (h *Reads) Get(ctx context.Context, key string, opts ...clientv3.OpOption) (*clientv3.GetResponse, error) {
	return HedgeRead(ctx, h, func(ctx context.Context) (*clientv3.GetResponse, error) { return h.KV.Get(ctx, key, opts...) })
}

// Read is a Reader.
func (h *Reads) Read(ctx context.Context, reads ...clientv3.Op) (*clientv3.TxnResponse, error) {
	return HedgeRead(ctx, h, func(ctx context.Context) (*clientv3.TxnResponse, error) { return h.Txn(ctx).Then(reads...).Commit() })
}

// HedgeRead hedges any other read as h hedges its own.
func HedgeRead[T any](ctx context.Context, h *Reads, read func(context.Context) (T, error)) (T, error) {
	return hedging.Send(ctx, connectionOf(h.KV), h.endpoints, time.Duration(h.delay.Load()), func(ctx context.Context) (T, error) {
		sent := time.Now()
		answer, err := read(ctx)
		if err == nil {
			h.delay.Store(int64(min(max(4*time.Since(sent), hedging.MinDelay), hedging.MaxDelay)))
		}
		return answer, err
	})
}

// maxRestarts bounds RestartIfCompacted, because reads that take longer than the store keeps its history never succeed.
const maxRestarts = 3

// RestartIfCompacted calls read, which reads the present and then more at that revision. It calls read again if the store
// has compacted the revision in between.
func RestartIfCompacted(read func() error) error {
	for restarts := 0; ; restarts++ {
		err := read()
		if !storeerr.Is(err, rpctypes.ErrCompacted) || restarts == maxRestarts {
			return err
		}
	}
}

// MaxOps bounds our transactions. It is below the 128 operations that a store accepts in a transaction by default.
const MaxOps = 100

// ReadKeys returns those of the keys that exist at a revision, in the same order. The revision 0 means now.
func ReadKeys(ctx context.Context, read Reader, keys []string, at int64) (found []*mvccpb.KeyValue, err error) {
	for some := range slices.Chunk(keys, MaxOps) {
		var gets []clientv3.Op
		for _, key := range some {
			gets = append(gets, clientv3.OpGet(key, clientv3.WithRev(at)))
		}

		resp, err := read(ctx, gets...)
		if err != nil {
			return nil, err
		}
		for _, answer := range resp.Responses {
			found = append(found, answer.GetResponseRange().GetKvs()...)
		}
	}
	return found, nil
}

// ReadKey returns one key, or nil if it does not exist.
func ReadKey(ctx context.Context, read Reader, key string) (*mvccpb.KeyValue, error) {
	resp, err := read(ctx, clientv3.OpGet(key))
	if err != nil {
		return nil, err
	}
	return Key(resp, 0), nil
}
