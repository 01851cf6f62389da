package harness

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/coordd/coordd/e2e/internal/cluster"
	"github.com/coordd/coordd/e2e/testenv"
)

const (
	loadPrefix = "load/"
	counterKey = loadPrefix + "counter"
)

// Load is a mix of clients that write and read while a test disturbs their cluster. They pause between requests, except
// after [Load.Rush], so that waits for elections cost little CPU time.
type Load struct {
	Cluster *cluster.Cluster
	Client  *clientv3.Client   // of the operator
	Clients []*clientv3.Client // of the workers
	Stop    func()             // ends the workers

	answered  []atomic.Int64 // successful rounds of each worker
	rushUntil atomic.Int64   // in Unix nanoseconds

	watches []*recorder
	unwatch func()  // ends the watches, and waits for that
	past    []event // the compacted history

	mu         sync.Mutex
	acks       []event
	increments int             // acknowledged
	unknown    int             // increments with an unknown result
	leased     map[string]bool // whether each key with a lease must still exist
	stale      error           // of a read
}

// StartLoad starts workers at some servers of a cluster.
func StartLoad(t *testing.T, c *cluster.Cluster, endpoints ...string) *Load {
	l := &Load{Cluster: c, Client: NewClient(t, c.Endpoints()...), unwatch: func() {}, leased: map[string]bool{}}
	for range 3 {
		l.Clients = append(l.Clients, NewClient(t, endpoints...))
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
				if work(try, l.Clients[i%len(l.Clients)], round) == nil {
					l.answered[i].Add(1)
				}
				cancel()
				if time.Now().UnixNano() > l.rushUntil.Load() {
					time.Sleep(50 * time.Millisecond)
				}
			}
		})
	}
	l.Stop = func() { cancel(); running.Wait() }
	t.Cleanup(l.Stop)
	return l
}

// Watch lets each client also watch all changes. If a watch cannot be resumed, the test fails with its error.
func (l *Load) Watch(t *testing.T) *Load {
	ctx, cancel := context.WithCancel(t.Context())
	var watching sync.WaitGroup
	for i, c := range l.Clients {
		r := new(recorder)
		l.watches = append(l.watches, r)
		watching.Go(func() {
			if err := r.follow(ctx, c, loadPrefix, 0); err != nil {
				t.Errorf("watch %d has ended: %v", i, err)
			}
		})
	}

	l.unwatch = func() {
		cancel()
		watching.Wait()
	}
	t.Cleanup(l.unwatch)
	return l
}

// Rush ends the pauses and waits until every worker gets answers. They keep the speed for a moment, so that the next step
// of the test meets requests in progress.
func (l *Load) Rush(t *testing.T) {
	t.Helper()
	for _, rounds := range []int64{1, 10} { // a worker may wait for a leader or a connection; the others need not rush meanwhile
		enough := make([]int64, len(l.answered))
		for i := range enough {
			enough[i] = l.answered[i].Load() + rounds
		}
		for i := range enough {
			Await(t, "requests do not continue", func() bool { return l.answered[i].Load() >= enough[i] })
		}
		l.rushUntil.Store(time.Now().Add(Timeout).UnixNano())
	}
	l.rushUntil.Store(time.Now().Add(50 * time.Millisecond).UnixNano())
}

func (l *Load) put(ctx context.Context, c *clientv3.Client, round int) error {
	return l.write(ctx, c, fmt.Sprint(loadPrefix, "put/", round%100), strconv.Itoa(round))
}

