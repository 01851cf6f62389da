package health

import (
	"context"
	"slices"
	"sync"
	"time"

	"github.com/coordd/coordd/proto/storeerr"
	"github.com/coordd/coordd/recipes/retry"
)

// A lone endpoint may be a load balancer, and lead to a member that hangs. So it gets further connections while the earlier ones
// have no answer.
const (
	loneEndpointRoutes = 3
	routeDelay         = 300 * time.Millisecond
)

// route is one way into the cluster. Its connections are made on first use.
type route struct {
	*Cluster
	endpoint            string
	delay               time.Duration // until it is tried
	anonymous, loggedIn func() (Connection, error)
}

func routesTo(ctx context.Context, c Cluster) (all []*route) {
	add := func(endpoint string, delay time.Duration) {
		r := &route{Cluster: &c, endpoint: endpoint, delay: delay}
		r.anonymous = sync.OnceValues(func() (Connection, error) { return c.Connect(ctx, endpoint, false) })
		r.loggedIn = r.anonymous
		if c.Password != "" {
			r.loggedIn = sync.OnceValues(func() (Connection, error) { return c.Connect(ctx, endpoint, true) })
		}
		all = append(all, r)
	}
	for _, endpoint := range c.Endpoints {
		add(endpoint, 0)
	}
	for i := 1; len(c.Endpoints) == 1 && i < loneEndpointRoutes; i++ {
		add(c.Endpoints[0], time.Duration(i)*routeDelay)
	}
	return all
}

// attempt is the outcome of a question on one route.
type attempt[T any] struct {
	fact[T]
	route *route
}

// askAll asks on all routes at once. The channel gets one attempt for each route, at the latest when ctx ends.
func askAll[T any](ctx context.Context, routes []*route, ask func(context.Context, *route) (T, error)) <-chan attempt[T] {
	attempts := make(chan attempt[T], len(routes))
	for _, r := range routes {
		go func() {
			if r.delay > 0 && !retry.Sleep(ctx, r.delay) {
				attempts <- attempt[T]{fact[T]{err: ctx.Err()}, r}
				return
			}
			attempts <- attempt[T]{factOf(ask(ctx, r)), r}
		}()
	}
	return attempts
}

// first asks on all routes at once, and returns the first answer without an error. Otherwise it returns the failures in the order
// of the routes or, if a member refuses the caller, only that one. It does not wait for the others: they end with ctx.
func first[T any](ctx context.Context, routes []*route, ask func(context.Context, *route) (T, error)) (value T, failures []attempt[T]) {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	attempts := askAll(ctx, routes, ask)
	failures = make([]attempt[T], len(routes))
	for range routes {
		switch a := <-attempts; {
		case a.err == nil:
			return a.value, nil
		case storeerr.IsAccess(a.err):
			return value, []attempt[T]{a}
		default:
			failures[slices.Index(routes, a.route)] = a
		}
	}
	return value, failures
}
