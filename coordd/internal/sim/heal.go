package sim

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/coordd/coordd/kvcore"
)

const (
	// recoveryTime is the time limit for a cluster to work again after all faults have ended. It is
	// enough for several elections and for delayed messages.
	recoveryTime = 60 * time.Second
	// leaseTime is the time limit for the remaining leases to end.
	leaseTime = 60 * time.Second
)

// heal ends all faults and stops the clients.
func (w *world) heal() {
	w.note("heal")
	w.healed = true
	w.network.networkFaults = networkFaults{}
	w.follow()
	for _, m := range w.machines {
		if m.erased {
			m.leave() // an operator would rebuild it
		}
	}
	for _, m := range w.hosts() {
		m.damage, m.crashAt, m.slow, m.stalled = damage{}, nil, 0, 0
		m.resumeAll()
		w.after(between(m.random, 0, time.Second), m.start)
	}
}

// expect reports a violation unless a condition holds within a time limit. The addition of a member may be applied at any
// time after the faults, so it starts such a member meanwhile.
func (w *world) expect(limit time.Duration, otherwise string, done func() bool) {
	met := w.until(w.now+limit, func() bool {
		w.follow()
		return done()
	})
	w.require(met, "all faults have ended, but after %v, %s: %s", limit, otherwise, w.state())
}

// checkAlive checks that each member serves a write or a read, and that each lease can be renewed,
// within recoveryTime.
func (w *world) checkAlive() {
	var probes, renewals []*process
	for _, m := range w.members() {
		c := w.newClient(1000+int(m.id), fmt.Sprint("prober", m.id))
		learner := w.oracle.model.Members[m.id].GetIsLearner()
		probes = append(probes, w.spawn(func(p *process) { c.probe(p, m, learner) }))
	}
	c := w.newClient(2000, "keeper")
	for _, id := range slices.Sorted(maps.Keys(w.oracle.model.Leases)) {
		renewals = append(renewals, w.spawn(func(p *process) {
			for !c.keepAlive(p, c.leader(), id) { // the answer may be that the lease has ended
				p.sleep(100 * time.Millisecond)
			}
		}))
	}
	deadline := w.now + recoveryTime
	w.expect(recoveryTime, "some members do not serve", func() bool { return !slices.ContainsFunc(probes, (*process).runs) })
	w.expect(deadline-w.now, "some leases can not be renewed", func() bool { return !slices.ContainsFunc(renewals, (*process).runs) })
}

// members returns the machines of the present members, without an erased one, and of all observers. In a fleet, these are all
// machines that are left.
func (w *world) members() []*machine {
	if w.fleet != nil {
		return where(w.machines, func(m *machine) bool { return !m.left })
	}
	return append(where(w.machines, func(m *machine) bool { return w.oracle.model.Members[m.id] != nil && !m.erased }), w.observers...)
}

// probe repeats a write to one member, or a read if the member is a learner, until it succeeds. It
// also ends if the member is removed, because a removal may still have been in progress.
func (c *client) probe(p *process, m *machine, learner bool) {
	for !c.world.oracle.model.Removed[m.id] {
		tag := c.tag()
		r := c.call(p, m, func(n taskNode) kvcore.Result {
			if learner {
				return kvcore.Result{Err: n.ReadIndex(context.Background())}
			}
			return n.propose(&pb.PutRequest{Key: []byte("probe"), Value: []byte(tag)})
		})
		if r.Err == nil {
			return
		}
		p.sleep(100 * time.Millisecond)
	}
}

// checkEnd waits until all leases have ended, all members have applied everything, and all watchers
// have seen it. Then it compares the members' stores with the model.
func (w *world) checkEnd() {
	w.expect(leaseTime, "leases that nobody renews have not ended", func() bool { return len(w.oracle.model.Leases) == 0 })
	w.rightClocks()
	w.expect(recoveryTime, "not all members and watchers have come to entry and revision of the model", w.settled)
	for _, m := range w.members() {
		w.oracle.compareStore(m)
	}
}

// settled reports whether all members and watchers are up to date.
func (w *world) settled() bool {
	return !slices.ContainsFunc(w.members(), func(m *machine) bool { return m.node == nil || m.node.Status().Applied != w.oracle.last() }) &&
		!slices.ContainsFunc(w.watchers, func(c *watcher) bool { return c.next <= w.oracle.model.Revision })
}

// state describes the model, the members and the watchers.
func (w *world) state() string {
	s := fmt.Sprintf("\nmodel: entry %d, revision %d, leases %v", w.oracle.last(), w.oracle.model.Revision, w.oracle.model.Leases)
	s += fmt.Sprintf(", members %v", w.oracle.members())
	for _, m := range w.hosts() {
		if m.node == nil {
			s += fmt.Sprintf("\nmember %d: no process", m.id)
			continue
		}
		s += fmt.Sprintf("\nmember %d: %+v", m.id, m.node.Status())
	}
	for i, c := range w.watchers {
		s += fmt.Sprintf("\nwatcher %d: at %d", i, c.next)
	}
	return s
}
