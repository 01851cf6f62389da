package agent

import (
	"context"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	clientv3 "go.etcd.io/etcd/client/v3"
	"google.golang.org/grpc"
	"google.golang.org/grpc/status"

	"github.com/coordd/coordd/e2e/testenv"
	"github.com/coordd/coordd/locksmith/slots"
	"github.com/coordd/coordd/recipes"
	"github.com/coordd/coordd/recipes/coordtest"
	"github.com/coordd/coordd/recipes/retry"
)

// bottleneck makes a store slow. It serves one request after another, also those whose client has given up. If too many wait, further
// ones get no answer.
type bottleneck struct {
	each time.Duration // 0: there is no bottleneck

	mu        sync.Mutex
	busyUntil time.Time
}

func (b *bottleneck) intercept(
	ctx context.Context, method string, request, reply any, conn *grpc.ClientConn, invoke grpc.UnaryInvoker, opts ...grpc.CallOption,
) error {
	if b.each > 0 && !retry.Sleep(ctx, b.enqueue()) {
		return status.FromContextError(ctx.Err()).Err()
	}
	return invoke(ctx, method, request, reply, conn, opts...)
}

func (b *bottleneck) enqueue() (wait time.Duration) {
	const maxWait = 10 * time.Second
	b.mu.Lock()
	defer b.mu.Unlock()
	if wait = max(0, time.Until(b.busyUntil)) + b.each; wait > maxWait {
		return time.Minute
	}
	b.busyUntil = time.Now().Add(wait)
	return wait
}

// TestOverloadEnds: all machines come back at once to a store that can serve each of them one request in two seconds. For 5,000
// machines, that would be 2,500 requests a second.
func TestOverloadEnds(t *testing.T) {
	testenv.Long(t)
	t.Parallel()
	const n = 30
	webhook := startWebhook(t)
	synctest.Test(t, func(t *testing.T) {
		server := coordtest.Start(t)
		c := &crowd{TB: t, webhook: webhook, bottleneck: bottleneck{each: 2 * time.Second / n}, configure: func(int) clientv3.Config {
			config := server.NewLine().Config()
			config.Endpoints = slices.Repeat(config.Endpoints, 3) // so that clients hedge
			return config
		}}
		c.start(n)
		server.Pause()
		time.Sleep(2 * time.Minute)
		server.Resume()
		time.Sleep(time.Second)                  // the old leases end
		limit := time.Now().Add(3 * time.Minute) // then the monitor takes silent machines for missing
		c.await("come back", func() bool {
			fleet, err := c.group.Snapshot(c.Context())
			testenv.Must(c, err)
			absent := fleet.Absent(crowdGroup)
			if time.Now().After(limit) || slices.ContainsFunc(absent, func(a slots.Absence) bool { return a.Missing }) {
				c.Fatalf("these living machines are silent or missing: %+v", absent)
			}
			return len(absent) == 0
		})
	})
}

// TestReportComesFirst: once its status has ended, a machine asks for nothing but a new session, and has no watch that its client
// would resume. That includes its monitor and its notifier. The outage begins at each of the first requests of a step in the queue.
func TestReportComesFirst(t *testing.T) {
	testenv.Long(t)
	t.Parallel()
	const requests = 6
	for request := int64(1); request <= requests; request++ {
		t.Run(fmt.Sprint("outage from request ", request), func(t *testing.T) { reportComesFirst(t, request) })
	}
}

func reportComesFirst(t *testing.T, firstUnanswered int64) {
	const n = crowdZones + 1
	webhook := startWebhook(t)
	synctest.Test(t, func(t *testing.T) {
		server := coordtest.Start(t)
		var others sync.Map // requests besides the first of a session, by their text
		var countdown atomic.Int64
		paused := make(chan struct{})
		onCall := func(ctx context.Context, method string, request, reply any, conn *grpc.ClientConn, invoke grpc.UnaryInvoker, opts ...grpc.CallOption) error {
			if read, _ := request.(*pb.RangeRequest); string(read.GetKey()) != recipes.EpochKey {
				others.Store(fmt.Sprint(method, " ", request), true)
			}
			return invoke(ctx, method, request, reply, conn, opts...)
		}
		onCanaryCall := func(ctx context.Context, method string, request, reply any, conn *grpc.ClientConn, invoke grpc.UnaryInvoker, opts ...grpc.CallOption) error {
			if countdown.Add(-1) == 0 {
				server.Pause()
				close(paused)
			}
			return invoke(ctx, method, request, reply, conn, opts...)
		}
		c := &crowd{TB: t, webhook: webhook, configure: func(machine int) clientv3.Config {
			config := server.NewLine().Config()
			config.DialOptions = append(config.DialOptions, grpc.WithChainUnaryInterceptor(onCall))
			if machine == 1 { // machine 0 also makes the requests of the monitor
				config.DialOptions = append(config.DialOptions, grpc.WithChainUnaryInterceptor(onCanaryCall))
			}
			return config
		}}
		c.start(n)
		testenv.Must(c, c.group.Pause(c.Context(), slots.Pause{By: "ann", Since: time.Now()}))
		c.startRollout() // the canaries wait in the queue, and the other machine for them
		time.Sleep(time.Minute)
		synctest.Wait() // between two steps
		countdown.Store(firstUnanswered)
		<-paused
		time.Sleep(2 * time.Minute)
		others.Clear()
		time.Sleep(2 * time.Minute)
		for request := range others.Range {
			t.Errorf("before its report, a machine sends %s", request)
		}
		for key := range c.watches.Range {
			t.Errorf("before its report, a machine watches %s", *key.(*string))
		}
		server.Resume()
		c.await("been resumed", func() bool { return c.group.Resume(c.Context(), "ann", time.Now()) == nil })
		c.await("rebooted", func() bool { return c.reboots() > crowdZones })
	})
}
