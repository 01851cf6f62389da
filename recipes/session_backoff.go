package recipes

import (
	"context"
	"errors"
	"math/rand/v2"
	"sync"
	"time"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"

	"github.com/coordd/coordd/proto/storeerr"
	"github.com/coordd/coordd/recipes/retry"
)

// Bounds of the backoff between the tries of a request.
const (
	minBackoff = 20 * time.Millisecond
	maxBackoff = 500 * time.Millisecond
	// minElectionBackoff is shorter, because coordd replaces a leader whose process has ended within milliseconds. If the
	// store stays without a leader, a request costs it three more tries.
	minElectionBackoff = minBackoff / 8
	// maxNoUsersBackoff is longer, because only an operator can bring the users of a cluster back.
	maxNoUsersBackoff = 5 * time.Second
)

// nextBackoff returns the backoff after a try that has failed. last is the backoff before that try, or 0.
func nextBackoff(last time.Duration, failed error) time.Duration {
	least, most := minBackoff, maxBackoff
	switch {
	case isElection(failed):
		least = minElectionBackoff
	case errors.Is(failed, storeerr.ErrNoUsers):
		least, most = maxBackoff, maxNoUsersBackoff
	}
	return min(max(2*last, least), most)
}

// isElection reports whether a member has answered that it has no leader, or a new one.
func isElection(err error) bool {
	return storeerr.Is(err, rpctypes.ErrNoLeader) || storeerr.Is(err, rpctypes.ErrLeaderChanged)
}

// maxRacePause is well below tryTimeout, so that a pause is not taken for a silent store.
const maxRacePause = time.Second

// giveWay pauses a caller that keeps losing races, for a random time whose bound doubles with each loss. Otherwise each of n
// racers would send n requests. It reports false if ctx ends first.
func giveWay(ctx context.Context, losses int, roundTrip time.Duration) bool {
	const maxDoublings = 10
	bound := max(roundTrip, time.Millisecond) << min(losses, maxDoublings)
	return retry.Sleep(ctx, rand.N(min(bound, maxRacePause)))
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
