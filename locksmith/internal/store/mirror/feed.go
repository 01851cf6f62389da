package mirror

import (
	"context"
	"crypto/rand"
	"sync"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/coordd/coordd/recipes/connection"
)

// maxEvents bounds the events that wait for a sync. Beyond that, it is cheaper to list the keys again.
const maxEvents = 50_000

// feed collects the events of a mirror's watches.
type feed struct {
	news    chan struct{} // has a value if take has something new
	cancel  func()
	running sync.WaitGroup

	mu       sync.Mutex
	events   []*clientv3.Event
	isBroken bool // events are missing, or a trigger has changed
}

// startFeed watches the changes after a revision.
func startFeed(c *Config, revision int64) *feed {
	ctx, cancel := context.WithCancel(connection.WithWatchStream(context.Background(), rand.Text()))
	f := &feed{news: make(chan struct{}, 1), cancel: cancel}
	watch := func(keys clientv3.Op, accept func([]*clientv3.Event) bool) {
		f.running.Go(func() {
			defer f.update(func() { f.isBroken = true })
			defer cancel()
			responses := c.Store.Watch(ctx, string(keys.KeyBytes()), clientv3.WithRange(string(keys.RangeBytes())), clientv3.WithRev(revision+1))
			for {
				select {
				case resp, ok := <-responses:
					if !ok || resp.Err() != nil || !accept(resp.Events) {
						return
					}
				case <-ctx.Done(): // after several refusals at once, the client may leave a channel open
					return
				}
			}
		})
	}
	watch(c.Keys, f.add)
	for _, trigger := range c.Triggers {
		watch(trigger, func(events []*clientv3.Event) bool { return len(events) == 0 })
	}
	return f
}

func (f *feed) add(events []*clientv3.Event) (hasRoom bool) {
	f.update(func() {
		f.events = append(f.events, events...)
		hasRoom = len(f.events) < maxEvents
	})
	return hasRoom
}

func (f *feed) update(change func()) {
	f.mu.Lock()
	defer f.mu.Unlock()
	change()
	select {
	case f.news <- struct{}{}:
	default:
	}
}

// take returns the events since the last call.
func (f *feed) take() (events []*clientv3.Event, isIntact bool) {
	f.mu.Lock()
	defer f.mu.Unlock()
	select {
	case <-f.news:
	default:
	}
	events, f.events = f.events, nil
	return events, !f.isBroken
}

func (f *feed) stop() {
	f.cancel()
	f.running.Wait()
}
