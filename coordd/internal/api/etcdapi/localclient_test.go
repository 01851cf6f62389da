package etcdapi

import (
	"context"
	"runtime"
	"testing"

	clientv3 "go.etcd.io/etcd/client/v3"
)

// TestLocalWatchEndsWithItsContext checks that a watch ends with its context even if the client does not receive any more.
func TestLocalWatchEndsWithItsContext(t *testing.T) {
	r := newHarness(t, nil)
	c, _ := r.etcd.ClientFor(t.Context())
	defer c.Close()
	ctx, cancel := context.WithCancel(t.Context())
	if got := <-c.Watch(ctx, "a"); !got.Created || r.Store.Watchers() != 1 {
		t.Fatalf("received %v with %d watchers; want 1 created watch", got, r.Store.Watchers())
	}
	if _, err := c.Put(ctx, "a", "an event that nobody receives"); err != nil {
		t.Fatal(err)
	}
	cancel()
	for r.Store.Watchers() > 0 {
		runtime.Gosched()
	}
	<-c.Watch(t.Context(), "a")
	if c.Close(); r.Store.Watchers() != 0 {
		t.Errorf("%d watchers remain after Close", r.Store.Watchers())
	}
}

// TestLocalClientClosesWhileItsWatchIsRefused closes a client while its watch is refused, which must not hang.
func TestLocalClientClosesWhileItsWatchIsRefused(t *testing.T) {
	r := newHarness(t, nil)
	for range 2000 {
		c, _ := r.etcd.ClientFor(t.Context())
		refused := c.Watch(t.Context(), "b", clientv3.WithRange("a"))
		runtime.Gosched()
		c.Close()
		if answer := <-refused; len(answer.Events) > 0 {
			t.Fatalf("a watch of an empty range received %v", answer.Events)
		}
	}
}
