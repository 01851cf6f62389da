package recipes

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"sync"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/coordd/coordd/recipes/retry"
)

// callerGroups has a group for each client with running calls of WithLock and its siblings. It is a global because those calls
// get only etcd's client, which has no room for our state.
var callerGroups refCounted[*clientv3.Client, *callerGroup]

// callerGroup is what the concurrent calls of one client share. A session for each would overload the store: its
// streams each cost a login.
type callerGroup struct {
	sessions *SessionProvider
	turns    refCounted[target, chan struct{}] // each has a value while a caller waits for its target in the store
}

// target is what a caller waits for.
type target struct{ kind, name string }

func (t target) isHeldBy(h *Hold) bool { return t == target{h.entry.what, h.entry.name()} }

func newCallerGroup(client *clientv3.Client) *callerGroup {
	return &callerGroup{sessions: NewSessionProvider(client, &SessionOptions{
		GracePeriod: time.Second,
		Warn:        func(warning error) { slog.Warn(warning.Error()) },
		Notify: func(e Event) {
			if e.Kind == sessionKind && e.After > 0 { // not each caller that waits behind the one which opens it
				logOutage(e.Err)
			}
		},
	})}
}

func logOutage(why error) { slog.Warn("recipes: the store does not answer", "error", why) }

// acquire waits for a hold. Only one caller at a time waits for a target in the store, so other processes get their turn
// between ours.
func (g *callerGroup) acquire(ctx context.Context, t target, acquire acquirer) (*Hold, error) {
	if slices.ContainsFunc(nestedIn(ctx), t.isHeldBy) { // the callers in the queue may wait for this one
		return g.acquireThroughOutages(ctx, acquire)
	}
	turn := g.turns.join(t, func(target) chan struct{} { return make(chan struct{}, 1) })
	defer g.turns.leave(t)
	select {
	case turn <- struct{}{}:
		defer func() { <-turn }()
		return g.acquireThroughOutages(ctx, acquire)
	case <-ctx.Done():
		return nil, fmt.Errorf("recipes: wait for the %s %q: %w", t.kind, t.name, context.Cause(ctx))
	}
}

// acquireThroughOutages calls acquire, and again with a new session after each outage.
func (g *callerGroup) acquireThroughOutages(ctx context.Context, acquire acquirer) (*Hold, error) {
	for {
		var hold *Hold
		s, err := g.sessions.Session(ctx)
		if err == nil {
			hold, err = acquire(ctx, s)
		}
		if !IsOutage(err) || ctx.Err() != nil {
			return hold, err
		}
		if !retry.Sleep(ctx, restartDelay) {
			return nil, errors.Join(ctx.Err(), err)
		}
	}
}

// refCounted keeps a value for each key that has users. Its zero value is ready, and safe for concurrent use.
type refCounted[K comparable, V any] struct {
	mu     sync.Mutex
	values map[K]V
	users  map[K]int
}

// join adds a user, and returns the value of its key. The first user creates it.
func (r *refCounted[K, V]) join(key K, create func(K) V) V {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.users == nil {
		r.values, r.users = map[K]V{}, map[K]int{}
	}
	if r.users[key] == 0 {
		r.values[key] = create(key)
	}
	r.users[key]++
	return r.values[key]
}

// leave removes a user, and with the last one the value.
func (r *refCounted[K, V]) leave(key K) (last bool) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.users[key]--
	if r.users[key] > 0 {
		return false
	}
	delete(r.users, key)
	delete(r.values, key)
	return true
}
