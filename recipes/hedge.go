package recipes

import (
	"context"
	"math"
	"sync"
	"time"
)

// etcd's client sends requests to its endpoints in turn, also to a member that is frozen or waits for its disk. A request
// waits for its timeout there, and is then repeated. Renewals and the steps that finish work have no time for that, so they
// are hedged: sent again while the first try is still unanswered. Other reads are sent only twice, and other writes once,
// because each copy adds load to a store that is only slow.

// hasSeveralEndpoints reports whether a request that is sent again can reach another member.
func (s *Session) hasSeveralEndpoints() bool {
	return !s.attached && s.client.ActiveConnection() != nil && len(s.client.Endpoints()) > 1
}

// hedgeDelay is the time between two tries of a hedged request. At least six fit into requestTime.
func (s *Session) hedgeDelay() time.Duration { return min(s.validity()/20, 500*time.Millisecond) }

// hedge calls send, and again after each hedgeDelay while an earlier call is unanswered. It returns the first success or
// final error, or the last error if all calls have failed. It cancels the other calls and waits for them.
func hedge[T any](ctx context.Context, s *Session, send func(ctx context.Context, first bool) (T, error)) (T, error) {
	return hedgeUpTo(ctx, s, math.MaxInt, send)
}

// hedgeUpTo is hedge with a limit on the number of calls.
func hedgeUpTo[T any](ctx context.Context, s *Session, most int, send func(ctx context.Context, first bool) (T, error)) (T, error) {
	if !s.hasSeveralEndpoints() {
		return send(ctx, true)
	}
	type answer struct {
		value T
		err   error
	}
	answers, decided := make(chan answer), make(chan struct{})
	var calls sync.WaitGroup
	defer calls.Wait()
	defer close(decided)
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	start := func(first bool) {
		calls.Go(func() {
			value, err := send(ctx, first)
			select {
			case answers <- answer{value, err}:
			case <-decided:
			}
		})
	}
	again := time.Tick(s.hedgeDelay())
	start(true)
	for started, unanswered := 1, 1; ; {
		select {
		case <-again:
			if started < most {
				started, unanswered = started+1, unanswered+1
				start(false)
			}
		case a := <-answers:
			if unanswered--; a.err == nil || final(a.err) || unanswered == 0 {
				return a.value, a.err
			}
		}
	}
}
