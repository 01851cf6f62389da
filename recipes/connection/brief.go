package connection

import (
	"math/rand/v2"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/balancer"
	"google.golang.org/grpc/balancer/base"
	"google.golang.org/grpc/balancer/endpointsharding"
	"google.golang.org/grpc/connectivity"
	"google.golang.org/grpc/resolver"

	"github.com/coordd/coordd/recipes/internal/hedging"
)

// Brief returns dial options for one client of a program that may end within milliseconds. Append them to those of a
// configuration for [New]. They save work at the start, and have no effect later:
//
//   - The client connects to one member first, and to the others 50 ms later, or as soon as that member fails.
//     A member that does not answer the handshake delays the start by 20 ms.
//   - The streams that it opens right after its first login share that login.
func Brief() []grpc.DialOption {
	return []grpc.DialOption{selectBalancer(briefBalancerName), hedging.ShareFirstLogin()}
}

const (
	briefBalancerName = "coordd_one_member_first"

	// connectAlone is how long the first member has to connect before the others are dialed too.
	connectAlone = 20 * time.Millisecond
	// serveAlone is how long its connection then stays the only one. A hedged copy needs another, but comes later.
	serveAlone = 50 * time.Millisecond
)

type briefBuilder struct{}

func (briefBuilder) Name() string { return briefBalancerName }

func (briefBuilder) Build(conn balancer.ClientConn, options balancer.BuildOptions) balancer.Balancer {
	h := new(headStart)
	h.Balancer = newSharding(&headStartConn{orderedConn: newOrderedConn(conn, h.hurry), start: h}, options)
	return h
}

// headStart tells a balancer of only one endpoint at first, and of all a moment later.
type headStart struct {
	balancer.Balancer

	timer atomic.Pointer[time.Timer] // calls end; nil unless endpoints are withheld

	mu       sync.Mutex // guards the rest, and lets only one goroutine at a time call Balancer
	hasBegun bool
	withheld *balancer.ClientConnState // with all endpoints; nil once Balancer knows them, or is closed
}

func (h *headStart) UpdateClientConnState(state balancer.ClientConnState) error {
	h.mu.Lock()
	defer h.mu.Unlock()

	isFirst, all := !h.hasBegun, state.ResolverState.Endpoints
	h.hasBegun = true
	h.stop()
	if !isFirst || !hasSeveralAddresses(all) {
		return h.Balancer.UpdateClientConnState(state)
	}

	h.withheld = &state
	h.timer.Store(time.AfterFunc(connectAlone, h.end))
	one := state
	one.ResolverState.Endpoints = []resolver.Endpoint{all[rand.IntN(len(all))]}
	return h.Balancer.UpdateClientConnState(one)
}

// hasSeveralAddresses reports whether there is another member to dial. A list may name one member twice.
func hasSeveralAddresses(all []resolver.Endpoint) bool {
	return slices.ContainsFunc(all, func(e resolver.Endpoint) bool { return e.Addresses[0].Addr != all[0].Addresses[0].Addr })
}

// end passes all endpoints on, unless that has happened.
func (h *headStart) end() {
	h.mu.Lock()
	defer h.mu.Unlock()

	if all := h.withheld; all != nil {
		_ = h.Balancer.UpdateClientConnState(*all) // it refuses only an empty list
		h.stop()
	}
}

// stop forgets the withheld endpoints. The caller holds mu.
func (h *headStart) stop() {
	h.withheld = nil
	if timer := h.timer.Swap(nil); timer != nil {
		timer.Stop()
	}
}

// endAfter moves the end of the head start. It takes no lock, so the callbacks of Balancer may call it.
func (h *headStart) endAfter(d time.Duration) {
	if timer := h.timer.Load(); timer != nil {
		timer.Reset(d)
	}
}

func (h *headStart) hurry() { h.endAfter(0) }

func (h *headStart) ResolverError(err error) {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.Balancer.ResolverError(err)
}

func (h *headStart) ExitIdle() {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.Balancer.ExitIdle()
}

func (h *headStart) Close() {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.stop()
	h.Balancer.Close()
}

// headStartConn follows the connection that has the head start.
type headStartConn struct {
	*orderedConn
	start *headStart
}

func (c *headStartConn) UpdateState(state balancer.State) {
	isAlone := len(endpointsharding.ChildStatesFromPicker(state.Picker)) == 1
	if !isAlone || c.start.timer.Load() == nil {
		c.orderedConn.UpdateState(state)
		return
	}

	switch state.ConnectivityState {
	case connectivity.Ready:
		c.start.endAfter(serveAlone)
	case connectivity.Connecting:
	default: // the connection has failed or ended, but no request may fail before the others were tried
		state = balancer.State{ConnectivityState: connectivity.Connecting, Picker: base.NewErrPicker(balancer.ErrNoSubConnAvailable)}
		c.start.hurry()
	}
	c.orderedConn.UpdateState(state)
}
