package sim

import "time"

// fleetKinds are the faults that only a fleet has. Some last longer than it waits for a voter.
var fleetKinds = []kind{
	{"lost permanently", destroying(func(f fault, m *machine) {
		if len(f.members()) >= f.fleet.voters {
			f.counts["machines lost permanently"]++
			m.leave()
		}
	})},
	{"erased", destroying(func(f fault, m *machine) {
		m.wipe()
		m.joins, m.id = true, m.site+sites*uint64(m.process)
		f.later(m.start)
	})},
	{"renamed", func(f fault, m *machine) { m.crash(); m.renames++; f.atEnd(m.start) }},
	{"away", func(f fault, m *machine) { m.crash(); f.later(m.start) }},
	{"flapping", func(f fault, m *machine) {
		f.length = 4 * f.fleet.wait
		flap(f, m, time.Second, 20*time.Second, 10*time.Second)
	}},
	{"zone cut off", func(f fault, m *machine) {
		in := func(site uint64) bool { return f.machines[site-1].zone() == m.zone() }
		f.later(f.network.partitionWhere(func(a, b uint64) bool { return in(a) != in(b) }))
	}},
}

// later ends a fault at some time, often after a silent voter was replaced.
func (f fault) later(end func()) {
	f.unlessHealed(between(f.random, 0, 3*f.fleet.wait+10*time.Second), end)
}

// destroying returns a fault that destroys the data of a machine, often the leader's, at the first moment at which an
// operator's cluster would survive that.
func destroying(destroy func(fault, *machine)) func(fault, *machine) {
	return func(f fault, m *machine) {
		if f.random.IntN(3) == 0 {
			m = f.leaderOr(f.random, m)
		}
		f.spawn(func(p *process) {
			for until := f.now + 2*f.fleet.wait; f.now < until && !f.healed && !m.left; p.sleep(200 * time.Millisecond) {
				if f.fleet.survives(m) {
					f.fleet.struck = f.now
					destroy(f, m)
					f.fleet.checkQuorum()
					return
				}
			}
		})
	}
}
