package sim

import (
	"fmt"
	"slices"
	"time"
)

const (
	// wrongClock is the member whose clock is wrong in some runs.
	wrongClock = 2
	// clockInterval is the time between two comparisons of clocks by a leader, as in coordd.
	clockInterval = 5 * time.Second
	// clockTolerance is how wrong the time of a change may remain. All clocks that are wrong are so by much more.
	clockTolerance = 5 * time.Minute
)

// setClock chooses how wrong the clock of a starting process is.
func (m *machine) setClock() {
	if m.world.config.wrongClock && m.site == wrongClock {
		m.ahead = oneOf[time.Duration](m.random, -24, -1, 0, 1, 24) * time.Hour
	}
}

// compareClocks tells this member the clocks of the others while it leads, as coordd does when it compares the hash
// chains.
func (m *machine) compareClocks(p *process) {
	for {
		p.sleep(clockInterval)
		for _, other := range m.world.machines {
			if m.seen.IsLeader() && other != m && other.observing == nil && m.talksTo(other) {
				m.node.ObserveClock(other.id, other.now())
			}
		}
	}
}

// rightClocks writes until a clock that was ahead is no longer believed.
func (w *world) rightClocks() {
	if !w.config.wrongClock || w.fleet != nil {
		return
	}
	c := w.newClient(3000, "clocks")
	writer := w.spawn(func(p *process) {
		for range 3 {
			c.probe(p, w.members()[0], false)
			p.sleep(time.Minute + clockInterval)
		}
	})
	w.expect(3*recoveryTime+4*time.Minute, "a member does not serve writes", func() bool { return writer.ended })
}

// majorityOfClocksRight reports whether the members always had a majority of right clocks.
func (t *oracle) majorityOfClocksRight() bool {
	c := &t.world.config
	left := slices.ContainsFunc(t.world.machines, func(m *machine) bool { return m.left })
	return !c.wrongClock || c.members >= 3 && !c.membership && !left && t.world.fleet == nil
}

// compareTimes checks that all members know the same time for each change. If most clocks are right, so are these times.
func (t *oracle) compareTimes(m *machine) {
	keys := t.world.config.keys
	for i := range keys + 1 {
		key := fmt.Sprintf("k%02d", i)
		if i == keys {
			key = "probe"
		}
		changes, _, err := m.store.History([]byte(key), 0, 1<<20, 1<<30)
		t.world.require(err == nil, "member %d has no history of %s: %v", m.id, key, err)
		history := ""
		for _, one := range changes {
			at := time.UnixMilli(one.TimeMillis).Sub(beginning)
			history += fmt.Sprintf(" %d at %v (expired %t)", one.KV.ModRevision, at, one.Expired)
			written := t.written[one.KV.ModRevision]
			first := at < 0 && written < time.Minute // the first leader had not compared its clock yet
			t.world.require((at-written).Abs() <= clockTolerance || first || !t.majorityOfClocksRight(),
				"member %d says that revision %d was written at %v, but that was %v", m.id, one.KV.ModRevision, at, written)
		}
		before, known := t.histories[key]
		t.world.require(!known || before == history, "member %d has the history%s of %s, others%s", m.id, history, key, before)
		t.histories[key] = history
	}
}
