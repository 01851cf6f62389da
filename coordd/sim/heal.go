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
	n := &w.network
	clear(n.cut)
	clear(n.clients)
	n.loss, n.duplicates, n.shakes, n.slow = 0, 0, 0, 0
	w.follow()
	for _, m := range w.machines {
		if m.erased {
			m.leave() // an operator would rebuild it
		}
	}
	for _, m := range w.hosts() {
		m.damage, m.doomed, m.slow, m.stalled = damage{}, nil, 0, 0
		m.disk.SetFault(nil)
		m.resumeAll()
		w.after(between(m.random, 0, time.Second), m.start)
	}
}

// awaitHealed waits for a condition after the faults. The addition of a member may be applied at any time after them, so it
// starts such a member meanwhile.
func (w *world) awaitHealed(limit time.Duration, done func() bool) bool {
	return w.until(w.now+limit, func() bool {
		w.follow()
		return done()
	})
}

// checkAlive checks that each member serves a write or a read, and that each lease can be renewed,
// within recoveryTime.
func (w *world) checkAlive() {
	members, leases := 0, 0 // without an answer
	for _, m := range w.members() {
		members++
		c := w.newClient(1000+int(m.id), fmt.Sprint("prober", m.id))
		learner := w.truth.model.Members[m.id].GetIsLearner()
		w.spawn(func(p *process) {
			c.probe(p, m, learner)
			members--
		})
	}
	c := w.newClient(2000, "keeper")
	for _, id := range slices.Sorted(maps.Keys(w.truth.model.Leases)) {
		leases++
		w.spawn(func(p *process) {
			for !c.keepAlive(p, id) { // the answer may be that the lease has ended
				p.sleep(100 * time.Millisecond)
			}
			leases--
		})
	}
	w.awaitHealed(recoveryTime, func() bool { return members+leases == 0 })
	if members > 0 {
		w.violate("%d members do not serve %v after all faults ended: %s", members, recoveryTime, w.state())
	}
	if leases > 0 {
		w.violate("%d leases can not be renewed %v after all faults ended: %s", leases, recoveryTime, w.state())
	}
}

// members returns the machines of the present members, without an erased one, and of all observers. In a fleet, these are all
// machines that are left.
func (w *world) members() []*machine {
	if w.fleet != nil {
		return where(w.machines, func(m *machine) bool { return !m.left })
	}
	return append(where(w.machines, func(m *machine) bool { return w.truth.model.Members[m.id] != nil && !m.erased }), w.observers...)
}

// probe repeats a write to one member, or a read if the member is a learner, until it succeeds. It
// also ends if the member is removed, because a removal may still have been in progress.
func (c *client) probe(p *process, m *machine, learner bool) {
	for !c.world.truth.model.Removed[m.id] {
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
	if !w.awaitHealed(leaseTime, func() bool { return len(w.truth.model.Leases) == 0 }) {
		w.violate("%d leases that nobody renews have not ended %v after all faults did", len(w.truth.model.Leases), leaseTime)
	}
	w.rightClocks()
	if !w.awaitHealed(recoveryTime, w.settled) {
		w.violate("not all members and watchers have come to entry %d and revision %d: %s", w.truth.last(), w.truth.model.Revision, w.state())
	}
	for _, m := range w.members() {
		if w.violation == "" {
			w.truth.compareStore(m)
		}
	}
}

// settled reports whether all members and watchers are up to date.
func (w *world) settled() bool {
	return !slices.ContainsFunc(w.members(), func(m *machine) bool { return m.node == nil || m.node.Status().Applied != w.truth.last() }) &&
		!slices.ContainsFunc(w.watchers, func(c *watcher) bool { return c.next <= w.truth.model.Revision })
}

// state describes the members and watchers.
func (w *world) state() (s string) {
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
