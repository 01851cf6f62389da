package recipes

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"
	"sync"
	"testing"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/coordd/coordd/recipes/internal/keys"
)

// event is one change of one key.
type event struct {
	Revision   int64
	Key, Value string
	Created    int64 // the key's create revision; 0 when it is deleted
	Deleted    bool
}

// record notes the store's revision. The returned function returns all changes below prefix since then.
func (f *fixture) record(prefix string) (stop func() []event) {
	f.Helper()
	start, err := f.client.Get(f.Context(), prefix)
	if err != nil {
		f.Fatal(err)
	}
	return func() (events []event) {
		last, err := f.client.Put(f.Context(), prefix+"/end", "")
		if err != nil {
			f.Fatal(err)
		}
		ctx, cancel := context.WithCancel(f.Context())
		defer cancel()
		for resp := range f.client.Watch(ctx, prefix, clientv3.WithPrefix(), clientv3.WithRev(start.Header.Revision+1)) {
			if err := resp.Err(); err != nil {
				f.Fatal(err)
			}
			for _, ev := range resp.Events {
				events = append(events, event{
					Revision: ev.Kv.ModRevision, Key: string(ev.Kv.Key), Value: string(ev.Kv.Value),
					Created: ev.Kv.CreateRevision, Deleted: ev.Type == clientv3.EventTypeDelete,
				})
				if ev.Kv.ModRevision == last.Header.Revision {
					return events
				}
			}
		}
		f.Fatal("the watch ended before the last change")
		return nil
	}
}

// checkVisits replays the history of an exclusive lock whose holders call [fixture.visit]. Each visitor must be the oldest
// in the queue, which implies exclusion, order of arrival and rising tokens. At the end the queue must be empty.
func checkVisits(events []event, queuePrefix, register string) (violations []string) {
	queue := map[string]int64{} // create revisions by key
	for _, ev := range events {
		switch {
		case ev.Key == register:
			_, key, _ := strings.Cut(ev.Value, " ")
			if created, ok := queue[key]; !ok || created != slices.Min(slices.Collect(maps.Values(queue))) {
				violations = append(violations, fmt.Sprintf("revision %d: %s, but the queue is %v", ev.Revision, ev.Value, queue))
			}
		case !strings.HasPrefix(ev.Key, queuePrefix):
		case ev.Deleted:
			delete(queue, ev.Key)
		default:
			queue[ev.Key] = ev.Created
		}
	}
	if len(queue) > 0 {
		violations = append(violations, fmt.Sprintf("in the queue forever: %v", queue))
	}
	return violations
}

func TestVisitCheckerReports(t *testing.T) {
	a, b := event{Key: "q/a", Created: 1}, event{Key: "q/b", Created: 2}
	leaves := func(e event) event { return event{Key: e.Key, Deleted: true} }
	visits := func(e event) event { return event{Key: "register", Value: "enter " + e.Key} }
	for name, c := range map[string]struct {
		events     []event
		violations int
	}{
		"in order":          {[]event{a, b, visits(a), leaves(a), visits(b), leaves(b)}, 0},
		"not first":         {[]event{a, b, visits(b), leaves(a), leaves(b)}, 1},
		"after its release": {[]event{a, leaves(a), visits(a)}, 1},
		"never released":    {[]event{a, visits(a)}, 1},
	} {
		if got := checkVisits(c.events, "q/", "register"); len(got) != c.violations {
			t.Errorf("%s: the violations are %q, want %d", name, got, c.violations)
		}
	}
}

// visit enters and leaves the register while it holds h. Its writes have no guard, so the history shows when holders
// overlap.
func (f *fixture) visit(h *Hold, register string) error {
	for _, action := range []string{"enter", "leave"} {
		if _, err := f.client.Put(f.Context(), register, action+" "+h.Key()); err != nil {
			return err
		}
	}
	return nil
}

func TestFIFOOfTenContenders(t *testing.T) {
	f := newFixture(t)
	m := f.mutex(f.session, "one")
	register := m.path + "/register"
	stop := f.record(m.path)
	holder := f.lock(m)
	const contenders = 10
	outcomes := make([]<-chan outcome, contenders)
	for i := range outcomes {
		outcomes[i] = f.lockLater(t.Context(), m)
		f.awaitQueue(m, i+2)
	}
	if err := f.visit(holder, register); err != nil {
		t.Fatal(err)
	}
	f.unlock(holder)
	for i := range outcomes {
		o := <-outcomes[i]
		if o.err != nil {
			t.Fatal(o.err)
		}
		if err := f.visit(o.hold, register); err != nil {
			t.Fatal(err)
		}
		f.unlock(o.hold)
	}
	for _, wrong := range checkVisits(stop(), m.path+keys.QueueDir, register) {
		t.Error(wrong)
	}
}

// Many goroutines of several sessions compete for a lock while replies to enqueues and removals are lost.
func TestMutualExclusionStress(t *testing.T) {
	var faults faults
	f := newFixture(t, faults.option())
	m := f.mutex(f.session, "one")
	register := m.path + "/register"
	stop := f.record(m.path)
	faults.set(everyNthReplyLost(7))
	const sessions, goroutines, rounds = 3, 4, 8
	var wg sync.WaitGroup
	for range sessions {
		m := f.mutex(openSession(t, f.client, 60), "one")
		for range goroutines {
			wg.Go(func() {
				for range rounds {
					h, err := m.Lock(t.Context())
					if err == nil {
						err = f.visit(h, register)
					}
					if err == nil {
						err = h.Unlock(t.Context())
					}
					if err != nil {
						t.Error(err)
						return
					}
				}
			})
		}
	}
	wg.Wait()
	events := stop()
	for _, wrong := range checkVisits(events, m.path+keys.QueueDir, register) {
		t.Error(wrong)
	}
	visits := 0
	for _, ev := range events {
		if strings.HasPrefix(ev.Value, "enter ") {
			visits++
		}
	}
	if want := sessions * goroutines * rounds; visits != want {
		t.Errorf("%d visits recorded, want %d", visits, want)
	}
}
