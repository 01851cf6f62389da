package autopilot

import (
	"maps"
	"time"
)

// stabilizationTime is how long a machine must answer without a break until its silence is forgotten. So a machine that
// answers only now and then is replaced like one that never does.
const stabilizationTime = time.Minute

// Contacts counts how long machines have been silent. Only leaders count, each with its own clock, and they pass on
// durations. So a machine that is cut off, or has a wrong clock, cannot take another one's vote.
type Contacts struct {
	// Interval is the planned time between two calls of Note. A call counts as one interval, or as two if it is late: a
	// leader that hung, or whose clock jumped, does not know who answered in between.
	Interval time.Duration

	noted    time.Time
	machines map[uint64]Contact
}

// Contact is the count for one machine.
type Contact struct {
	Downtime, StableFor time.Duration // see [Contacts.Silent] and [Contacts.Steady]
	Unreachable         bool          // see [Contacts.Called]
}

// All returns the counts by machine.
func (c *Contacts) All() map[uint64]Contact { return maps.Clone(c.machines) }

// Continue takes over the counts of an earlier leader. The time since then does not count.
func (c *Contacts) Continue(now time.Time, counts map[uint64]Contact) {
	c.machines, c.noted = counts, now
}

// Called records whether the voters have reached an observer. If not, it must prove steady again, so others get their turn.
func (c *Contacts) Called(id uint64, reached bool) {
	m, known := c.machines[id]
	if !known {
		return
	}
	if m.Unreachable = !reached; m.Unreachable {
		m.StableFor = 0
	}
	c.machines[id] = m
}

// Unreachable reports whether the last call to an observer has failed.
func (c *Contacts) Unreachable(id uint64) bool { return c.machines[id].Unreachable }

// Note records which machines answer at this moment. The leader itself always answers. Note forgets machines that are
// not in answers.
func (c *Contacts) Note(now time.Time, reachable map[uint64]bool) {
	passed := min(max(now.Sub(c.noted), c.Interval), 2*c.Interval)
	c.noted = now
	machines := make(map[uint64]Contact, len(reachable))
	for id, answered := range reachable {
		m := c.machines[id]
		if answered {
			m.StableFor += passed
		} else {
			m.Downtime, m.StableFor = m.Downtime+passed, 0
		}
		if m.StableFor >= stabilizationTime {
			m.Downtime = 0
		}
		machines[id] = m
	}
	c.machines = machines
}

// Downtime returns how long a machine was silent in all, until it has answered for a minute without a break.
func (c *Contacts) Downtime(id uint64) time.Duration { return c.machines[id].Downtime }

// StableFor returns how long a machine has answered without a break; 0 if it does not answer.
func (c *Contacts) StableFor(id uint64) time.Duration { return c.machines[id].StableFor }
