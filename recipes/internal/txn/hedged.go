package txn

import (
	"context"
	"errors"
	"fmt"
	"sync/atomic"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	clientv3 "go.etcd.io/etcd/client/v3"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/connectivity"
	"google.golang.org/grpc/status"

	"github.com/coordd/coordd/proto/reserved"
	"github.com/coordd/coordd/proto/storeerr"
	"github.com/coordd/coordd/recipes/internal/hedging"
	"github.com/coordd/coordd/recipes/retry"
)

// Sender commits a transaction that is safe to repeat. repeated reports that an earlier copy may have been applied.
type Sender func(context.Context, Txn) (resp *clientv3.TxnResponse, repeated bool, err error)

// Reader performs reads in one snapshot.
type Reader = func(context.Context, ...clientv3.Op) (*clientv3.TxnResponse, error)

// Hedge calls send, and again while a member of kv's store does not answer. It returns the first answer.
func Hedge[T any](ctx context.Context, kv clientv3.KV, send func(context.Context) (T, error)) (T, error) {
	return hedging.Send(ctx, connectionOf(kv), Endpoints(kv), hedging.DefaultDelay, send)
}

// Hedged returns the Sender that uses Hedge.
func Hedged(kv clientv3.KV) Sender {
	return func(ctx context.Context, t Txn) (*clientv3.TxnResponse, bool, error) {
		var copies atomic.Int32
		resp, err := Hedge(ctx, kv, func(ctx context.Context) (*clientv3.TxnResponse, error) {
			copies.Add(1)
			return t.Commit(ctx, kv)
		})
		return resp, copies.Load() > 1, err
	}
}

// IsDenied reports whether no role of the user permits a request.
func IsDenied(err error) bool { return storeerr.KindOf(err) == storeerr.Denied }

// connectionOf returns the connection of kv, or nil if that is unknown.
func connectionOf(kv clientv3.KV) *grpc.ClientConn {
	if c, ok := kv.(*clientv3.Client); ok {
		return c.ActiveConnection()
	}
	return nil
}

// Endpoints returns how many endpoints the requests of kv can reach; 1 if that is unknown.
func Endpoints(kv clientv3.KV) int {
	if c, ok := kv.(*clientv3.Client); ok && c.ActiveConnection() != nil {
		return len(c.Endpoints())
	}
	return 1
}

// Pause waits for d. If ctx ends before, it returns why.
func Pause(ctx context.Context, client *clientv3.Client, d time.Duration) error {
	if retry.Sleep(ctx, d) {
		return nil
	}
	return Explain(client, context.Cause(ctx))
}

// dialErrorTimeout limits the request that finds out why there is no connection.
const dialErrorTimeout = 50 * time.Millisecond

// Explain adds to a timeout error why there is no connection: etcd's client retries without reporting the reason.
func Explain(client *clientv3.Client, err error) error {
	conn := client.ActiveConnection()
	if conn == nil || conn.GetState() == connectivity.Ready || !errors.Is(err, context.DeadlineExceeded) {
		return err
	}

	ctx, cancel := context.WithTimeout(context.Background(), dialErrorTimeout)
	defer cancel()
	_, why := pb.NewKVClient(conn).Range(ctx, &pb.RangeRequest{Key: []byte(reserved.Epoch), Serializable: true})
	if status.Code(why) != codes.Unavailable {
		return err
	}
	return fmt.Errorf("%w: %s", err, status.Convert(why).Message())
}
