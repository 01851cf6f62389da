package recipes

import (
	"context"
	"slices"
	"sync"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	clientv3 "go.etcd.io/etcd/client/v3"
	"google.golang.org/grpc"
	"google.golang.org/protobuf/proto"

	"github.com/coordd/coordd/recipes/retry"
)

// etcd's client sends requests to its endpoints in turn, also to a member that is frozen or waits for its disk. No
// probe finds such a member: it can become degraded at any time, and in a quiet cluster it answers reads although its
// disk hangs. So requests are hedged: sent again while the first try is still unanswered.

// Delays between the tries of a hedged request. Each is twice the one before, up to the maximum.
const (
	minHedgeDelay     = 20 * time.Millisecond
	defaultHedgeDelay = 250 * time.Millisecond
	maxHedgeDelay     = 500 * time.Millisecond
)

// triesPerEndpoint bounds the tries of a hedged request without a session. One each is not enough, because the client's
// other requests take turns at the endpoints too.
const triesPerEndpoint = 3

// Hedge sends a request of your own so that no degraded member stops it. If the client has several endpoints, Hedge calls
// send again while earlier calls are unanswered, or when a member is unavailable or busy. It returns the first answer, after it
// has cancelled the other calls and they have returned.
//
// The request must be safe to repeat: the store can apply each copy, also after Hedge has returned.
func Hedge[T any](ctx context.Context, client *clientv3.Client, send func(context.Context) (T, error)) (T, error) {
	return hedgeOver(ctx, endpointsOf(client), defaultHedgeDelay, send)
}

// HedgeLogins returns a dial option for a client with a password and these endpoints. Such a client logs in when it is
// created and before each stream. With the option, no degraded member stops that.
func HedgeLogins(endpoints []string) grpc.DialOption {
	return grpc.WithChainUnaryInterceptor(func(
		ctx context.Context, method string, request, reply any, conn *grpc.ClientConn, invoke grpc.UnaryInvoker, opts ...grpc.CallOption,
	) error {
		token, isLogin := reply.(*pb.AuthenticateResponse)
		if !isLogin {
			return invoke(ctx, method, request, reply, conn, opts...)
		}
		opts = slices.DeleteFunc(slices.Clone(opts), isPeerOption) // all calls would write their member to one variable
		answer, err := hedgeOver(ctx, len(endpoints), defaultHedgeDelay, func(ctx context.Context) (*pb.AuthenticateResponse, error) {
			own := new(pb.AuthenticateResponse)
			return own, invoke(ctx, method, request, own, conn, opts...)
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

// endpointsOf returns at how many endpoints the requests of kv take turns; 1 if that is unknown.
func endpointsOf(kv clientv3.KV) int {
	if c, ok := kv.(*clientv3.Client); ok && c.ActiveConnection() != nil {
		return len(c.Endpoints())
	}
	return 1
}

// hedgeOver is Hedge for a number of endpoints. delay is the time until the second call.
func hedgeOver[T any](ctx context.Context, endpoints int, delay time.Duration, send func(context.Context) (T, error)) (T, error) {
	if endpoints < 2 {
		return send(ctx)
	}
	left := triesPerEndpoint*endpoints - 1
	another := func() bool {
		left--
		return left >= 0
	}
	for {
		value, err := race(ctx, delay, maxHedgeDelay, another, func(ctx context.Context, _ bool) (T, error) { return send(ctx) })
		if !isUnavailable(err) && !isTransientRefusal(err) || !another() || !retry.Sleep(ctx, minBackoff) {
			return value, err
		}
	}
}

// race calls send. While no call has answered, it calls it again after each delay if another allows that. The delay
// doubles up to maxDelay. race returns the first success or permanent error, or the last error if all calls have
// failed. It cancels the other calls and waits for them.
func race[T any](
	ctx context.Context, delay, maxDelay time.Duration, another func() bool, send func(ctx context.Context, first bool) (T, error),
) (T, error) {
	type answer struct {
		value T
		err   error
	}
	answers, decided := make(chan answer), make(chan struct{})
	var calls sync.WaitGroup
	defer calls.Wait()
	defer close(decided)
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	start := func(first bool) {
		calls.Go(func() {
			value, err := send(ctx, first)
			select {
			case answers <- answer{value, err}:
			case <-decided:
			}
		})
	}
	again := time.NewTimer(delay)
	defer again.Stop()
	start(true)
	for unanswered := 1; ; {
		select {
		case <-again.C:
			if another() {
				unanswered++
				start(false)
			}
			delay = min(2*delay, maxDelay)
			again.Reset(delay)
		case a := <-answers:
			unanswered--
			if a.err == nil || isPermanent(a.err) || unanswered == 0 {
				return a.value, a.err
			}
		}
	}
}

// hasSeveralEndpoints reports whether a request that is sent again can reach another member.
func (s *Session) hasSeveralEndpoints() bool { return !s.attached && endpointsOf(s.client) > 1 }

// hedgeDelay is the time between two tries of a session's hedged request. At least six fit into requestTimeout.
func (s *Session) hedgeDelay() time.Duration { return min(s.validity()/20, maxHedgeDelay) }

// hedge is one try of a renewal, or of a step that finishes work. These have no time to lose, so their copies have no limit.
func hedge[T any](ctx context.Context, s *Session, send func(ctx context.Context, first bool) (T, error)) (T, error) {
	return hedgeIf(ctx, s, func() bool { return true }, send)
}

// hedgeIf is hedge that sends a copy only if another allows it.
func hedgeIf[T any](ctx context.Context, s *Session, another func() bool, send func(ctx context.Context, first bool) (T, error)) (T, error) {
	if !s.hasSeveralEndpoints() {
		return send(ctx, true)
	}
	return race(ctx, s.hedgeDelay(), s.hedgeDelay(), another, send)
}

// maxRetryBudget is enough for a program that starts, acquires something and ends.
const maxRetryBudget = 16

// retryBudget limits how often a session repeats a request that could also wait for its timeout: each copy adds load to a
// store that is only slow. The budget begins full, and each renewal gives one repetition back.
type retryBudget struct {
	mu    sync.Mutex
	spent int
}

// spend reports whether a request may be repeated early, and counts that.
func (b *retryBudget) spend() bool {
	b.mu.Lock()
	defer b.mu.Unlock()
	if b.spent == maxRetryBudget {
		return false
	}
	b.spent++
	return true
}

func (b *retryBudget) refund() {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.spent = max(b.spent-1, 0)
}
