package harness

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	"go.etcd.io/etcd/api/v3/mvccpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"
)

// event is one change of one key, as a watch reports it.
type event struct {
	deleted    bool
	key, value string
	revision   int64
}

func eventOf(ev *clientv3.Event) event {
	return event{ev.Type == mvccpb.Event_DELETE, string(ev.Kv.Key), string(ev.Kv.Value), ev.Kv.ModRevision}
}

// checkAcks returns an error for an acknowledged write that the history lacks.
func checkAcks(history []event, acks []event) error {
	puts := map[event]bool{}
	for _, ev := range history {
		puts[ev] = true
	}
	for _, a := range acks {
		if !puts[a] {
			return fmt.Errorf("an acknowledged write is lost: %s = %q at revision %d", a.key, a.value, a.revision)
		}
	}
	return nil
}

// checkWatch returns an error unless a watch saw every event of the history once, in order.
func checkWatch(history, seen []event) error {
	for i := range min(len(history), len(seen)) {
		if history[i] != seen[i] {
			return fmt.Errorf("event %d of the watch is %+v, but in the history it is %+v", i, seen[i], history[i])
		}
	}
	if len(seen) != len(history) {
		return fmt.Errorf("the watch saw %d events of %d", len(seen), len(history))
	}
	return nil
}

// recorder collects the events of a watch.
type recorder struct {
	first int64 // the first revision; 0: 1

	mu     sync.Mutex
	events []event
}

func (r *recorder) take() []event {
	r.mu.Lock()
	defer r.mu.Unlock()
	return slices.Clone(r.events)
}

// follow watches a prefix until it has seen all events up to revision last, which must be that of an event under the
// prefix. If last is 0, it returns nil when ctx ends.
//
// etcd's client logs in whenever it opens a new stream, and that can end the watch in two ways. The login can fail, for
// example at a member that is stopping, and the client does not repeat it (etcd-io/etcd#15539). Or the client shows an
// earlier token to a server that has restarted or received a snapshot. Programs must watch again, and so does follow.
func (r *recorder) follow(ctx context.Context, c *clientv3.Client, prefix string, last int64) error {
	for {
		err := r.watch(ctx, c, prefix, last)
		if err == nil {
			return nil
		}

		// The client keeps only the text of a refusal.
		isOldToken := err.Error() == rpctypes.ErrGRPCInvalidAuthToken.Error()
		if !isOldToken && !IsTransient(err) {
			return err
		}
		time.Sleep(retryDelay)
	}
}

// watch continues after the last recorded event.
func (r *recorder) watch(ctx context.Context, c *clientv3.Client, prefix string, last int64) error {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	next := max(r.first, 1)
	if seen := r.take(); len(seen) > 0 {
		next = seen[len(seen)-1].revision + 1
	}
	for resp := range c.Watch(ctx, prefix, clientv3.WithPrefix(), clientv3.WithRev(next)) {
		if err := resp.Err(); err != nil {
			if last == 0 && ctx.Err() != nil {
				return nil
			}
			return err
		}
		r.mu.Lock()
		for _, ev := range resp.Events {
			r.events = append(r.events, eventOf(ev))
		}
		r.mu.Unlock()
		if last > 0 && len(resp.Events) > 0 && resp.Events[len(resp.Events)-1].Kv.ModRevision >= last {
			return nil
		}
	}
	if last == 0 && ctx.Err() != nil {
		return nil
	}
	return errors.Join(errors.New("the watch ended early"), ctx.Err())
}

// upTo removes events after a revision. A write can succeed after its client has stopped waiting.
func upTo(history []event, last int64) []event {
	later := slices.IndexFunc(history, func(ev event) bool { return ev.revision > last })
	if later < 0 {
		return history
	}
	return history[:later]
}
