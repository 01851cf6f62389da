package watch

import (
	"context"
	"iter"
	"sync"
	"sync/atomic"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/coordd/coordd/proto/reserved"
	"github.com/coordd/coordd/recipes/retry"
)

// A member that has gone silent looks just like a long wait, and the session's checks need seconds to tell them apart. So a
// wait that lasts gets a second watch. The second watches of a session share its spare stream, which the session keeps at
// another member than its main stream.

// watchTwice is Watch with a second watch, which begins after HedgeDelay. It yields each event once, from the watch that has
// it first, and the creations of both. It ends with the first watch.
func (s *Streams) watchTwice(ctx context.Context, key string, opts ...clientv3.OpOption) iter.Seq[clientv3.WatchResponse] {
	return func(yield func(clientv3.WatchResponse) bool) {
		ctx, stop := context.WithCancel(ctx)
		defer stop()

		// Nothing waits for these goroutines: a stream of etcd's client that hangs must not hold up the caller.
		responses := make(chan clientv3.WatchResponse)
		forward := func(watch iter.Seq[clientv3.WatchResponse]) {
			defer stop()
			for resp := range watch {
				select {
				case responses <- resp:
				case <-ctx.Done():
					return
				}
			}
		}
		go forward(s.Watch(ctx, key, opts...))
		second := time.AfterFunc(s.HedgeDelay, func() { forward(s.secondWatch(ctx, key, opts...)) })
		defer second.Stop()

		var yielded int64 // revision of the latest event
		for {
			select {
			case <-ctx.Done():
				return
			case resp := <-responses:
				resp.Events = After(yielded, resp.Events)
				if len(resp.Events) > 0 {
					yielded = resp.Events[len(resp.Events)-1].Kv.ModRevision
				}
				if !yield(resp) {
					return
				}
			}
		}
	}
}

// secondWatch watches on the spare stream, and begins again when that fails. It ends with ctx, or if the revision at which it
// must start is compacted.
func (s *Streams) secondWatch(ctx context.Context, key string, opts ...clientv3.OpOption) iter.Seq[clientv3.WatchResponse] {
	return func(yield func(clientv3.WatchResponse) bool) {
		s.spare.first.Do(func() {
			s.spare.current.Store(newStream(context.WithoutCancel(s.Session), 1))
			s.Tasks.Go(s.checkSpareStream)
		})

		// The first try is short, because both streams may be at the silent member. Later ones allow for a slow store.
		timeout, backoff := s.HedgeDelay, RetryDelay
		for {
			for resp := range s.watchOn(ctx, &s.spare.current, timeout, key, opts...) {
				if resp.CompactRevision != 0 {
					return
				}
				if resp.Canceled {
					continue // the first watch may still work
				}
				backoff = RetryDelay
				if !yield(resp) {
					return
				}
			}

			if !retry.Sleep(ctx, backoff) {
				return
			}
			timeout, backoff = min(2*timeout, s.RequestTimeout), min(2*backoff, s.CheckPeriod())
		}
	}
}

// checkSpareStream creates a watch on the spare stream from time to time, while that is in use. This ends a stream whose
// member is silent or behind. It also shows where the stream is: after a lost connection, etcd's client resumes it at any
// member without notice.
func (s *Streams) checkSpareStream() {
	if !s.WatchesEpoch {
		return // the session has no key that it surely may watch
	}

	for retry.Sleep(s.Session, s.CheckPeriod()) {
		stream := s.spare.current.Load()
		if stream.watches.Load() == 0 {
			continue
		}
		for resp := range s.watchOn(s.Session, &s.spare.current, s.RequestTimeout, reserved.Epoch) {
			if !resp.Canceled {
				break
			}
			stream.end() // the session may watch the epoch, so the stream's login has expired
		}
	}
}

// A new stream goes to the client's next endpoint, and costs a login. All endpoints may lead to one member, so after a few
// moves in a row the spare stream moves only rarely.
const (
	maxQuickMoves    = 4
	slowMoveInterval = time.Minute
)

// spareStream is the stream of a session's second watches.
type spareStream struct {
	first   sync.Once // sets current, and starts the checks
	current atomic.Pointer[stream]

	mu      sync.Mutex // guards the rest
	moves   int        // since the stream was last seen at another member than the main stream
	movedAt time.Time
}

// mayStay reports whether the stream may stay at its member, given that of the main stream. If not, it counts a move.
func (p *spareStream) mayStay(member, mainMember uint64) bool {
	p.mu.Lock()
	defer p.mu.Unlock()

	if member != mainMember {
		p.moves = 0
		return true
	}
	if p.moves >= maxQuickMoves && time.Since(p.movedAt) < slowMoveInterval {
		return true
	}
	p.moves, p.movedAt = p.moves+1, time.Now()
	return false
}
