package slots

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/coordd/coordd/coordd/coorddtest"
	clientv3 "go.etcd.io/etcd/client/v3"
)

func newSemaphores(t *testing.T) (Semaphores, *Group) {
	t.Helper()
	client, err := clientv3.New(clientv3.Config{Endpoints: []string{coorddtest.Start(t)}})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { client.Close() })
	ours, err := NewGroup(client, DefaultPrefix, DefaultGroup)
	if err != nil {
		t.Fatal(err)
	}
	return Semaphores{client}, ours
}

// read returns a semaphore as an old locksmith does.
func read(t *testing.T, l Semaphores) (semaphore, int64) {
	t.Helper()
	value, index, err := l.Read(t.Context(), "")
	if err != nil {
		t.Fatal(err)
	}
	var s semaphore
	if err := json.Unmarshal([]byte(value), &s); err != nil {
		t.Fatal(err)
	}
	return s, index
}

// oldLock does what an old locksmithctl does: it reads, changes and swaps.
func oldLock(ctx context.Context, l Semaphores, id string) error {
	value, index, err := l.Read(ctx, "")
	if err != nil {
		return err
	}
	var s semaphore
	if err := json.Unmarshal([]byte(value), &s); err != nil {
		return err
	}
	if s.Free <= 0 {
		return fmt.Errorf("%w: semaphore is at %d", ErrRefused, s.Free)
	}
	s.Free--
	s.Holders = append(s.Holders, id)
	slices.Sort(s.Holders)
	return swap(ctx, l, index, s)
}

func oldUnlock(ctx context.Context, l Semaphores, id string) error {
	value, index, err := l.Read(ctx, "")
	if err != nil {
		return err
	}
	var s semaphore
	if err := json.Unmarshal([]byte(value), &s); err != nil {
		return err
	}
	s.Free++
	s.Holders = slices.DeleteFunc(s.Holders, func(h string) bool { return h == id })
	return swap(ctx, l, index, s)
}

func swap(ctx context.Context, l Semaphores, index int64, s semaphore) error {
	value, err := json.Marshal(s)
	if err != nil {
		return err
	}
	_, refusal, err := l.Swap(ctx, "", index, string(value))
	if refusal != "" {
		return fmt.Errorf("%w: %s", ErrRefused, refusal)
	}
	return err
}

// TestEachSeesTheOther: each program sees the slots that the other has taken.
func TestEachSeesTheOther(t *testing.T) {
	l, ours := newSemaphores(t)
	if s, index := read(t, l); s.Free != 1 || s.Max != 1 || s.Holders == nil || index != 1 {
		t.Errorf("the first semaphore is %+v at index %d, want 1 of 1 slots free at index 1", s, index)
	}
	slot, err := ours.Acquire(t.Context(), Request{ID: "new"})
	if err != nil {
		t.Fatal(err)
	}
	if s, _ := read(t, l); s.Free != 0 || !slices.Equal(s.Holders, []string{"new"}) {
		t.Errorf("the semaphore omits the slot of a new client: %+v", s)
	}
	if err := oldLock(t.Context(), l, "old"); !errors.Is(err, ErrRefused) {
		t.Errorf("an old client's lock of a full group returned %v, want ErrRefused", err)
	}
	if err := slot.Release(t.Context()); err != nil {
		t.Fatal(err)
	}
	if err := oldLock(t.Context(), l, "old"); err != nil {
		t.Fatal(err)
	}
	if _, err := ours.Acquire(t.Context(), Request{ID: "new"}); !errors.Is(err, ErrFull) {
		t.Errorf("a new client's Acquire in a full group returned %v, want ErrFull", err)
	}
	if s, err := ours.Find(t.Context(), "old"); err != nil || s.Record.TakenBy != takenByV2 {
		t.Errorf("the slot of an old client is %+v, %v", s, err)
	}
	if err := oldUnlock(t.Context(), l, "old"); err != nil {
		t.Fatal(err)
	}
	if s, _ := read(t, l); s.Free != 1 || len(s.Holders) > 0 {
		t.Errorf("after all releases the semaphore is %+v", s)
	}
}

