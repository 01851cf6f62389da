package recipes

import (
	"context"
	"iter"
	"math"
	"strconv"
	"sync/atomic"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	clientv3 "go.etcd.io/etcd/client/v3"
	"google.golang.org/grpc/connectivity"

	"github.com/coordd/coordd/recipes/connection"
	"github.com/coordd/coordd/recipes/internal/contexts"
)

// rewatchDelay is the delay before a new watch after one broke.
const rewatchDelay = 100 * time.Millisecond

// watch yields the responses of a watch until ctx ends or the watch breaks. The first response says that it was
// created.
//
// All watches of a session share a stream. In the client of etcd 3.7.3, the end of a stream can hang for ever when
// several watches are refused at about the same time, and later watches then wait for it. So after a refused watch the
// session uses another stream. It does the same when it hears nothing at all while a watch waits to be created: the
// stream's other watches would hear nothing either, so all of them break. So they do if the stream's member is behind. The
// client creates one watch of a stream after the other, so a watch can wait for many round trips, and waits on while
// others are created.
func (s *Session) watch(ctx context.Context, key string, opts ...clientv3.OpOption) iter.Seq[clientv3.WatchResponse] {
	return s.watchOn(ctx, &s.stream, s.requestTimeout(), key, opts...)
}

// watchOn is watch on the session's main stream or on its spare one. timeout limits the wait for the watch's creation.
func (s *Session) watchOn(
	ctx context.Context, current *atomic.Pointer[watchStream], timeout time.Duration, key string, opts ...clientv3.OpOption,
) iter.Seq[clientv3.WatchResponse] {
	return func(yield func(clientv3.WatchResponse) bool) {
		stream := current.Load()
		stream.watches.Add(1)
		defer stream.watches.Add(-1)
		watchCtx, stop := contexts.Merge(stream.ctx, ctx)
		defer stop()
		unanswered := stream.unanswered(timeout, stop)
		defer unanswered()
		opts := append(opts[:len(opts):len(opts)], clientv3.WithCreatedNotify())
		created, refused := false, false
		for resp := range s.client.Watch(watchCtx, key, opts...) {
			unanswered()
			stream.recordResponse(resp.Created)
			if resp.Created && !s.acceptMember(stream, resp.Header) {
				stream.end()
				break
			}
			created = created || resp.Created && !resp.Canceled
			refused = !created
			if !yield(resp) {
				return
			}
			if resp.Canceled {
				break // the channel may never be closed
			}
		}
		if refused || stream.ctx.Err() != nil {
			current.CompareAndSwap(stream, newWatchStream(context.WithoutCancel(s.ctx), stream.number+2))
		}
	}
}

// acceptMember notes which member has created a watch, and reports whether the stream should stay at that member.
func (s *Session) acceptMember(stream *watchStream, created *pb.ResponseHeader) bool {
	if s.isBehind(created) {
		return false
	}

	member := created.GetMemberId()
	if member == 0 { // etcd's proxy has answered
		return true
	}
	stream.member.Store(member)
	return !stream.isSpare() || s.spare.mayStay(member, s.stream.Load().member.Load())
}

// isBehind reports whether the member that has created a watch lacks changes that a healthy one has. Its events would come
// late or never. etcd's proxy answers some creations itself, without a member or a revision.
func (s *Session) isBehind(created *pb.ResponseHeader) bool {
	return created.GetMemberId() != 0 && created.GetRevision() < s.settled.Load()
}

// watchFor is watch for calls that wait for its events: it counts them in waiting. The watch also ends if the store may have
// been restored, so that the caller reads again.
//
// With several endpoints, more than one response can say that the watch was created: see watchTwice. If the watch starts at
// the present, the caller must read after each of them.
func (s *Session) watchFor(ctx context.Context, key string, opts ...clientv3.OpOption) iter.Seq[clientv3.WatchResponse] {
	return func(yield func(clientv3.WatchResponse) bool) {
		s.waiting.Add(1)
		defer s.waiting.Add(-1)
		ctx, stop := s.untilRestore(ctx)
		defer stop()

		if s.hasSeveralEndpoints() {
			s.watchTwice(ctx, key, opts...)(yield)
			return
		}
		s.watch(ctx, key, opts...)(yield)
	}
}

