package seats

import (
	"cmp"
	"slices"
	"time"
)

const (
	// trusted is how long a machine must have answered before it gets a vote.
	trusted = 10 * time.Second
	// blip is how long a voter must be silent until it leaves because there is one too many.
	blip = 10 * time.Second
	// patience is how long a learner may be silent until another machine gets its place.
	patience = time.Minute
)

// choice is a state with the machines that may get or lose a vote.
type choice struct {
	State
	voters, candidates []*Machine
	up                 int            // number of voters that answer
	votes              map[string]int // by zone, without voters that are gone
}

func count(s State) *choice {
	c := &choice{State: s, votes: map[string]int{}}
	for i := range s.Machines {
		m := &s.Machines[i]
		if m.Role != Voter {
			if m.mayVote() {
				c.candidates = append(c.candidates, m)
			}
			continue
		}
		c.voters = append(c.voters, m)
		if m.Steady > 0 {
			c.up++
		}
		if !c.gone(m) {
			c.votes[m.Zone]++
		}
	}
	return c
}

// gone reports whether another machine should replace a voter.
func (s *State) gone(m *Machine) bool {
	return m.Leaving || m.Erased || m.Silent > s.Wait && !m.Rebooting
}

// lost reports whether a voter that is gone does not answer either.
func (s *State) lost(m *Machine) bool { return s.gone(m) && m.Steady == 0 }

// mayVote reports whether an observer or learner may become a voter.
func (m *Machine) mayVote() bool {
	switch {
	case m.Barred || m.Leaving || m.Erased:
		return false
	case m.Role == Learner:
		return m.Silent < patience
	}
	return m.Silent == 0 && m.Steady >= trusted && !m.Rebooting
}

// heir returns the next leader if the machine of the present one reboots or leaves.
func (c *choice) heir() (heir *Machine) {
	moves := false
	for _, m := range c.voters {
		stays := !m.Rebooting && !m.Leaving
		switch {
		case m.Leads:
			moves = !stays
		case stays && m.Current && m.Silent == 0 && (heir == nil || m.Steady > heir.Steady):
			heir = m
		}
	}
	if !moves {
		return nil
	}
	return heir
}

// out returns the voter that should leave next: one that is gone, or else one of the zone with the most votes.
func (c *choice) out() *Machine {
	return slices.MinFunc(c.voters, func(a, b *Machine) int {
		return cmp.Or(cmp.Compare(c.claim(a), c.claim(b)), cmp.Compare(c.votes[b.Zone], c.votes[a.Zone]),
			cmp.Compare(a.Steady, b.Steady), cmp.Compare(a.ID, b.ID))
	})
}

// claim orders voters: those with the lowest one leave first.
func (c *choice) claim(m *Machine) int {
	switch {
	case m.Erased:
		return 0
	case c.lost(m):
		return 1
	case c.gone(m):
		return 2
	case m.Leads:
		return 4
	}
	return 3
}

// in returns the machine that should get the next vote, or nil: the learner, or else one of the zone with the fewest votes.
func (c *choice) in() *Machine {
	if len(c.candidates) == 0 {
		return nil
	}
	return slices.MinFunc(c.candidates, func(a, b *Machine) int {
		return cmp.Or(cmp.Compare(b.Role, a.Role), cmp.Compare(c.votes[a.Zone], c.votes[b.Zone]),
			cmp.Compare(b.Steady, a.Steady), cmp.Compare(a.ID, b.ID))
	})
}

// calm reports whether all voters have answered for as long as a lost one must be silent.
func (c *choice) calm() bool {
	return !slices.ContainsFunc(c.voters, func(m *Machine) bool { return m.Rebooting || m.Steady < c.Wait })
}
