package watch

import (
	"context"
	"iter"
	"slices"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/coordd/coordd/recipes/internal/txn"
)

// Poll reads the store, and returns the revision that it has read. done ends the wait.
type Poll func(context.Context) (revision int64, done bool, err error)

// Apply applies the changes since the last Poll, in order. All changes of one revision come together.
type Apply func(ctx context.Context, changes []*clientv3.Event) (done bool, err error)

// Follow waits until a key, or the range that opts select, is as the caller wants it. Without apply, it polls after each change.
//
// The watch starts at the present and the poll follows it, because a watch from a past revision waits until the store
// catches it up: 100 ms on etcd.
func (s *Streams) Follow(ctx context.Context, key string, poll Poll, apply Apply, opts ...clientv3.OpOption) error {
	return s.FollowWatch(ctx, s.Await(ctx, key, opts...), poll, apply)
}

// FollowSince is Follow for a caller that has just polled, at a revision. Its watch starts there, which saves a poll. Use it only
// on coordd, where such a watch starts at once.
func (s *Streams) FollowSince(ctx context.Context, polled int64, key string, poll Poll, opts ...clientv3.OpOption) (err error) {
	var done bool
	for resp := range s.Await(ctx, key, append(slices.Clip(opts), clientv3.WithRev(polled+1))...) {
		if len(After(polled, resp.Events)) == 0 {
			continue
		}
		if polled, done, err = poll(ctx); done || err != nil {
			return err
		}
	}

	// The watch has broken, perhaps because its revision is compacted.
	return s.Follow(ctx, key, poll, nil, opts...)
}

// FollowWatch is Follow for any watch. Each iteration over the watch begins it again.
func (s *Streams) FollowWatch(ctx context.Context, watch iter.Seq[clientv3.WatchResponse], poll Poll, apply Apply) (err error) {
	var polled int64
	var done bool
	for {
		for resp := range watch {
			news := After(polled, resp.Events)
			switch {
			case resp.Created, len(news) > 0 && apply == nil:
				polled, done, err = poll(ctx)
			case len(news) > 0:
				done, err = apply(ctx, news)
			}
			if done || err != nil {
				return err
			}
		}

		// A watch that is broken or refused says nothing about the keys.
		if ctx.Err() == nil {
			polled, done, err = poll(ctx)
		}
		if done || err != nil {
			return err
		}

		if err := txn.Pause(ctx, s.Client, RetryDelay); err != nil {
			return err
		}
	}
}

// After returns the events that are newer than a revision.
func After(revision int64, events []*clientv3.Event) []*clientv3.Event {
	for len(events) > 0 && events[0].Kv.ModRevision <= revision {
		events = events[1:]
	}
	return events
}

// Mentions reports whether one of the events is about the key.
func Mentions(events []*clientv3.Event, key string) bool {
	return slices.ContainsFunc(events, func(event *clientv3.Event) bool { return string(event.Kv.Key) == key })
}
