package hedging

import (
	"context"
	"slices"
	"sync"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"google.golang.org/grpc"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"

	"github.com/coordd/coordd/proto/storeerr"
)

// Logins returns a dial option that hedges the logins of a client with a number of endpoints.
func Logins(endpoints int) grpc.DialOption {
	var shared sharedLogins
	return grpc.WithChainUnaryInterceptor(func(
		ctx context.Context, method string, request, reply any, conn *grpc.ClientConn, invoke grpc.UnaryInvoker, opts ...grpc.CallOption,
	) error {
		token, isLogin := reply.(*pb.AuthenticateResponse)
		if !isLogin {
			return invoke(ctx, method, request, reply, conn, opts...)
		}
		opts = slices.DeleteFunc(slices.Clone(opts), isPeerOption) // all calls would write their member to one variable
		send := func(ctx context.Context) (*pb.AuthenticateResponse, error) {
			own := new(pb.AuthenticateResponse)
			return own, invoke(ctx, method, request, own, conn, opts...)
		}
		who, _ := request.(*pb.AuthenticateRequest)
		answer, err := shared.do(ctx, loginKey{conn, who.GetName(), who.GetPassword()}, func() (*pb.AuthenticateResponse, error) {
			return Send(ctx, conn, endpoints, DefaultDelay, send)
		})
		if err == nil {
			proto.Merge(token, answer)
		}
		return err
	})
}

func isPeerOption(o grpc.CallOption) bool {
	_, is := o.(grpc.PeerCallOption)
	return is
}

// sharedLogins lets calls that log in at the same time share one login. etcd's client logs in for each stream, and after an
// outage it opens all its streams at once.
type sharedLogins struct {
	running sync.Map // by loginKey: the *login
}

type loginKey struct {
	conn           *grpc.ClientConn
	user, password string
}

type login struct {
	done    chan struct{}
	answer  *pb.AuthenticateResponse // nil if it has failed
	refusal error                    // of the password, or nil
}

// do returns the answer to a login that is in progress, or calls send. It shares no error but a refusal of the password:
// others may be those of another caller's context.
func (s *sharedLogins) do(ctx context.Context, key loginKey, send func() (*pb.AuthenticateResponse, error)) (*pb.AuthenticateResponse, error) {
	own := &login{done: make(chan struct{})}
	for {
		other, isRunning := s.running.LoadOrStore(key, own)
		if !isRunning {
			break
		}
		select {
		case <-other.(*login).done:
		case <-ctx.Done():
			return nil, status.FromContextError(ctx.Err()).Err()
		}
		if other := other.(*login); other.answer != nil || other.refusal != nil {
			return other.answer, other.refusal
		}
	}
	defer close(own.done)
	defer s.running.Delete(key)
	answer, err := send()
	if err == nil {
		own.answer = answer
	} else if storeerr.Is(err, rpctypes.ErrAuthFailed) {
		own.refusal = err
	}
	return answer, err
}
