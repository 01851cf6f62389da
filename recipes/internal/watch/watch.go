// Package watch has the watches of a session, and keeps them at members that answer and are not behind.
//
// An event only wakes its receiver. It may be late or come from a member that lags, so nothing may be granted on it.
package watch

import (
	"context"
	"iter"
	"sync/atomic"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	clientv3 "go.etcd.io/etcd/client/v3"
	"google.golang.org/grpc/connectivity"

	"github.com/coordd/coordd/recipes/internal/contexts"
	"github.com/coordd/coordd/recipes/internal/hedging"
	"github.com/coordd/coordd/recipes/internal/tasks"
)

// RetryDelay is the delay before a new watch after one broke.
const RetryDelay = 100 * time.Millisecond

// Config is what the watches need of their session.
type Config struct {
	Client  *clientv3.Client
	Session context.Context // ends with the session
	Tasks   *tasks.Group

	RequestTimeout time.Duration // for the creation of a watch
	HedgeDelay     time.Duration // before a wait gets a second watch

	// These depend on the client's endpoints, which can change.
	CanHedge    func() bool          // whether another member could serve a watch
	CheckPeriod func() time.Duration // between two checks of a stream

	// WatchesEpoch says that the session may watch the epoch, and so ends after a restore.
	WatchesEpoch bool
}

// Streams has the watches of one session. It is safe for concurrent use.
type Streams struct {
	Config

	// Settled is a revision that the store had a while ago, so every healthy member has it too. The session advances it.
	Settled atomic.Int64

	stream  atomic.Pointer[stream] // for new watches
	spare   spareStream
	shared  sharedWatch
	waiting atomic.Int32 // calls of Await
}

// New returns streams that open with their first watch.
func New(config Config) *Streams {
	s := &Streams{Config: config}
	s.stream.Store(newStream(hedging.FollowRequests(context.WithoutCancel(config.Session)), 0))
	s.shared.streams, s.shared.added = s, make(chan *Key)
	return s
}

// IsAwaited reports whether a call waits for events.
func (s *Streams) IsAwaited() bool { return s.waiting.Load() > 0 }

// IsInUse reports whether there is another watch than that of the epoch, or has been a shared one.
func (s *Streams) IsInUse() bool {
	return s.stream.Load().watches.Load() > 1 || s.shared.started.Load()
}

// Watch yields the responses of a watch until ctx ends or the watch breaks. The first response says that it was
// created.
//
// All watches of a session share a stream. In the client of etcd 3.7.3, the end of a stream can hang for ever when
// several watches are refused at about the same time, and later watches then wait for it. So after a refused watch the
// session uses another stream. It does the same when it hears nothing at all while a watch waits to be created: the
// stream's other watches would hear nothing either, so all of them break. They also break if its member is behind. The
// client creates one watch of a stream after the other, so a watch can wait for many round trips, and waits on while
// others are created.
func (s *Streams) Watch(ctx context.Context, key string, opts ...clientv3.OpOption) iter.Seq[clientv3.WatchResponse] {
	return s.watchOn(ctx, &s.stream, s.RequestTimeout, key, opts...)
}

// watchOn is Watch on the session's main stream or on its spare one. timeout limits the wait for the watch's creation.
func (s *Streams) watchOn(
	ctx context.Context, current *atomic.Pointer[stream], timeout time.Duration, key string, opts ...clientv3.OpOption,
) iter.Seq[clientv3.WatchResponse] {
	return func(yield func(clientv3.WatchResponse) bool) {
		stream := current.Load()
		stream.watches.Add(1)
		defer stream.watches.Add(-1)
		watchCtx, stop := contexts.Merge(stream.ctx, ctx)
		defer stop()
		answered := stream.unanswered(timeout, stop)
		defer answered()

		opts := append(opts[:len(opts):len(opts)], clientv3.WithCreatedNotify())
		created, refused := false, false
		for resp := range s.Client.Watch(watchCtx, key, opts...) {
			answered()
			stream.recordResponse(resp.Created)
			if resp.Created && !s.acceptMember(stream, resp.Header) {
				stream.end()
				break
			}

			if resp.Created && !resp.Canceled {
				created = true
			}
			refused = !created
			if !yield(resp) {
				return
			}
			if resp.Canceled {
				break // the channel may never be closed
			}
		}

		// The next number is odd or even like this one, so a spare stream stays one.
		if refused || stream.ctx.Err() != nil {
			current.CompareAndSwap(stream, newStream(context.WithoutCancel(s.Session), stream.number+2))
		}
	}
}

// acceptMember notes which member has created a watch, and reports whether the stream should stay at that member.
func (s *Streams) acceptMember(stream *stream, created *pb.ResponseHeader) bool {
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
func (s *Streams) isBehind(created *pb.ResponseHeader) bool {
	return created.GetMemberId() != 0 && created.GetRevision() < s.Settled.Load()
}

// Await is Watch for calls that wait for its events: it counts them in waiting. The watch also ends if the store may have
// been restored, so that the caller reads again.
//
// With several endpoints, more than one response can say that the watch was created: see watchTwice. If the watch starts at
// the present, the caller must read after each of them.
func (s *Streams) Await(ctx context.Context, key string, opts ...clientv3.OpOption) iter.Seq[clientv3.WatchResponse] {
	return func(yield func(clientv3.WatchResponse) bool) {
		s.waiting.Add(1)
		defer s.waiting.Add(-1)
		ctx, stop := s.untilRestore(ctx)
		defer stop()

		if s.CanHedge() {
			s.watchTwice(ctx, key, opts...)(yield)
			return
		}
		s.Watch(ctx, key, opts...)(yield)
	}
}

// untilRestore returns a context that ends when the store may have been restored from a backup. etcd's client would resume
// a watch at its old revision, and so skip all changes until the restored store gets there.
//
// A session that listens to the epoch ends after a restore. Other sessions go by the connection: a restore stops all members.
func (s *Streams) untilRestore(ctx context.Context) (context.Context, context.CancelFunc) {
	conn := s.Client.ActiveConnection()
	switch {
	case conn == nil: // coordd's own client ends with its store
		return ctx, func() {}
	case s.WatchesEpoch && s.Session.Err() == nil:
		return contexts.Merge(ctx, s.Session)
	}

	ctx, cancel := context.WithCancel(ctx)
	go func() {
		defer cancel()
		conn.WaitForStateChange(ctx, connectivity.Ready)
	}()
	return ctx, cancel
}
