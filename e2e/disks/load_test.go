//go:build long

package disks_test

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/coordd/coordd/e2e/internal/harness"
	"github.com/coordd/coordd/e2e/internal/history"
	clientv3 "go.etcd.io/etcd/client/v3"
)

const (
	loadPrefix = "load/"
	registers  = 8 // keys
)

// load is a set of clients that put and get, with their results.
type load struct {
	stop    context.CancelFunc
	running sync.WaitGroup
	begin   time.Time

	mu      sync.Mutex
	next    int64           // the last value that was put
	replies []history.Reply // and puts with unknown results
	acked   int
}

// startLoad starts clients, which work until end or the end of the test.
func startLoad(t testing.TB, clients int, endpoints ...string) *load {
	t.Helper()
	ctx, cancel := context.WithCancel(t.Context())
	l := &load{stop: cancel, begin: time.Now()}
	for id := range clients {
		c := newClient(t, endpoints...)
		l.running.Go(func() { l.work(ctx, c, rand.New(rand.NewPCG(uint64(id), 0))) })
	}
	t.Cleanup(l.end)
	return l
}

func (l *load) end() {
	l.stop()
	l.running.Wait()
}

func (l *load) work(ctx context.Context, c *clientv3.Client, random *rand.Rand) {
	for ctx.Err() == nil {
		key := fmt.Sprint(loadPrefix, random.IntN(registers))
		try, cancel := context.WithTimeout(ctx, 3*time.Second)
		if random.IntN(4) == 0 {
			l.get(try, c, key)
		} else {
			l.put(try, c, key)
		}
		cancel()
	}
}

func (l *load) put(ctx context.Context, c *clientv3.Client, key string) {
	l.mu.Lock()
	l.next++
	value := strconv.FormatInt(l.next, 10)
	l.mu.Unlock()
	r := history.Reply{Call: time.Since(l.begin), Put: map[string]string{key: value}}
	resp, err := c.Put(ctx, key, value+padding)
	r.Return = time.Since(l.begin)
	l.mu.Lock()
	defer l.mu.Unlock()
	if err == nil {
		r.Revision = resp.Header.Revision
		l.acked++
	}
	l.replies = append(l.replies, r)
}

