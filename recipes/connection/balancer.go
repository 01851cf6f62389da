package connection

import (
	"cmp"
	"context"
	"iter"
	"maps"
	"math/rand/v2"
	"slices"
	"sync"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/balancer"
	"google.golang.org/grpc/balancer/endpointsharding"
	"google.golang.org/grpc/balancer/pickfirst"
	"google.golang.org/grpc/connectivity"

	"github.com/coordd/coordd/proto/storeerr"
	"github.com/coordd/coordd/recipes/internal/hedging"
)

// etcd's client sends its requests to all members in turn, so it keeps running into a member that has gone silent. This
// balancer keeps the connected members in a random order instead:
//
//   - A request goes to the first member. A hedged copy goes to the first one that owes no answer to that request.
//   - A member that fails a request moves to the end.
//   - Streams go to all members in turn. The end of a stream does not tell whether its member has failed, and a caller
//     that opens a new one relies on reaching another member. Only the first streams of a session follow its requests.
//
// The balancer only chooses members. It never sends or repeats a request.

const (
	balancerName = "coordd_one_member"

	// shuffleInterval is how long a client keeps its order. A member that was restarted gets its share of the clients
	// back within this time.
	shuffleInterval = time.Minute
)

// gRPC finds balancers only by name, in a registry that is not safe to change after initialization.
func init() {
	balancer.Register(balancerBuilder{})
	balancer.Register(briefBuilder{})
}

// useBalancer returns the dial options that select the balancer. A later service config replaces it.
func useBalancer() []grpc.DialOption {
	return []grpc.DialOption{
		grpc.WithDisableServiceConfig(), // that of etcd's resolver, which selects round robin
		selectBalancer(balancerName),
	}
}

func selectBalancer(name string) grpc.DialOption {
	return grpc.WithDefaultServiceConfig(`{"loadBalancingConfig": [{"` + name + `": {}}]}`)
}

// streamKey marks the context of a stream.
type streamKey struct{}

// markStreams returns a dial option that lets the balancer tell streams from requests.
func markStreams() grpc.DialOption {
	return grpc.WithChainStreamInterceptor(func(
		ctx context.Context, desc *grpc.StreamDesc, conn *grpc.ClientConn, method string, open grpc.Streamer, opts ...grpc.CallOption,
	) (grpc.ClientStream, error) {
		return open(context.WithValue(ctx, streamKey{}, true), desc, conn, method, opts...)
	})
}

type balancerBuilder struct{}

func (balancerBuilder) Name() string { return balancerName }

// Build keeps a connection to each endpoint, as round robin does.
func (balancerBuilder) Build(conn balancer.ClientConn, options balancer.BuildOptions) balancer.Balancer {
	return newSharding(newOrderedConn(conn, func() {}), options)
}

func newSharding(conn balancer.ClientConn, options balancer.BuildOptions) balancer.Balancer {
	return endpointsharding.NewBalancer(conn, options, balancer.Get(pickfirst.Name).Build, endpointsharding.Options{})
}

// orderedConn replaces each round-robin picker on its way to gRPC.
type orderedConn struct {
	balancer.ClientConn
	order  *memberOrder
	failed func() // called when a member has failed a request
}

func newOrderedConn(conn balancer.ClientConn, failed func()) *orderedConn {
	return &orderedConn{ClientConn: conn, order: &memberOrder{ranks: map[string]float64{}}, failed: failed}
}

func (c *orderedConn) UpdateState(state balancer.State) {
	connected := map[string]balancer.Picker{}
	for _, child := range endpointsharding.ChildStatesFromPicker(state.Picker) {
		if child.State.ConnectivityState == connectivity.Ready {
			connected[child.Endpoint.Addresses[0].Addr] = child.State.Picker
		}
	}

	// Without a connection, gRPC's own picker makes requests wait, or tells them why they fail.
	if len(connected) > 0 {
		state.Picker = &picker{roundRobin: state.Picker, connected: connected, order: c.order, failed: c.failed}
	}
	c.ClientConn.UpdateState(state)
}

// picker chooses a member for each call, until a connection opens or closes.
type picker struct {
	roundRobin balancer.Picker
	connected  map[string]balancer.Picker // by address; each picks the connection to that member
	order      *memberOrder
	failed     func()
}

func (p *picker) Pick(call balancer.PickInfo) (balancer.PickResult, error) {
	if call.Ctx.Value(streamKey{}) != nil {
		return p.pickForStream(call)
	}

	address, done := hedging.Choose(call.Ctx, p.order.sorted(maps.Keys(p.connected)))
	result, err := p.connected[address].Pick(call)
	result.Done = func(end balancer.DoneInfo) {
		done()
		if !isServed(end.Err) {
			p.order.moveToEnd(address)
			p.failed()
		}
	}
	return result, err
}

func (p *picker) pickForStream(call balancer.PickInfo) (balancer.PickResult, error) {
	if !hedging.FollowsRequests(call.Ctx) {
		return p.roundRobin.Pick(call)
	}
	first := p.order.sorted(maps.Keys(p.connected))[0]
	return p.connected[first].Pick(call)
}

// isServed reports whether a request has ended as it would at any healthy member. A canceled request has not: that is
// how one ends when its caller gives up on a silent member, or when a hedged copy overtakes it.
func isServed(err error) bool {
	switch storeerr.KindOf(err) {
	case storeerr.None, storeerr.Unauthenticated, storeerr.Denied, storeerr.Rejected, storeerr.Full:
		return true
	}
	return false
}

// memberOrder is the order in which one client prefers the members. It outlasts their connections.
type memberOrder struct {
	mu       sync.Mutex
	ranks    map[string]float64 // by address, lowest first: a random number below 1, or the value of failures at its last failure
	failures int
	shuffled time.Time
}

// sorted returns the addresses of members, the preferred one first.
func (o *memberOrder) sorted(addresses iter.Seq[string]) []string {
	o.mu.Lock()
	defer o.mu.Unlock()

	if time.Since(o.shuffled) >= shuffleInterval {
		clear(o.ranks)
		o.shuffled = time.Now()
	}
	for address := range addresses {
		if _, isRanked := o.ranks[address]; !isRanked {
			o.ranks[address] = rand.Float64()
		}
	}
	return slices.SortedFunc(addresses, func(a, b string) int { return cmp.Compare(o.ranks[a], o.ranks[b]) })
}

func (o *memberOrder) moveToEnd(address string) {
	o.mu.Lock()
	defer o.mu.Unlock()

	o.failures++
	o.ranks[address] = float64(o.failures)
}
