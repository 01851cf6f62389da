package e2e

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/coordd/coordd/e2e/cluster"
	clientv3 "go.etcd.io/etcd/client/v3"
	"golang.org/x/sync/errgroup"
)

const (
	loadPrefix = "load/"
	counterKey = loadPrefix + "counter"
)

// load is a mix of clients that write and read while a test disturbs their cluster. They pause between requests, except
// after [load.rush], so that waits for elections cost little processor time.
type load struct {
	cluster *cluster.Cluster
	client  *clientv3.Client   // of the operator
	clients []*clientv3.Client // of the workers
	stop    func()             // ends the workers

	answered  []atomic.Int64 // successful rounds of each worker
	rushUntil atomic.Int64   // in Unix nanoseconds

	watches  []*recorder
	watching errgroup.Group
	unwatch  func()
	past     []event // the compacted history

	mu         sync.Mutex
	acks       []event
	increments int             // acknowledged
	unknown    int             // increments with an unknown result
	leased     map[string]bool // whether each key with a lease must still exist
	stale      error           // of a read
}

// startLoad starts workers at some servers of a cluster.
func startLoad(t *testing.T, c *cluster.Cluster, endpoints ...string) *load {
	l := &load{cluster: c, client: newClient(t, c.Endpoints()...), unwatch: func() {}, leased: map[string]bool{}}
	for range 3 {
		l.clients = append(l.clients, newClient(t, endpoints...))
	}
	workers := []func(ctx context.Context, c *clientv3.Client, round int) error{
		l.put, l.put, l.increment, l.increment, l.lease, l.read, l.read, l.read,
	}
	l.answered = make([]atomic.Int64, len(workers))
	ctx, cancel := context.WithCancel(t.Context())
	var running sync.WaitGroup
	for i, work := range workers {
		running.Go(func() {
			for round := 0; ctx.Err() == nil; round++ {
				try, cancel := context.WithTimeout(ctx, 3*time.Second) // requests may hang while there is no quorum
				if work(try, l.clients[i%len(l.clients)], round) == nil {
					l.answered[i].Add(1)
				}
				cancel()
				if time.Now().UnixNano() > l.rushUntil.Load() {
					time.Sleep(50 * time.Millisecond)
				}
			}
		})
	}
	l.stop = func() { cancel(); running.Wait() }
	t.Cleanup(l.stop)
	return l
}

// watch lets each client also watch all changes.
func (l *load) watch(t *testing.T) *load {
	var ctx context.Context
	ctx, l.unwatch = context.WithCancel(t.Context())
	for _, c := range l.clients {
		r := new(recorder)
		l.watches = append(l.watches, r)
		l.watching.Go(func() error { return r.follow(ctx, c, loadPrefix, 0) })
	}
	return l
}

// rush ends the pauses and waits until every worker gets answers. They keep the speed for a moment, so that the next step
// of the test meets requests in progress.
func (l *load) rush(t *testing.T) {
	t.Helper()
	for _, rounds := range []int64{1, 10} { // a worker may wait for a leader or a connection; the others need not rush meanwhile
		enough := make([]int64, len(l.answered))
		for i := range enough {
			enough[i] = l.answered[i].Load() + rounds
		}
		for i := range enough {
			await(t, "requests do not continue", func() bool { return l.answered[i].Load() >= enough[i] })
		}
		l.rushUntil.Store(time.Now().Add(patience).UnixNano())
	}
	l.rushUntil.Store(time.Now().Add(50 * time.Millisecond).UnixNano())
}

func (l *load) put(ctx context.Context, c *clientv3.Client, round int) error {
	return l.write(ctx, c, fmt.Sprint(loadPrefix, "put/", round%100), strconv.Itoa(round))
}

