package main

import (
	"context"
	"fmt"
	"syscall"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/coordd/coordd/e2e/internal/cluster"
	"github.com/coordd/coordd/e2e/internal/experiment"
	"github.com/coordd/coordd/e2e/must"
	"github.com/coordd/coordd/recipes"
	"github.com/coordd/coordd/recipes/retry"
)

// failoverSetup returns the workloads in which the leader fails.
func failoverSetup() setup {
	const kills = 9
	soon := []target{atMost(took, 1.0/40)}
	return setup{members: 3, keys: 1000, secure: true, workloads: []*workload{
		{Name: "failover: no writes after the leader was killed", measure: writeGap(syscall.SIGKILL), etcd: kills, coordd: kills, targets: soon},
		{Name: "failover: no lock after the leader was killed", measure: lockDelay, etcd: kills, coordd: kills, targets: soon},
		{Name: "failover: no writes after the leader hung", measure: writeGap(syscall.SIGSTOP), targets: []target{alone(took, 1.2)}},
	}}
}

// lockDelay kills the leader, and measures how long a client of a follower then needs for a free lock of package recipes.
// The client asks for one more lock every 100 ms, because etcd lets a request that was lost with the leader time out.
func lockDelay(t *experiment.T, s *system) result {
	leader := s.leader(t)
	session := newSession(t, s.only(s.followers(t)[0]).client(t))
	defer session.Close()
	t.Sleep(500 * time.Millisecond)
	waiting, locked := context.WithCancel(t)
	defer locked()
	begin := time.Now()
	leader.Signal(syscall.SIGKILL)
	for i := 0; waiting.Err() == nil; i++ {
		go func() {
			if _, err := recipes.NewMutex(session, fmt.Sprint("failover-", i), nil).Lock(waiting); err == nil {
				locked()
			}
		}()
		retry.Sleep(waiting, 100*time.Millisecond)
	}
	delay := time.Since(begin)
	t.Check(context.Cause(t))
	s.revive(t, leader)
	return result{took: delay.Seconds()}
}

// revive restarts a member that was killed or stopped, and waits until all members agree on a leader.
func (s *system) revive(t *experiment.T, m *cluster.Member) {
	m.Kill()
	launch(t, m)
	s.leader(t)
}

// writeGap measures the longest time without an acknowledged write after a signal to the leader.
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
		s.revive(t, leader)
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
