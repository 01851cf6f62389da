package seats

import "time"

// forgiven is how long a machine must answer without a break until its silence is forgotten. So a machine that
// answers only now and then is replaced like one that never does.
const forgiven = time.Minute

// Contacts counts how long machines have been silent. Each leader begins at zero and uses only its own clock, so a
// machine with a wrong clock cannot take another one's vote.
type Contacts struct {
	// Interval is the planned time between two calls of Note. A call counts as one interval, or as two if it is late: a
	// leader that hung, or whose clock jumped, does not know who answered in between.
	Interval time.Duration

	noted    time.Time
	machines map[uint64]contact
}

type contact struct{ silent, steady time.Duration }

// Note records which machines answer at this moment. The leader itself always answers. Note forgets machines that are
// not in answers.
func (c *Contacts) Note(now time.Time, answers map[uint64]bool) {
	passed := min(max(now.Sub(c.noted), c.Interval), 2*c.Interval)
	c.noted = now
	machines := make(map[uint64]contact, len(answers))
	for id, answered := range answers {
		m := c.machines[id]
		if answered {
			m.steady += passed
		} else {
			m.silent, m.steady = m.silent+passed, 0
		}
		if m.steady >= forgiven {
			m.silent = 0
		}
		machines[id] = m
	}
	c.machines = machines
}

// Silent returns how long a machine was silent in all, until it has answered for a minute without a break.
func (c *Contacts) Silent(id uint64) time.Duration { return c.machines[id].silent }

// Steady returns how long a machine has answered without a break; 0 if it does not answer.
func (c *Contacts) Steady(id uint64) time.Duration { return c.machines[id].steady }