func (l *load) write(ctx context.Context, c *clientv3.Client, key, value string, opts ...clientv3.OpOption) error {
	resp, err := c.Put(ctx, key, value, opts...)
	if err != nil {
		return err
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	l.acks = append(l.acks, event{key: key, value: value, revision: resp.Header.Revision})
	return nil
}

// increment counts with a compare-and-swap.
func (l *load) increment(ctx context.Context, c *clientv3.Client, _ int) error {
	got, err := c.Get(ctx, counterKey)
	if err != nil {
		return err
	}
	n, revision := counterIn(got)
	value := strconv.Itoa(n + 1)
	resp, err := c.Txn(ctx).If(clientv3.Compare(clientv3.ModRevision(counterKey), "=", revision)).Then(clientv3.OpPut(counterKey, value)).Commit()
	l.mu.Lock()
	defer l.mu.Unlock()
	switch {
	case err != nil:
		l.unknown++
	case resp.Succeeded:
		l.increments++
		l.acks = append(l.acks, event{key: counterKey, value: value, revision: resp.Header.Revision})
	}
	return err
}

func counterIn(got *clientv3.GetResponse) (n int, revision int64) {
	if len(got.Kvs) == 0 {
		return 0, 0
	}
	n, err := strconv.Atoi(string(got.Kvs[0].Value))
	if err != nil {
		panic(err)
	}
	return n, got.Kvs[0].ModRevision
}

// lease grants a lease and attaches a key to it. It revokes every second one.
func (l *load) lease(ctx context.Context, c *clientv3.Client, round int) error {
	key, keep := fmt.Sprint(loadPrefix, "lease/", round), round%2 == 1
	granted, err := c.Grant(ctx, 3600)
	if err == nil {
		err = l.write(ctx, c, key, "leased", clientv3.WithLease(granted.ID))
	}
	if err == nil && !keep {
		_, err = c.Revoke(ctx, granted.ID)
	}
	if err != nil {
		return err
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	l.leased[key] = keep
	return nil
}

// read makes a linearizable read, which must see all acknowledged writes.
func (l *load) read(ctx context.Context, c *clientv3.Client, _ int) error {
	acked := l.acked()
	got, err := c.Get(ctx, counterKey)
	if err == nil && got.Header.Revision < acked {
		l.mu.Lock()
		defer l.mu.Unlock()
		l.stale = fmt.Errorf("a linearizable read saw revision %d when %d was acknowledged", got.Header.Revision, acked)
	}
	return err
}

// acked returns the revision of the write that was acknowledged last.
func (l *load) acked() int64 {
	l.mu.Lock()
	defer l.mu.Unlock()
	if len(l.acks) == 0 {
		return 0
	}
	return l.acks[len(l.acks)-1].revision
}

// history writes a last key, and returns all events up to it. Every member and every watch must report the same ones.
func (l *load) history(t *testing.T) (history []event, last int64) {
	t.Helper()
	first, last := int64(1), put(t, l.client, loadPrefix+"last", "")
	if len(l.past) > 0 {
		first = l.past[len(l.past)-1].revision + 1
	}
	for i, m := range l.cluster.Members {
		r := &recorder{first: first}
		must(t, r.follow(within(t, patience), newClient(t, m.ClientURL), loadPrefix, last))
		got := slices.Concat(l.past, upTo(r.take(), last))
		if i == 0 {
			history = got
		} else if err := checkWatch(history, got); err != nil {
			t.Errorf("%s has another history than the first member: %v", m.Name, err)
		}
	}
	for i, r := range l.watches {
		await(t, "a watch does not get the last event", func() bool {
			return slices.ContainsFunc(r.take(), func(ev event) bool { return ev.revision >= last })
		})
		if err := checkWatch(history, upTo(r.take(), last)); err != nil {
			t.Errorf("watch %d differs from the history: %v", i, err)
		}
	}
	return history, last
}

// compact compacts the history, and keeps a copy for check.
func (l *load) compact(t *testing.T) {
	history, last := l.history(t)
	l.past = history
	l.rush(t)
	compact(t, l.client, last)
}

// check ends the load, and compares the responses and events that clients got with the history of the members.
func (l *load) check(t *testing.T) {
	t.Helper()
	l.rush(t)
	l.stop()
	history, _ := l.history(t)
	l.unwatch()
	if err := errors.Join(checkAcks(history, l.acks), l.stale, l.watching.Wait()); err != nil {
		t.Error(err)
	}
	t.Logf("%d writes acknowledged, %d increments with an unknown result", len(l.acks), l.unknown)
	if n, _ := counterIn(get(t, l.client, counterKey)); n == 0 || n < l.increments || n > l.increments+l.unknown {
		t.Errorf("the counter is %d after %d acknowledged increments and %d with an unknown result", n, l.increments, l.unknown)
	}
	exists := map[string]bool{}
	for _, kv := range get(t, l.client, loadPrefix+"lease/", clientv3.WithPrefix()).Kvs {
		exists[string(kv.Key)] = true
	}
	for key, kept := range l.leased {
		if exists[key] != kept {
			t.Errorf("the key %s exists: %t; its lease was revoked: %t", key, exists[key], !kept)
		}
	}
	checkHashes(t, l.cluster)
}
