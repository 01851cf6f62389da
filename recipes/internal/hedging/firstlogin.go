package hedging

import (
	"context"
	"sync"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc"
	"google.golang.org/protobuf/proto"
)

// firstLoginLasts is how long the first login is shared. A stream whose token has ended meanwhile fails, and gets a new token
// only afterwards. So this is less than the time until the first renewal of the shortest lease.
const firstLoginLasts = 250 * time.Millisecond

// ShareFirstLogin returns a dial option that answers the logins of one client with the token of its first one, for a moment.
// etcd's client logs in again for each stream, and each login is a commit. A request that fails ends the sharing, because
// the token may be the reason.
func ShareFirstLogin() grpc.DialOption {
	return grpc.WithChainUnaryInterceptor(new(firstLogin).intercept)
}

// firstLogin is the first successful login of a client.
type firstLogin struct {
	mu      sync.Mutex
	request proto.Message // nil before it
	answer  proto.Message
	until   time.Time
}

func (l *firstLogin) intercept(
	ctx context.Context, method string, request, reply any, conn *grpc.ClientConn, invoke grpc.UnaryInvoker, opts ...grpc.CallOption,
) error {
	who, isLogin := request.(*pb.AuthenticateRequest)
	token, _ := reply.(*pb.AuthenticateResponse)
	if isLogin && l.share(who, token) {
		return nil
	}

	if err := invoke(ctx, method, request, reply, conn, opts...); err != nil {
		l.end()
		return err
	}
	if isLogin {
		l.keep(who, token)
	}
	return nil
}

// share copies the first login's answer into token, if that login is recent and was for the same user and password.
func (l *firstLogin) share(who *pb.AuthenticateRequest, token *pb.AuthenticateResponse) bool {
	l.mu.Lock()
	defer l.mu.Unlock()

	if !time.Now().Before(l.until) || !proto.Equal(l.request, who) {
		return false
	}
	proto.Merge(token, l.answer)
	return true
}

// keep remembers a login if it is the first.
func (l *firstLogin) keep(who *pb.AuthenticateRequest, token *pb.AuthenticateResponse) {
	l.mu.Lock()
	defer l.mu.Unlock()

	if l.request == nil {
		l.request, l.answer, l.until = proto.Clone(who), proto.Clone(token), time.Now().Add(firstLoginLasts)
	}
}

func (l *firstLogin) end() {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.until = time.Time{}
}
