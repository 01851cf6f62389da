package etcdapi

import (
	"context"
	"sync"
)

// maxParallelRenewals bounds the leases of one stream that are renewed in parallel. A renewal can take two round trips to
// the leader: it waits for the member's call in flight, and then for its own. So a stream to a member that is 100 ms from
// the leader gets about 5,000 renewals a second.
const maxParallelRenewals = 1024

// renewalWindow is a queue of the unanswered requests of one stream. Unlike a buffered channel of requests, it uses memory
// only for those that it has: most streams have one lease, and are idle nearly all the time.
//
// One goroutine calls add and close. Another one calls take once for each value that it receives from ready.
type renewalWindow struct {
	ready chan struct{} // has a value for each request; empty values need no buffer

	mu       sync.Mutex
	requests []*keepAlive // oldest first
}

func newRenewalWindow() *renewalWindow {
	return &renewalWindow{ready: make(chan struct{}, maxParallelRenewals)}
}

// add appends a request, and waits while the window is full. It reports false if ctx ends first.
func (w *renewalWindow) add(ctx context.Context, request *keepAlive) bool {
	w.mu.Lock()
	w.requests = append(w.requests, request)
	w.mu.Unlock()

	select {
	case w.ready <- struct{}{}:
		return true
	case <-ctx.Done():
		return false
	}
}

// close says that no request follows.
func (w *renewalWindow) close() { close(w.ready) }

// take removes the oldest request.
func (w *renewalWindow) take() *keepAlive {
	w.mu.Lock()
	defer w.mu.Unlock()

	oldest := w.requests[0]
	w.requests[0] = nil
	w.requests = w.requests[1:]
	if len(w.requests) == 0 {
		w.requests = nil // frees the array of a burst
	}
	return oldest
}
