package slots

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"sync/atomic"
	"testing"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	clientv3 "go.etcd.io/etcd/client/v3"
	"google.golang.org/grpc"

	"github.com/coordd/coordd/coordd/coorddtest"
	"github.com/coordd/coordd/e2e/testenv"
)

// populate writes the statuses and the entries of machines, and queues those that want a reboot in their order.
func populate(t *testing.T, g *Group, all []Status) (queue []Request) {
	t.Helper()
	for some := range slices.Chunk(all, 40) {
		var ops []clientv3.Op
		for _, s := range some {
			s.Group = g.Name()
			entry, want := Machine{}.after(&s), s.Request()
			ops = append(ops, putJSON(g.entryKey(&entry), entry))
			if s.State != "crashed" {
				ops = append(ops, putJSON(g.agentKey(s.ID), s))
			}
			if s.State == "queued" {
				ops, queue = append(ops, putJSON(g.queueKey(want), Record{Request: want, Phase: Waiting})), append(queue, want)
			}
		}
		testenv.Must(t, g.write(t.Context(), "fill", ops...))
	}
	return queue
}

const front = 16 // machines of a queue in TestAgentsDecideLikePlans

// TestAgentsDecideLikePlans compares each machine's own decision, which reads as little as it can, with that on a whole snapshot.
func TestAgentsDecideLikePlans(t *testing.T) {
	t.Parallel()
	client := newClient(t, coorddtest.Start(t))
	granted := 0
	for seed := range testenv.Rounds[uint64](4, 12) {
		rng, g := rand.New(rand.NewPCG(seed, 0)), groupOf(client, fmt.Sprint("seed-", seed), "g")
		setPolicy(t, g, Policy{Max: at(3 + rng.IntN(4)), PerZone: 1 + rng.IntN(2), Zones: rng.IntN(4), IgnoreMissing: rng.IntN(2) != 0})
		var idle []Status
		for i := range 3 {
			idle = append(idle, Status{
				ID: fmt.Sprint("idle-", i), Zone: fmt.Sprint(rng.IntN(3)), Stage: min(1, rng.IntN(6)),
				State: []AgentState{"crashed", "closed"}[rng.IntN(2)], Wanted: []string{"", "a kernel"}[rng.IntN(2)],
			})
		}
		populate(t, g, idle)
		for i := range front + 12 { // most are of one zone, and come first
			enqueue(t, g, Request{ID: fmt.Sprint(i), Stage: 1, Zone: fmt.Sprint(i / (front + 2) * rng.IntN(4))})
		}
		newFakeMonitor(t, g).run(statusTTL)
		for range 2 {
			granted += compareDecisions(t, g)
		}
	}
	if granted == 0 {
		t.Error("no machine behind the first ones got a slot")
	}
}

// compareDecisions asks for a slot for the machines at both ends of the queue, and takes the first one that is granted. It returns
// how many are granted at the far end.
func compareDecisions(t *testing.T, g *Group) (granted int) {
	t.Helper()
	s, asks := snapshot(t, g), sibling(g, g.Name())
	asks.DryRun()
	turns, queue := s.Turns(g.Name(), noon), s.group(g.Name()).Queue
	var next []Request
	for i, want := range queue {
		_, planned := turns.Next(&queue[i])
		if i > 3 && i < front {
			continue
		}
		_, err := asks.AcquireInTurn(t.Context(), want, noon)
		if (err == nil) != (planned == nil) || err != nil && !errors.Is(err, ErrRefused) {
			t.Errorf("%s: machine %s gets %v, the plan says %v", g.prefix, want.ID, err, planned)
		}
		if err == nil {
			next, granted = append(next, want), granted+i/front
		}
	}
	if len(next) > 0 {
		turn(t, g, next[0], noon, "")
	}
	return granted
}

// countKeys adds the keys in the answers of a client to n.
func countKeys(n *atomic.Int64) grpc.DialOption {
	return grpc.WithChainUnaryInterceptor(func(ctx context.Context, method string, req, reply any,
		cc *grpc.ClientConn, invoke grpc.UnaryInvoker, opts ...grpc.CallOption) error {
		err := invoke(ctx, method, req, reply, cc, opts...)
		if txn, ok := reply.(*pb.TxnResponse); ok {
			for _, r := range txn.GetResponses() {
				n.Add(int64(len(r.GetResponseRange().GetKvs())))
			}
		}
		return err
	})
}