// untilRestore returns a context that ends when the store may have been restored from a backup. etcd's client would resume
// a watch at its old revision, and so skip all changes until the restored store gets there.
//
// A session that listens to the epoch ends after a restore. Other sessions go by the connection: a restore stops all members.
func (s *Session) untilRestore(ctx context.Context) (context.Context, context.CancelFunc) {
	conn := s.client.ActiveConnection()
	switch {
	case conn == nil: // coordd's own client ends with its store
		return ctx, func() {}
	case s.epoch.denied == nil && s.ctx.Err() == nil:
		return contexts.Merge(ctx, s.ctx)
	}

	ctx, cancel := context.WithCancel(ctx)
	go func() {
		defer cancel()
		conn.WaitForStateChange(ctx, connectivity.Ready)
	}()
	return ctx, cancel
}

// follow waits until a key, or the range that opts select, is as the caller wants it. poll reads the store and returns
// the revision that it read. apply applies the changes since then, in order; all changes of one revision come together.
// Without apply, follow polls after each change.
//
// The watch starts at the present and the poll follows it, because a watch from a past revision waits until the store
// catches it up: 100 ms on etcd. A watch that is broken or refused says nothing about the keys, so a poll follows that too.
func (s *Session) follow(
	ctx context.Context, key string, poll func(context.Context) (revision int64, done bool, err error),
	apply func(ctx context.Context, changes []*clientv3.Event) (done bool, err error), opts ...clientv3.OpOption,
) error {
	return s.followWatch(ctx, s.watchFor(ctx, key, opts...), poll, apply)
}

// followWatch is follow for any watch. Each iteration over the watch begins it again.
func (s *Session) followWatch(
	ctx context.Context, watch iter.Seq[clientv3.WatchResponse],
	poll func(context.Context) (revision int64, done bool, err error),
	apply func(ctx context.Context, changes []*clientv3.Event) (done bool, err error),
) (err error) {
	var polled int64
	for done := false; err == nil; err = s.backoff(ctx, rewatchDelay) {
		for resp := range watch {
			if news := after(polled, resp.Events); resp.Created || len(news) > 0 && apply == nil {
				polled, done, err = poll(ctx)
			} else if len(news) > 0 {
				done, err = apply(ctx, news)
			}
			if done || err != nil {
				return err
			}
		}
		if ctx.Err() == nil {
			polled, done, err = poll(ctx)
		}
		if done || err != nil {
			return err
		}
	}
	return err
}

// after returns the events that are newer than a revision.
func after(revision int64, events []*clientv3.Event) []*clientv3.Event {
	for len(events) > 0 && events[0].Kv.ModRevision <= revision {
		events = events[1:]
	}
	return events
}

// watchStream is a stream that watches share.
type watchStream struct {
	number    int             // names the stream in the client: even for a session's main streams, odd for its spare ones
	ctx       context.Context // parent of all its watches' contexts
	end       context.CancelFunc
	responses atomic.Int64  // responses received
	created   atomic.Int64  // watches created, or refused
	watches   atomic.Int32  // open or about to be opened
	member    atomic.Uint64 // ID of the member that has created the latest watch; 0 if unknown
}

func newWatchStream(ctx context.Context, number int) *watchStream {
	name := ""
	if number > 0 {
		name = strconv.Itoa(number)
	}
	ctx, end := context.WithCancel(connection.WithWatchStream(ctx, name))
	return &watchStream{number: number, ctx: ctx, end: end}
}

func (w *watchStream) isSpare() bool { return w.number%2 == 1 }

// recordResponse counts a response.
func (w *watchStream) recordResponse(created bool) {
	w.responses.Add(1)
	if created {
		w.created.Add(1)
	}
}

// unanswered ends a watch by end if, for a while, neither this watch nor another one of the stream is created. It ends
// the whole stream if that was silent. done stops it.
func (w *watchStream) unanswered(after time.Duration, end func()) (done func()) {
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
