package recipes

import (
	"context"
	"sync"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/coordd/coordd/recipes/internal/hedging"
	"github.com/coordd/coordd/recipes/internal/txn"
)

// Hedge sends a request of your own so that no degraded member stops it. If the client has several endpoints, Hedge calls
// send again while earlier calls are unanswered, or when a member is unavailable or busy. It returns the first answer, after it
// has cancelled the other calls and they have returned.
//
// The request must be safe to repeat: the store can apply each copy, also after Hedge has returned.
func Hedge[T any](ctx context.Context, client *clientv3.Client, send func(context.Context) (T, error)) (T, error) {
	return txn.Hedge(ctx, client, send)
}

// hasSeveralEndpoints reports whether a request that is sent again can reach another member.
func (s *Session) hasSeveralEndpoints() bool { return !s.attached && txn.Endpoints(s.client) > 1 }

// hedgeDelay is the time between two tries of a session's hedged request. At least six fit into requestTimeout.
func (s *Session) hedgeDelay() time.Duration { return min(s.validity()/20, hedging.MaxDelay) }

// hedge is one try of a renewal, or of a step that finishes work. These have no time to lose, so their copies have no limit.
func hedge[T any](ctx context.Context, s *Session, send func(ctx context.Context, first bool) (T, error)) (T, error) {
	return hedgeIf(ctx, s, func() bool { return true }, send)
}

// hedgeIf is hedge that sends a copy only if another allows it.
func hedgeIf[T any](ctx context.Context, s *Session, another func() bool, send func(ctx context.Context, first bool) (T, error)) (T, error) {
	if !s.hasSeveralEndpoints() {
		return send(ctx, true)
	}
	return hedging.Race(ctx, s.hedgeDelay(), s.hedgeDelay(), another, send)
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