// TestStaleSwaps: after any change, a swap with an earlier index changes nothing.
func TestStaleSwaps(t *testing.T) {
	l, ours := newSemaphores(t)
	two := 2
	var slot *Slot
	for _, c := range []struct {
		name   string
		change func() error
	}{
		{"limit", func() error { _, err := ours.SetMax(t.Context(), two); return err }},
		{"taken", func() (err error) { slot, err = ours.Acquire(t.Context(), Request{ID: "new"}); return err }},
		{"released", func() error { return slot.Release(t.Context()) }},
		{"paused", func() error { return ours.Pause(t.Context(), Pause{By: "me", Since: time.Now()}) }},
	} {
		s, index := read(t, l)
		if err := c.change(); err != nil {
			t.Fatal(c.name, err)
		}
		_, changed := read(t, l)
		if changed <= index {
			t.Errorf("%s: the index changed from %d to %d, want an increase", c.name, index, changed)
		}
		s.Holders = append(s.Holders, "old")
		if err := swap(t.Context(), l, index, s); !errors.Is(err, ErrRefused) {
			t.Errorf("%s: a swap with an earlier index returned %v, want ErrRefused", c.name, err)
		}
	}
	if s, _ := read(t, l); s.Free != 0 || s.Max != 2 || len(s.Holders) > 0 {
		t.Errorf("the semaphore of a paused group is %+v, want 0 of 2 slots free", s)
	}
	if err := swap(t.Context(), l, 0, semaphore{Max: 2, Holders: []string{"old"}}); !errors.Is(err, ErrRefused) {
		t.Errorf("a swap that takes a slot of a paused group returned %v, want ErrRefused", err)
	}
}

// TestInvalidValues: an invalid value changes nothing.
func TestInvalidValues(t *testing.T) {
	l, ours := newSemaphores(t)
	for _, value := range []string{"", "no", "[]", `{"max":-1}`, `{"max":1,"holders":[""]}`, `{"max":"x"}`,
		`{"max":1,"holders":["a","b"]}`, `{"max":2,"holders":["a","a"]}`} {
		if _, refusal, err := l.Swap(t.Context(), "", 0, value); refusal == "" || err != nil {
			t.Errorf("Swap to %q returned %q, %v, want a refusal", value, refusal, err)
		}
	}
	if s, err := ours.State(t.Context()); err != nil || len(s.Holders) > 0 || s.Max != 1 {
		t.Errorf("refused swaps changed the group to %+v, %v", s, err)
	}
}

// TestOrderOfHolders: an old locksmith uses a binary search for its machine.
func TestOrderOfHolders(t *testing.T) {
	l, ours := newSemaphores(t)
	want := []string{"N", "a b", "n", "n-1", "n/1", "n10", "n:1", "n~", "ü"}
	if _, err := ours.SetMax(t.Context(), len(want)); err != nil {
		t.Fatal(err)
	}
	for _, id := range want {
		if _, err := ours.Acquire(t.Context(), Request{ID: id}); err != nil {
			t.Fatal(err)
		}
	}
	if s, _ := read(t, l); !slices.Equal(s.Holders, want) || !slices.IsSorted(want) {
		t.Errorf("the holders are %q, want %q", s.Holders, want)
	}
}

