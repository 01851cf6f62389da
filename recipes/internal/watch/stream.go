package watch

import (
	"context"
	"math"
	"strconv"
	"sync/atomic"
	"time"

	"github.com/coordd/coordd/recipes/connection"
)

// stream is a stream that watches share.
type stream struct {
	number    int             // names the stream in the client: even for a session's main streams, odd for its spare ones
	ctx       context.Context // parent of all its watches' contexts
	end       context.CancelFunc
	responses atomic.Int64  // responses received
	created   atomic.Int64  // watches created, or refused
	watches   atomic.Int32  // open or about to be opened
	member    atomic.Uint64 // ID of the member that has created the latest watch; 0 if unknown
}

func newStream(ctx context.Context, number int) *stream {
	name := ""
	if number > 0 {
		name = strconv.Itoa(number)
	}
	ctx, end := context.WithCancel(connection.WithWatchStream(ctx, name))
	return &stream{number: number, ctx: ctx, end: end}
}

func (w *stream) isSpare() bool { return w.number%2 == 1 }

// recordResponse counts a response.
func (w *stream) recordResponse(created bool) {
	w.responses.Add(1)
	if created {
		w.created.Add(1)
	}
}

// unanswered ends a watch by end if, for a while, neither this watch nor another one of the stream is created. It ends
// the whole stream if that was silent. done stops it.
func (w *stream) unanswered(after time.Duration, end func()) (done func()) {
	responses, created := w.responses.Load(), w.created.Load()
	var over atomic.Bool
	var check *time.Timer
	check = time.AfterFunc(math.MaxInt64, func() {
		switch now := w.created.Load(); {
		case over.Load():
		case now != created:
			responses, created = w.responses.Load(), now
			check.Reset(after)
		case w.responses.Load() == responses:
			w.end()
		default:
			end()
		}
	})
	check.Reset(after)
	return func() {
		over.Store(true)
		check.Stop()
	}
}
