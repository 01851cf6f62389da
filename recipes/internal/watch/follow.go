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
func (s *Streams) FollowSince(ctx context.Context, polled int64, key string, poll Poll, apply Apply, opts ...clientv3.OpOption) error {
	f := follower{poll: poll, apply: apply, polled: polled}
	for resp := range s.Await(ctx, key, append(slices.Clip(opts), clientv3.WithRev(polled+1))...) {
		if done, err := f.take(ctx, resp.Events); done || err != nil {
			return err
		}
	}

	// The watch has broken, perhaps because its revision is compacted.
	return s.Follow(ctx, key, poll, apply, opts...)
}

// FollowWatch is Follow for any watch. Each iteration over the watch begins it again.
func (s *Streams) FollowWatch(ctx context.Context, watch iter.Seq[clientv3.WatchResponse], poll Poll, apply Apply) (err error) {
	f := follower{poll: poll, apply: apply}
	var done bool
	for {
		for resp := range watch {
			if resp.Created {
				done, err = f.read(ctx)
			} else {
				done, err = f.take(ctx, resp.Events)
			}
			if done || err != nil {
				return err
			}
		}

		// A watch that is broken or refused says nothing about the keys.
		if ctx.Err() == nil {
			done, err = f.read(ctx)
		}
		if done || err != nil {
			return err
		}

		if err := txn.Pause(ctx, s.Client, RetryDelay); err != nil {
			return err
		}
	}
}

// follower passes the changes of keys to the functions of one caller.
type follower struct {
	poll   Poll
	apply  Apply
	polled int64 // revision of the last poll
}

// read polls.
func (f *follower) read(ctx context.Context) (done bool, err error) {
	f.polled, done, err = f.poll(ctx)
	return done, err
}

// take reacts to those events that the last poll has not seen.
func (f *follower) take(ctx context.Context, events []*clientv3.Event) (done bool, err error) {
	news := After(f.polled, events)
	switch {
	case len(news) == 0:
		return false, nil
	case f.apply == nil:
		return f.read(ctx)
	}
	return f.apply(ctx, news)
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
