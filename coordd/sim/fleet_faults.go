package sim

import "time"

// fleetKinds are the faults that only a fleet has. Some last longer than it waits for a voter.
var fleetKinds = []kind{
	{"lost permanently", func(w *world, f fault, m *machine) func() {
		w.fleet.strike(f, m, func(m *machine) {
			if len(w.members()) >= w.fleet.voters {
				w.counts["machines lost permanently"]++
				m.leave()
			}
		})
		return nil
	}},
	{"erased", func(w *world, f fault, m *machine) func() {
		w.fleet.strike(f, m, func(m *machine) {
			m.wipe()
			m.joins, m.id = true, m.site+sites*uint64(m.process)
			w.fleet.later(f, m.start)
		})
		return nil
	}},
	{"renamed", func(_ *world, _ fault, m *machine) func() { m.crash(); m.renames++; return m.start }},
	{"away", func(w *world, f fault, m *machine) func() { m.crash(); w.fleet.later(f, m.start); return nil }},
	{"flapping", func(w *world, f fault, m *machine) func() {
		f.length = 4 * w.fleet.wait
		return flap(f, m, time.Second, 20*time.Second, 10*time.Second)
	}},
	{"zone cut off", func(w *world, f fault, m *machine) func() {
		in := func(site uint64) bool { return w.machines[site-1].zone() == m.zone() }
		w.fleet.later(f, w.network.cutWhere(func(a, b uint64) bool { return in(a) != in(b) }))
		return nil
	}},
}

// later ends a fault at some time, often after a silent voter was replaced.
func (f *fleet) later(one fault, end func()) {
	f.world.unlessHealed(between(one.random, 0, 3*f.wait+10*time.Second), end)
}

// strike destroys the data of a machine, often the leader's, at the first moment at which an operator's cluster would
// survive that.
func (f *fleet) strike(one fault, m *machine, destroy func(*machine)) {
	w := f.world
	if one.random.IntN(3) == 0 {
		m = w.leaderOr(one.random, m)
	}
	w.spawn(func(p *process) {
		for until := w.now + 2*f.wait; w.now < until && !w.healed && !m.left; p.sleep(200 * time.Millisecond) {
			if f.survives(m) {
				f.struck = w.now
				destroy(m)
				f.checkQuorum()
				return
			}
		}
	})
}
