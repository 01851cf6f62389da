package recipes

import (
	"context"
	"sync/atomic"
	"testing"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
)

// The key is created without an answer, and then the user loses its permission for a while. So the denial of the removal
// does not mean that there is nothing to remove.
func TestDeniedRemovalOfAKeyThatExistsIsRepeated(t *testing.T) {
	onEachStore(t, func(f *fixture) {
		var faults faults
		m := f.mutex(openSession(f.T, dial(f, f.client.Endpoints()[0], faults.option()), 60), "one")
		ctx, giveUp := context.WithCancel(f.Context())
		defer giveUp()

		var denials atomic.Int32
		faults.set(func(ctx context.Context, req *pb.TxnRequest, send func(context.Context) error) error {
			if isRemoval(req) && denials.Add(1) <= 3 {
				return rpctypes.ErrGRPCPermissionDenied
			}
			err := send(ctx)
			if isEnqueue(req) && err == nil {
				giveUp()
				return status.Error(codes.Unavailable, "the answer is lost")
			}
			return err
		})

		if _, err := m.Lock(ctx); err == nil {
			f.Fatal("the caller that has left holds the lock")
		}
		f.awaitQueue(m, 0)
	})
}
