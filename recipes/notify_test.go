package recipes

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"
)

// Notify reports each state of an acquisition, for logs and metrics.
func TestNotify(t *testing.T) {
	onEachStore(t, func(f *fixture) {
		events := make(chan Event, 100)
		s, err := NewSession(f.Context(), f.client, &SessionOptions{TTLSeconds: 60, Notify: func(e Event) { events <- e }})
		if err != nil {
			f.Fatal(err)
		}
		f.Cleanup(func() { s.Close() })
		want := func(states ...State) (last Event) {
			f.Helper()
			for _, state := range states {
				if last = <-events; last.State != state || last.After < 0 {
					f.Fatalf("Notify reported %+v, want %s", last, state)
				}
			}
			return last
		}

		lock := f.mutex(f.session, "one")
		other := f.lock(lock)
		mine := f.lockLater(f.Context(), f.mutex(s, "one"))
		want(Waiting)
		f.unlock(other)
		f.unlock(f.await(mine))
		want(Holding, Released)

		other = f.lock(lock)
		ctx, cancel := context.WithCancel(f.Context())
		mine = f.lockLater(ctx, f.mutex(s, "one"))
		want(Waiting)
		cancel()
		want(Released)
		<-mine
		f.unlock(other)

		f.unlock(f.mustHold(f.semaphore(f.session, 3).Acquire(f.Context(), 3)))
		h := f.mustHold(f.semaphore(s, 2).Acquire(f.Context(), 1))
		if e := want(Holding); !errors.Is(e.Err, ErrLimitDiffers) || !strings.HasPrefix(fmt.Sprint(e.What), "semaphore /") {
			f.Errorf("Notify does not report that the limit differs: %+v", e)
		}
		if _, err := f.client.Delete(f.Context(), h.Key()); err != nil {
			f.Fatal(err)
		}
		if e := want(Lost); !errors.Is(e.Err, ErrKeyDeleted) {
			f.Errorf("the hold was lost with %v, want ErrKeyDeleted", e.Err)
		}
	})
}

// A program counts events by kind and name, without parsing text.
func TestEventsHaveAKindAndAName(t *testing.T) {
	onEachStore(t, func(f *fixture) {
		var held []string
		notify := func(e Event) {
			if e.State == Holding {
				held = append(held, e.Kind+" "+e.Name)
			}
		}
		s, err := NewSession(f.Context(), f.client, &SessionOptions{TTLSeconds: 60, Notify: notify})
		if err != nil {
			f.Fatal(err)
		}
		f.Cleanup(func() { s.Close() })
		ctx, prefix := f.Context(), f.options.Prefix
		f.lock(f.mutex(s, "jobs/100%"))
		f.lock(NewMutex(s, "/etcd"+prefix, &MutexOptions{EtcdLayout: true}))
		f.lock(NewMutex(s, "both"+prefix, &MutexOptions{BothLayouts: true}))
		f.mustHold(NewRWMutex(s, "a b", f.options).RLock(ctx))
		f.mustHold(NewSemaphore(s, "slots", &SemaphoreOptions{Prefix: prefix, Limit: 1}).Acquire(ctx, 1))
		f.campaign(NewElection(s, "chief", &ElectionOptions{Prefix: prefix}), "v")
		f.campaign(NewElection(s, "/elect"+prefix, &ElectionOptions{EtcdLayout: true}), "v")
		queue := NewQueue(s, "mails", &QueueOptions{Prefix: prefix})
		if _, err := queue.Put(ctx, nil); err != nil {
			f.Fatal(err)
		}
		if _, err := queue.Claim(ctx); err != nil {
			f.Fatal(err)
		}
		want := []string{
			"lock jobs/100%", "lock /etcd" + prefix, "lock both" + prefix, "lock a b", "semaphore slots", "election chief", "election /elect" + prefix,
			"queue mails",
		}
		if !slices.Equal(held, want) {
			f.Errorf("Notify reported\n%q\nwant\n%q", held, want)
		}
	})
}