// TestManyChanges: one swap can add and remove many holders, as when an operator imports
// a semaphore from etcd.
func TestManyChanges(t *testing.T) {
	l, ours := newSemaphores(t)
	if _, err := ours.Acquire(t.Context(), Request{ID: "z"}); err != nil {
		t.Fatal(err)
	}
	for _, to := range []semaphore{
		{Free: 0, Max: 3, Holders: []string{"a", "b", "c"}},
		{Free: 1, Max: 3, Holders: []string{"b", "d"}},
		{Free: -1, Max: 1, Holders: []string{"b", "e"}}, // the limit was lowered
		{Free: 1, Max: 1, Holders: []string{}},
	} {
		if err := swap(t.Context(), l, 0, to); err != nil {
			t.Fatalf("swap to %+v: %v", to, err)
		}
		to.Free = max(to.Free, 0)
		if s, _ := read(t, l); fmt.Sprint(s) != fmt.Sprint(to) {
			t.Errorf("the semaphore is %+v, want %+v", s, to)
		}
	}
	if events, err := ours.History(t.Context(), 100); err != nil || len(events) != 12 { // 6 slots, taken and released
		t.Errorf("the history is %+v, %v, want 12 events", events, err)
	}
	if err := swap(t.Context(), l, 0, semaphore{Max: 2, Holders: []string{"a", "b", "c"}}); !errors.Is(err, ErrRefused) {
		t.Errorf("a swap to more holders than slots returned %v, want ErrRefused", err)
	}
	if s, _ := read(t, l); s.Max != 1 || len(s.Holders) > 0 {
		t.Errorf("a refused swap changed the semaphore to %+v", s)
	}
}

// TestLockTwice: if several clients lock the same id at the same moment, one succeeds.
func TestLockTwice(t *testing.T) {
	l, ours := newSemaphores(t)
	if _, err := ours.SetMax(t.Context(), 5); err != nil {
		t.Fatal(err)
	}
	s, index := read(t, l)
	s.Holders = []string{"m"}
	locked := make(chan error, 8)
	for range cap(locked) {
		go func() { locked <- swap(t.Context(), l, index, s) }()
	}
	succeeded := 0
	for range cap(locked) {
		if err := <-locked; err == nil {
			succeeded++
		} else if !errors.Is(err, ErrRefused) {
			t.Error(err)
		}
	}
	if succeeded != 1 {
		t.Errorf("%d of %d swaps succeeded, want one", succeeded, cap(locked))
	}
}

// TestBothAtOnce: old and new clients together never hold more slots than the limit.
func TestBothAtOnce(t *testing.T) {
	l, ours := newSemaphores(t)
	if _, err := ours.SetMax(t.Context(), 2); err != nil {
		t.Fatal(err)
	}
	var mu sync.Mutex
	inside, limit, taken := 0, 0, map[string]int{}
	enter := func(kind string, n int) {
		mu.Lock()
		defer mu.Unlock()
		inside += n
		limit = max(limit, inside)
		if n > 0 {
			taken[kind]++
		}
	}
	ctx, cancel := context.WithTimeout(t.Context(), 30*time.Second)
	defer cancel()
	var running sync.WaitGroup
	for i := range 3 {
		running.Go(func() {
			id := fmt.Sprint("old", i)
			for n := 0; n < 5 && ctx.Err() == nil; {
				if oldLock(ctx, l, id) != nil {
					continue
				}
				n++
				enter("old", 1)
				enter("old", -1)
				for oldUnlock(ctx, l, id) != nil && ctx.Err() == nil {
				}
			}
		})
		running.Go(func() {
			for n := 0; n < 5 && ctx.Err() == nil; {
				slot, err := ours.Acquire(ctx, Request{ID: fmt.Sprint("new", i)})
				if err != nil {
					continue
				}
				n++
				enter("new", 1)
				enter("new", -1)
				if err := slot.Release(ctx); err != nil {
					t.Error(err)
				}
			}
		})
	}
	running.Wait()
	if limit > 2 || taken["old"] != 15 || taken["new"] != 15 {
		t.Errorf("up to %d slots were held, limit 2; locks: %v, want 15 of each kind", limit, taken)
	}
	if s, err := ours.State(t.Context()); err != nil || len(s.Holders) > 0 {
		t.Errorf("after all releases the group is %+v, %v", s, err)
	}
}
