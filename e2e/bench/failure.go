package main

import (
	"context"
	"syscall"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/coordd/coordd/e2e/internal/experiment"
	"github.com/coordd/coordd/e2e/must"
	"github.com/coordd/coordd/recipes/retry"
)

// writeGap measures the longest time without an acknowledged write after a signal to the leader. Then it restarts the
// leader and waits until all members are healthy.
func writeGap(signal syscall.Signal) measure {
	return func(t *experiment.T, s *system) result {
		leader := s.leader(t)
		acknowledged := make(chan time.Time, 10_000) // when each acknowledged write was sent
		for _, m := range s.followers(t) {
			go writeSteadily(t, s.only(m).client(t), acknowledged)
		}
		t.Sleep(500 * time.Millisecond)
		for len(acknowledged) > 0 {
			<-acknowledged
		}
		last, gap := time.Now(), time.Duration(0)
		leader.Signal(signal)
		for sent, signaled := last, time.Now(); !sent.After(signaled); last = time.Now() {
			sent = receive(t, acknowledged)
			gap = max(gap, time.Since(last))
		}
		leader.Kill()
		launch(t, leader)
		s.leader(t)
		return result{took: gap.Seconds()}
	}
}

// writeSteadily sends a write every 5 ms, without waiting for the previous ones.
func writeSteadily(ctx context.Context, client *clientv3.Client, acknowledged chan<- time.Time) {
	for retry.Sleep(ctx, 5*time.Millisecond) {
		sent := time.Now()
		go func() {
			if _, err := client.Put(ctx, "bench/gap", ""); err == nil {
				acknowledged <- sent
			}
		}()
	}
}

// receive waits for a value, or ends the experiment with its context.
func receive[V any](t *experiment.T, from <-chan V) (v V) {
	select {
	case v = <-from:
	case <-t.Done():
		t.Check(context.Cause(t))
	}
	return v
}

// restart kills the only member. It measures how long a new process takes to answer a linearizable read, and its memory
// until it is idle.
func restart(t *experiment.T, s *system) result {
	s.Members[0].Kill()
	return measure(func(t *experiment.T, s *system) result {
		begin := time.Now()
		launch(t, s.Members[0])
		if must.Get(s.client(t).Get(t, string(keyAt(0)))).Count != 1 {
			t.Fatalf("a key is missing after a restart")
		}
		lasted := time.Since(begin)
		s.rest(t)
		return result{took: lasted.Seconds(), resident: s.resident(t)}
	}).withPeak(t, s)
}
