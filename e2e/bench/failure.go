package main

import (
	"context"
	"syscall"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/coordd/coordd/e2e/trial"
)

// writeGap measures the longest time without an acknowledged write after a signal to the leader. Then it restarts the
// leader and waits until all members are healthy.
func writeGap(signal syscall.Signal) measure {
	return func(t *trial.T, s *side) result {
		leader := s.leader(t)
		acknowledged := make(chan time.Time, 10_000) // when each acknowledged write was sent
		for _, m := range s.followers(t) {
			go writeSteadily(t, s.only(m).client(t), acknowledged)
		}
		gap := longestGap(t, acknowledged, func() { leader.Signal(signal) })
		leader.Kill()
		launch(t, leader)
		s.leader(t)
		return result{took: gap.Seconds()}
	}
}

// writeSteadily sends a write every 5 ms, without waiting for the previous ones.
func writeSteadily(ctx context.Context, client *clientv3.Client, acknowledged chan<- time.Time) {
	for ctx.Err() == nil {
		sent := time.Now()
		go func() {
			if _, err := client.Put(ctx, "bench/gap", ""); err == nil {
				acknowledged <- sent
			}
		}()
		trial.Pause(ctx, 5*time.Millisecond)
	}
}

// longestGap calls hurt after a while, and waits until a write that was sent after that is
// acknowledged.
func longestGap(t *trial.T, acknowledged <-chan time.Time, hurt func()) (gap time.Duration) {
	t.Pause(500 * time.Millisecond)
	for len(acknowledged) > 0 {
		<-acknowledged
	}
	last := time.Now()
	hurt()
	hurtAt := time.Now()
	for sent := last; !sent.After(hurtAt); last = time.Now() {
		sent = receive(t, acknowledged)
		gap = max(gap, time.Since(last))
	}
	return gap
}

// receive waits for a value, or ends the trial with its context.
func receive[V any](t *trial.T, from <-chan V) (v V) {
	select {
	case v = <-from:
	case <-t.Done():
		t.Check(context.Cause(t))
	}
	return v
}

// restart kills the only member and measures how long a new process takes to answer a linearizable
// read.
func restart(t *trial.T, s *side) result {
	m := s.Members[0]
	m.Kill()
	begin := time.Now()
	launch(t, m)
	if trial.Must(s.client(t).Get(t, string(keyAt(0)))).Count != 1 {
		t.Fatalf("a key is missing after a restart")
	}
	lasted := time.Since(begin)
	s.rest(t)
	return result{took: lasted.Seconds(), resident: s.resident(t)}
}
