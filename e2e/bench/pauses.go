package main

import (
	"context"
	"fmt"
	"slices"
	"sync"
	"syscall"
	"time"

	"github.com/coordd/coordd/e2e/internal/cluster"
	"github.com/coordd/coordd/e2e/internal/experiment"
	"github.com/coordd/coordd/e2e/internal/network"
	"github.com/coordd/coordd/e2e/must"
)

// memberFault is a failure that closes no connection, so that clients notice only silence.
type memberFault struct {
	name    string
	members int           // size of the cluster
	victims int           // how many of them fail
	leader  bool          // the victim is the leader
	frozen  bool          // only the process stops; its machine still acknowledges packets
	target  time.Duration // for the pauses of Go's clients; the others, which send no copies, may take twice as long
}

// pauseSetups returns the workloads in which members fail under a contended lock. They need root.
func pauseSetups() []setup {
	faults := []memberFault{
		{name: "a follower loses power", members: 3, victims: 1, target: time.Second},
		{name: "the leader loses power", members: 3, victims: 1, leader: true, target: 2 * time.Second},
		{name: "two followers of five members lose power", members: 5, victims: 2, target: 1500 * time.Millisecond},
		{name: "a follower is frozen", members: 3, victims: 1, frozen: true, target: 1500 * time.Millisecond},
	}

	var all []*workload
	for _, f := range faults {
		add := func(client string, start lockClient, targets ...target) {
			all = append(all, &workload{Name: "pause: " + client + ", " + f.name, measure: f.pauses(start), etcd: never, targets: targets})
		}
		add("Go", withLockClient(ownLayoutLockName), alone(paused, f.target.Seconds()))
		add("Go in both layouts", withLockClient(lockName), alone(paused, f.target.Seconds()))
		add("Python", pythonClient, alone(paused, 2*f.target.Seconds()))
		add("Node", nodeClient, alone(paused, 2*f.target.Seconds()))
	}
	return []setup{{workloads: append(all, standbyWorkloads()...)}}
}

// ownLayoutLockName is a lock whose key in etcd's layout the user may not write, as with credentials from --lock-prefix.
const ownLayoutLockName = "report"

// pauses measures for how long a lock with four contenders is without a holder after the fault.
func (f memberFault) pauses(start lockClient) measure {
	const (
		contenders = 4
		hold       = 20 * time.Millisecond
		warmUp     = 50 // holds
		observed   = 8 * time.Second
		minPause   = 300 * time.Millisecond
	)
	return func(t *experiment.T, s *system) result {
		s, disconnect := s.startOnHosts(t, f.members)
		s.hold = hold
		victims, others := f.choose(t, s)

		// Python and Node begin with their first endpoint, so the victims come first.
		holds := contend(t, s.only(slices.Concat(victims, others)...), contenders, start)
		for range warmUp {
			t.Check(receive(t, holds))
		}

		f.strike(victims, disconnect)

		var total time.Duration
		for began, last := time.Now(), time.Now(); last.Sub(began) < observed; last = time.Now() {
			t.Check(receive(t, holds))
			if gap := time.Since(last); gap > minPause {
				total += gap
			}
		}
		return result{paused: total.Seconds()}
	}
}

// choose returns the members that will fail, and the others.
func (f memberFault) choose(t *experiment.T, s *system) (victims, others []*cluster.Member) {
	victims = s.followers(t)[:f.victims]
	if f.leader {
		victims = []*cluster.Member{s.leader(t)}
	}
	return victims, slices.DeleteFunc(slices.Clone(s.Members), func(m *cluster.Member) bool { return slices.Contains(victims, m) })
}

// strike makes the victims fail.
func (f memberFault) strike(victims []*cluster.Member, disconnect func(*cluster.Member)) {
	for _, m := range victims {
		m.Signal(syscall.SIGSTOP)
		if !f.frozen {
			disconnect(m)
		}
	}
}

// contend starts contenders that take a lock without pauses. The channel gets nil after each hold, or a contender's error.
func contend(t *experiment.T, s *system, contenders int, start lockClient) <-chan error {
	var calls []func(int)
	for range contenders {
		calls = append(calls, start(t, s))
	}

	var running sync.WaitGroup
	ctx, stop := context.WithCancel(t)
	t.Cleanup(func() {
		stop()
		running.Wait()
	})

	holds := make(chan error)
	for _, call := range calls {
		running.Go(func() {
			for ctx.Err() == nil {
				select {
				case holds <- must.Catch(func() { call(0) }):
				case <-ctx.Done():
				}
			}
		})
	}
	return holds
}

// startOnHosts is start with a host for each member, and one for the clients. disconnect drops all packets to and from a
// member.
func (s system) startOnHosts(t *experiment.T, size int) (_ *system, disconnect func(*cluster.Member)) {
	if err := network.Lacking(); err != nil {
		t.Check(fmt.Errorf("members need hosts of their own: %w", err))
	}
	lan := network.New(1)
	t.Cleanup(lan.Close)
	s.clientHost = must.Get(lan.AddHost("clients"))

	s.Cluster = must.Get(cluster.Plan(cluster.Spec{
		Program: s.program, Size: size, Dir: t.TempDir(),
		Host: func(name string) (cluster.Host, error) {
			host := must.Get(lan.AddHost(name))
			return cluster.Host{Address: host.Address, Do: host.Do}, nil
		},
	}))
	t.Cleanup(s.Kill)
	for _, m := range s.Members {
		t.Check(m.Start())
	}
	for _, m := range s.Members {
		t.Check(m.AwaitReady(t))
	}
	t.Check(s.EnableUsers(t, s.dialOptions()...))
	createUser(t, s.admin(t))

	return &s, func(m *cluster.Member) {
		lan.Impose(func(from, to *network.Host) network.Link {
			return network.Link{Cut: from.Name == m.Name || to.Name == m.Name}
		})
	}
}
