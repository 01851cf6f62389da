//go:build long

package harness

import (
	"context"
	"errors"
	"testing"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"google.golang.org/grpc"

	"github.com/coordd/coordd/e2e/internal/cluster"
	"github.com/coordd/coordd/e2e/testenv"
)

// TestRecorderAfterFailedLogin makes the login fail with which etcd's client opens a stream for watches. The recorder must
// get all events if the failure is transient, and must report any other.
func TestRecorderAfterFailedLogin(t *testing.T) {
	c := StartCluster(t, 1)

	failures := make(chan error, 1)
	failLogin := func(
		ctx context.Context, method string, req, reply any, conn *grpc.ClientConn, invoke grpc.UnaryInvoker, opts ...grpc.CallOption,
	) error {
		if method == pb.Auth_Authenticate_FullMethodName && len(failures) > 0 {
			return <-failures
		}
		return invoke(ctx, method, req, reply, conn, opts...)
	}
	config := cluster.Config(c.Endpoints()...)
	config.DialOptions = []grpc.DialOption{grpc.WithChainUnaryInterceptor(failLogin)}

	written := []event{{key: "k", value: "v", revision: Put(t, NewClient(t, c.Endpoints()...), "k", "v")}}
	followAfter := func(t *testing.T, failure error) ([]event, error) {
		client, r := Connect(t, config), new(recorder)
		failures <- failure
		err := r.follow(Context(t), client, "k", written[0].revision)
		if len(failures) > 0 {
			t.Fatal("the client did not log in for its watch")
		}
		return r.take(), err
	}

	for name, failure := range map[string]error{
		"stopped member": rpctypes.ErrGRPCStopped,
		"new leader":     rpctypes.ErrGRPCLeaderChanged,
	} {
		t.Run(name, func(t *testing.T) {
			seen, err := followAfter(t, failure)
			testenv.Must(t, err)
			testenv.Must(t, checkWatch(written, seen))
		})
	}

	t.Run("wrong password", func(t *testing.T) {
		if _, err := followAfter(t, rpctypes.ErrGRPCAuthFailed); !errors.Is(err, rpctypes.ErrAuthFailed) {
			t.Errorf("the watch ended with %v, want ErrAuthFailed", err)
		}
	})
}