func (l *load) get(ctx context.Context, c *clientv3.Client, key string) {
	r := history.Reply{Call: time.Since(l.begin), Read: map[string]string{key: ""}}
	resp, err := c.Get(ctx, key)
	if err != nil {
		return
	}
	r.Return, r.Revision = time.Since(l.begin), resp.Header.Revision
	if len(resp.Kvs) == 1 {
		r.Read[key] = strings.TrimSuffix(string(resp.Kvs[0].Value), padding)
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	l.replies = append(l.replies, r)
}

// padding makes an entry of the log longer than two sectors.
var padding = strings.Repeat(" ", 3*512)

// acks returns the number of acknowledged writes.
func (l *load) acks() int {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.acked
}

// await waits for further acknowledged writes.
func (l *load) await(t testing.TB, more int) {
	t.Helper()
	want := l.acks() + more
	poll(t, fmt.Sprintf("%d more writes", more), func() bool { return l.acks() >= want })
}

// check compares the clients' results with the history of the store. It returns an error if an acknowledged write is
// lost, or if the results are not linearizable. Call end first.
func (l *load) check(events []history.Event) error {
	for i := range events {
		events[i].Value = strings.TrimSuffix(events[i].Value, padding)
	}
	replies, unexplained := history.Settle(events, l.replies)
	if wrong := slices.Concat(history.Serial(events, replies), unexplained, history.Complete(events)); len(wrong) > 0 {
		return fmt.Errorf("%d violations: %s", len(wrong), strings.Join(wrong[:min(len(wrong), 10)], "\n"))
	}
	return nil
}

// conclude ends the load and compares its results with every member's history.
func (r fixture[D]) conclude(t testing.TB, l *load) error {
	t.Helper()
	l.end()
	c := newClient(t, r.Endpoints()...)
	var last *clientv3.PutResponse
	poll(t, "a last write", func() bool { // a member whose disk has hung refuses writes until it has caught up
		var err error
		last, err = c.Put(harness.WithTimeout(t, 30*time.Second), loadPrefix+"last", "0")
		return err == nil
	})
	for _, m := range r.Members {
		events, err := eventsOf(harness.WithTimeout(t, time.Minute), newClient(t, m.ClientURL), last.Header.Revision)
		if err != nil {
			t.Fatalf("history of %s: %v", m.Name, err)
		}
		if err := l.check(events); err != nil {
			return fmt.Errorf("compared with the history of %s: %w", m.Name, err)
		}
	}
	t.Logf("%d of %d writes acknowledged", l.acked, l.next)
	return r.compareHashes(t)
}

// compareHashes returns an error if members differ at the present revision.
func (r fixture[D]) compareHashes(t testing.TB) error {
	t.Helper()
	var first *clientv3.HashKVResponse
	for _, m := range r.Members {
		c := newClient(t, m.ClientURL)
		// A linearizable read: afterwards, the member has this revision.
		now, err := c.Get(harness.WithTimeout(t, 30*time.Second), loadPrefix, clientv3.WithCountOnly())
		if err != nil {
			t.Fatal(err)
		}
		hash, err := c.HashKV(harness.WithTimeout(t, 30*time.Second), m.ClientURL, now.Header.Revision)
		if err != nil {
			t.Fatalf("hash of %s: %v", m.Name, err)
		}
		if first == nil {
			first = hash
		}
		if hash.Hash != first.Hash {
			return fmt.Errorf("%s has hash %08x at revision %d, %s has %08x", m.Name, hash.Hash, now.Header.Revision, r.Members[0].Name, first.Hash)
		}
	}
	return nil
}

// eventsOf returns all events of a member's store up to a revision.
func eventsOf(ctx context.Context, c *clientv3.Client, last int64) ([]history.Event, error) {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	var events []history.Event
	for resp := range c.Watch(ctx, "", clientv3.WithPrefix(), clientv3.WithRev(1)) {
		if err := resp.Err(); err != nil {
			return nil, err
		}
		for _, ev := range resp.Events {
			events = append(events, history.EventOf(ev))
		}
		if n := len(events); n > 0 && events[n-1].Revision >= last {
			return events, nil
		}
	}
	return nil, errors.Join(errors.New("the watch ended early"), ctx.Err())
}

func TestLoadCheckReports(t *testing.T) {
	event := func(revision, value int64) history.Event {
		return history.Event{Revision: revision, Key: loadPrefix + "k", Value: strconv.FormatInt(value, 10)}
	}
	told := func(reads int64) *load {
		has := func(value int64) map[string]string { return map[string]string{loadPrefix + "k": fmt.Sprint(value)} }
		return &load{replies: []history.Reply{
			{Call: 0, Return: 1, Revision: 2, Put: has(1)},
			{Call: 2, Return: 3, Revision: 3, Put: has(2)},
			{Call: 4, Put: has(3)},
			{Call: 5, Return: 6, Revision: reads + 1, Read: has(reads)},
		}}
	}
	if err := told(2).check([]history.Event{event(2, 1), event(3, 2)}); err != nil {
		t.Errorf("the check reports a correct history: %v", err)
	}
	if err := told(3).check([]history.Event{event(2, 1), event(3, 2), event(4, 3)}); err != nil {
		t.Errorf("the check reports a correct history with an unknown result: %v", err)
	}
	for name, err := range map[string]error{
		"lost write":      told(2).check([]history.Event{event(2, 1)}),
		"moved write":     told(2).check([]history.Event{event(2, 1), event(4, 2)}),
		"gap":             told(2).check([]history.Event{event(2, 1), event(3, 2), event(5, 3)}),
		"stale read":      told(1).check([]history.Event{event(2, 1), event(3, 2)}),
		"unwritten value": told(3).check([]history.Event{event(2, 1), event(3, 2)}),
	} {
		if err == nil {
			t.Errorf("the check does not report: %s", name)
		}
	}
}
