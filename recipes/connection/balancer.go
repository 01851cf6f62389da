package connection

import (
	"context"
	"maps"
	"slices"

	"google.golang.org/grpc"
	"google.golang.org/grpc/balancer"
	"google.golang.org/grpc/balancer/endpointsharding"
	"google.golang.org/grpc/balancer/pickfirst"
	"google.golang.org/grpc/connectivity"

	"github.com/coordd/coordd/proto/coordv1"
	"github.com/coordd/coordd/proto/storeerr"
	"github.com/coordd/coordd/recipes/internal/hedging"
)

// etcd's client sends its requests to all members in turn, so it keeps running into a member that has gone silent. This
// balancer keeps the connected members in a random order instead:
//
//   - A request goes to the first member. A hedged copy goes to the first one that owes no answer to that request.
//   - A member that fails a request moves to the end.
//   - A member that has forwarded a write moves behind those that may be the leader, but not behind those that have failed.
//   - Streams go to all members in turn. The end of a stream does not tell whether its member has failed, and a caller
//     that opens a new one relies on reaching another member. Only the first streams of a session follow its requests.
//
// The balancer only chooses members. It never sends or repeats a request.

const balancerName = "coordd_one_member"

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
	return &orderedConn{ClientConn: conn, order: new(memberOrder), failed: failed}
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
		state.Picker = &picker{roundRobin: state.Picker, connected: connected, addresses: slices.Collect(maps.Keys(connected)), order: c.order, failed: c.failed}
	}
	c.ClientConn.UpdateState(state)
}

// picker chooses a member for each call, until a connection opens or closes.
type picker struct {
	roundRobin balancer.Picker
	connected  map[string]balancer.Picker // by address; each picks the connection to that member
	addresses  []string                   // the keys of connected
	order      *memberOrder
	failed     func()
}

func (p *picker) Pick(call balancer.PickInfo) (balancer.PickResult, error) {
	if call.Ctx.Value(streamKey{}) != nil {
		return p.pickForStream(call)
	}

	address, done := hedging.Choose(call.Ctx, p.order.sorted(p.addresses))
	result, err := p.connected[address].Pick(call)
	result.Done = func(end balancer.DoneInfo) {
		done()
		switch {
		case !isServed(end.Err):
			p.order.noteFailure(address)
			p.failed()
		case len(end.Trailer[coordv1.ForwardedTrailer]) > 0:
			p.order.noteForwarding(address)
		}
	}
	return result, err
}

func (p *picker) pickForStream(call balancer.PickInfo) (balancer.PickResult, error) {
	if !hedging.FollowsRequests(call.Ctx) {
		return p.roundRobin.Pick(call)
	}
	first := p.order.sorted(p.addresses)[0]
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
