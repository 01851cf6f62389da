package sim

import (
	"fmt"
	"slices"
	"time"

	"github.com/coordd/coordd/coordd/internal/storage/datadir"
	"github.com/coordd/coordd/coordd/internal/storage/wal"
	"github.com/coordd/coordd/e2e/must"
	"github.com/coordd/coordd/kvcore"
	"github.com/coordd/coordd/proto/coordpb"
	"github.com/coordd/coordd/proto/coordv1"
)

// fleet is a cluster that keeps itself, as with --join. Its leader runs maintenance.Voters, and so package autopilot. Each machine
// is a member or an observer, and changes between both with the code of package datadir.
type fleet struct {
	world  *world
	voters int           // wanted number
	wait   time.Duration // until a silent voter is replaced
	size   int           // number of machines
	zones  int
	rests  bool // the run ends, so the leader changes nothing anymore
	operator
}

const (
	// fleetEvery divides the seeds that run a fleet.
	fleetEvery = 5
	// keepingTime is the time limit for a fleet to have its voters after all faults have ended. Each new leader counts
	// silence from zero, and a silent learner keeps its place for a minute.
	keepingTime = 10 * time.Minute
)

// layout has the directories of a machine of a fleet.
var layout = datadir.Layout{Data: "data", WAL: walDir}

// chooseFleet lets some seeds run a fleet. Such a run is longer, with fewer operations and faults in the same time.
func (w *world) chooseFleet() {
	r, c := w.stream("fleet"), &w.config
	if w.options.Seed%fleetEvery != 0 {
		return
	}
	f := &fleet{world: w, voters: oneOf(r, 3, 3, 3, 5), wait: time.Duration(5+r.IntN(36)) * time.Second, zones: 1 + r.IntN(3)}
	f.size = max(f.voters, c.members) + r.IntN(4)
	f.operator = operator{owed: max(0, f.voters-c.members), downtimes: map[uint64]downtime{}, leaving: map[uint64]bool{}, voting: map[uint64]bool{}}
	c.membership, c.observers, c.think, c.faultInterval = false, 0, 4*c.think, 2*c.faultInterval
	if w.options.Length == 0 {
		c.length *= 2
	}
	c.Kinds = slices.DeleteFunc(c.Kinds, func(k kind) bool { return k.name == "erased" })
	for others := len(c.Kinds); len(c.Kinds) <= 2*others; {
		c.Kinds = append(c.Kinds, some(r, fleetKinds)...)
	}
	w.fleet, w.counts[quorumsLost] = f, 0
	w.counts["fleets"]++
}

func (f *fleet) String() string {
	return fmt.Sprintf("a fleet of %d machines in %d zones keeps %d voters and waits %v", f.size, f.zones, f.voters, f.wait)
}

// begin adds the machines that are no founders, and sets the policy.
func (f *fleet) begin() {
	w := f.world
	for len(w.machines) < f.size {
		w.addMachine()
	}
	c := w.newClient(-1, "admin")
	policy := &coordv1.KeepRequest{Voters: new(uint32(f.voters)), WaitSeconds: new(uint32(f.wait / time.Second))}
	w.spawn(func(p *process) {
		for c.call(p, c.leader(), func(n taskNode) kvcore.Result { return n.propose(policy) }).Err != nil {
			p.sleep(time.Second)
		}
	})
}

func (m *machine) zone() string { return fmt.Sprint(int(m.site) % m.world.fleet.zones) }

// takeRole reads from the disk what the starting process is. Each process of an observer has a new ID.
func (m *machine) takeRole() {
	must.Succeed(m.disk.MkdirAll(layout.Member()))
	observes, hasLog := must.Get(layout.Observer(m.disk)).Cluster != 0, must.Get(wal.Exists(m.disk, walDir))
	if !observes && !hasLog && m.joins {
		must.Succeed(layout.BecomeObserver(m.disk, datadir.Observer{Cluster: 1}))
		observes = true
	}
	if m.observing = nil; observes {
		m.observing, m.id = &observing{}, m.site+sites*uint64(m.process)
	}
}

// checkAdmitted makes an observer a member when its copy says so.
func (m *machine) checkAdmitted() {
	if m.world.fleet != nil && !m.refused && m.observing != nil && m.recordOf(m.id) != nil {
		m.refused = true
		m.after(0, m.changeRole)
	}
}

// changeRole ends the process and starts one with the other role. A removed observer only gets a new ID.
func (m *machine) changeRole() {
	if m.flushing != nil {
		m.flushed = append(m.flushed, func() { m.after(0, m.changeRole) })
		return
	}
	m.end(nil)
	_, err := m.store.Flush()
	switch index, term := m.store.Applied(); {
	case err != nil:
	case m.observing == nil:
		m.world.counts["members that became observers"]++
		err = layout.BecomeObserver(m.disk, datadir.Observer{Cluster: 1, Last: m.id})
	case m.recordOf(m.id) != nil:
		m.world.counts["observers that became members"]++
		err = layout.BecomeMember(m.disk, datadir.Identity{Cluster: 1, Member: m.id}, wal.Position{Index: index, Term: term}, m.world.config.log)
	}
	if err != nil {
		m.end(err)
		return
	}
	m.world.after(between(m.random, 0, 200*time.Millisecond), m.start)
}

// checkKept checks that the wanted number of machines votes in the end, if so many are left.
func (w *world) checkKept() {
	f := w.fleet
	if f == nil {
		return
	}
	w.expect(keepingTime, "the fleet does not have its voters", func() bool {
		members := w.oracle.members()
		return len(w.members()) < f.voters ||
			len(members) == f.voters && !slices.ContainsFunc(members, func(m *coordpb.Member) bool { return m.IsLearner || w.isLost(m.Id) })
	})
	f.rests = true
}