func (l *Load) write(ctx context.Context, c *clientv3.Client, key, value string, opts ...clientv3.OpOption) error {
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
func (l *Load) increment(ctx context.Context, c *clientv3.Client, _ int) error {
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
func (l *Load) lease(ctx context.Context, c *clientv3.Client, round int) error {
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
func (l *Load) read(ctx context.Context, c *clientv3.Client, _ int) error {
	acked := l.Acked()
	got, err := c.Get(ctx, counterKey)
	if err == nil && got.Header.Revision < acked {
		l.mu.Lock()
		defer l.mu.Unlock()
		l.stale = fmt.Errorf("a linearizable read saw revision %d when %d was acknowledged", got.Header.Revision, acked)
	}
	return err
}

// Acked returns the revision of the write that was acknowledged last.
func (l *Load) Acked() int64 {
	l.mu.Lock()
	defer l.mu.Unlock()
	if len(l.acks) == 0 {
		return 0
	}
	return l.acks[len(l.acks)-1].revision
}

// history writes a last key, and returns all events up to it. Every member and every watch must report the same ones.
func (l *Load) history(t *testing.T) (history []event, last int64) {
	t.Helper()
	first, last := int64(1), Put(t, l.Client, loadPrefix+"last", "")
	if len(l.past) > 0 {
		first = l.past[len(l.past)-1].revision + 1
	}
	for i, m := range l.Cluster.Members {
		r := &recorder{first: first}
		testenv.Must(t, r.follow(Context(t), NewClient(t, m.ClientURL), loadPrefix, last))
		got := slices.Concat(l.past, upTo(r.take(), last))
		if i == 0 {
			history = got
		} else if err := checkWatch(history, got); err != nil {
			t.Errorf("%s has another history than the first member: %v", m.Name, err)
		}
	}
	for i, r := range l.watches {
		Await(t, "a watch does not get the last event", func() bool {
			return slices.ContainsFunc(r.take(), func(ev event) bool { return ev.revision >= last })
		})
		if err := checkWatch(history, upTo(r.take(), last)); err != nil {
			t.Errorf("watch %d differs from the history: %v", i, err)
		}
	}
	return history, last
}

// Compact compacts the history, and keeps a copy for [Load.Check].
func (l *Load) Compact(t *testing.T) {
	history, last := l.history(t)
	l.past = history
	l.Rush(t)
	Compact(t, l.Client, last)
}

// Check ends the load, and compares the responses and events that clients got with the history of the members.
func (l *Load) Check(t *testing.T) {
	t.Helper()
	l.Rush(t)
	l.Stop()
	history, _ := l.history(t)
	l.unwatch()
	if err := errors.Join(checkAcks(history, l.acks), l.stale); err != nil {
		t.Error(err)
	}
	t.Logf("%d writes acknowledged, %d increments with an unknown result", len(l.acks), l.unknown)
	if n, _ := counterIn(Get(t, l.Client, counterKey)); n == 0 || n < l.increments || n > l.increments+l.unknown {
		t.Errorf("the counter is %d after %d acknowledged increments and %d with an unknown result", n, l.increments, l.unknown)
	}
	exists := map[string]bool{}
	for _, kv := range Get(t, l.Client, loadPrefix+"lease/", clientv3.WithPrefix()).Kvs {
		exists[string(kv.Key)] = true
	}
	for key, kept := range l.leased {
		if exists[key] != kept {
			t.Errorf("the key %s exists: %t; its lease was revoked: %t", key, exists[key], !kept)
		}
	}
	CheckHashes(t, l.Cluster)
}

// StartFilled starts a cluster with enough data that requests arrive while a member copies them. Its leader rarely
// changes by itself.
func StartFilled(t *testing.T, program string, size int) *cluster.Cluster {
	c := StartSpec(t, cluster.Spec{Program: program, Size: size, Flags: []string{"--election-timeout", "2000"}})
	Fill(t, NewClient(t, c.Endpoints()...), 80, 100<<10)
	return c
}

// RestartAll ends each member with SIGTERM and starts it again. The leader is last, and must hand over.
func (l *Load) RestartAll(t *testing.T) {
	_, followers := SplitLeader(t, l.Cluster)
	restart := func(m *cluster.Member) {
		l.Rush(t)
		m.Stop()
		if m.ExitCode() != 0 {
			t.Errorf("%s ended with exit code %d", m.Name, m.ExitCode())
		}
		StartReady(t, m)
	}
	for _, m := range followers {
		restart(m)
	}
	leader, _ := SplitLeader(t, l.Cluster)
	restart(leader)
	if !bytes.Contains(ReadFile(t, leader.LogFile), []byte("transferred leadership")) {
		t.Errorf("the leader, %s, ended without a transfer of leadership", leader.Name)
	}
}

// MoveLeader lets each member lead once.
func (l *Load) MoveLeader(t *testing.T) {
	for _, to := range l.Cluster.Members {
		l.Lead(t, to)
	}
}

// Lead moves the leadership to a member.
func (l *Load) Lead(t *testing.T, to *cluster.Member) {
	t.Helper()
	id := MemberID(t, l.Client, to)
	Retry(t, func(ctx context.Context) (*clientv3.MoveLeaderResponse, error) {
		leader, _ := SplitLeader(t, l.Cluster)
		client := NewClient(t, leader.ClientURL)
		l.Rush(t)
		return client.MoveLeader(ctx, id)
	}, rpctypes.ErrNotLeader)
}

func (l *Load) Defragment(t *testing.T) {
	for _, m := range l.Cluster.Members {
		l.Rush(t)
		_, err := l.Client.Defragment(Context(t), m.ClientURL)
		testenv.Must(t, err)
	}
}
