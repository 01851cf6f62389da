package autopilot

import (
	"cmp"
	"slices"
	"time"
)

const (
	// minStableTime is how long a machine must have answered before it gets a vote.
	minStableTime = 10 * time.Second
	// surplusTimeout is how long a voter must be silent until it leaves because there is one too many.
	surplusTimeout = 10 * time.Second
	// learnerTimeout is how long a learner may be silent until another machine gets its place.
	learnerTimeout = time.Minute
)

// WhyTransfer is the reason of each [TransferLeadership].
const WhyTransfer = "the machine of the leader reboots or leaves"

// returnedVoter describes a voter that answers, but whose silence is not forgotten yet: see stabilizationTime.
const returnedVoter = "a voter that was silent too long and has answered for less than a minute since"

// Next returns the next step towards the wanted voters, or [None] with the reason to wait.
func Next(s State) Step {
	c := count(s)
	switch {
	case s.Voters == 0:
		return Step{Why: "an operator changes the members"}
	case s.Paused:
		return Step{Why: "an operator has paused the changes"}
	case c.up <= len(c.voters)/2:
		return Step{Why: "there is no quorum"}
	case c.transferee() != nil:
		return Step{TransferLeadership, c.transferee().ID, WhyTransfer}
	case len(c.voters) > s.Voters:
		return c.shrink()
	}
	return c.fill()
}

// shrink removes one voter of too many.
func (c *planner) shrink() Step {
	out := c.nextToLeave()
	for _, m := range c.voters {
		if m.StableFor == 0 && m.Downtime >= surplusTimeout && !m.Rebooting {
			out = m
		}
	}
	switch {
	case c.up < len(c.voters) && out.StableFor > 0:
		return Step{Why: "there is one voter too many, but one of them does not answer: which one leaves is not clear yet"}
	case slices.ContainsFunc(c.voters, func(m *Machine) bool { return m.Leads && m.StableFor < minStableTime }):
		return Step{Why: "there is one voter too many, but the leader is new: the one before may still be removing another voter"}
	}
	return Step{Remove, out.ID, "there is one voter too many"}
}

// fill replaces a voter, or adds one that is missing.
func (c *planner) fill() Step {
	out, in := c.nextToLeave(), c.nextToJoin()
	missing, lost, odd := len(c.voters) < c.Voters, c.lost(out), len(c.voters)%2 == 1
	why := ""
	switch {
	case out.Leaving:
		why = "it replaces a voter that leaves"
	case lost:
		why = "it replaces a voter that is lost"
	case c.gone(out):
		why = "it replaces " + returnedVoter
	case missing:
		why = "a voter is missing"
	case in != nil && c.votes[out.Zone]-c.votes[in.Zone] >= 2:
		why = "its zone has fewer votes than another one"
	default:
		in = nil
	}
	for _, m := range c.Machines {
		if m.Role == Learner && !m.Barred && (in == nil || m.ID != in.ID) {
			return Step{Remove, m.ID, "this learner does not answer, or its vote is not needed"}
		}
	}
	switch {
	case in == nil && why != "":
		return Step{Why: c.whyNoCandidate(out)}
	case in == nil && c.up < len(c.voters):
		return Step{Why: "a voter does not answer, but it may return"}
	case in == nil:
		return Step{Why: "all voters answer"}
	case lost && out.Erased: // before its machine can get a vote again, because two members cannot share peer URLs
		return Step{Remove, out.ID, "its machine has lost its data"}
	case missing && odd && !lost && len(c.candidates) == 1:
		return Step{Why: "an even number of voters is no safer: one more machine is needed"}
	case !missing && !lost && !out.Leaving && !c.stable():
		return Step{Why: "a vote moves only when all voters have answered for some time"}
	case in.Role == Observer:
		return Step{Admit, in.ID, why}
	case in.StableFor == 0:
		return Step{Why: "the learner does not answer"}
	case !in.Current || in.StableFor < minStableTime:
		return Step{Why: "the learner is catching up"}
	case odd && lost:
		return Step{Remove, out.ID, "it is lost, and its successor is ready"}
	case odd && c.up < len(c.voters):
		return Step{Why: "the learner gets its vote when all voters answer"}
	}
	return Step{Promote, in.ID, why}
}

// whyNoCandidate describes a cluster that needs another voter, and has no candidate.
func (c *planner) whyNoCandidate(out *Machine) string {
	need := "there are fewer voters than wanted"
	switch {
	case out.Leaving:
		need = "a voter should leave"
	case c.lost(out):
		need = "a voter is lost"
	case c.gone(out):
		need = "there is " + returnedVoter
	}
	if slices.ContainsFunc(c.Machines, func(m Machine) bool { return m.Role == Observer && !m.Barred }) {
		return need + "; an observer can get a vote when it has answered for a while, and holds no reboot slot"
	}
	return need + ", and no other machine can get a vote"
}

// planner is a state with the machines that may get or lose a vote.
type planner struct {
	State
	voters, candidates []*Machine
	up                 int            // number of voters that answer
	votes              map[string]int // by zone, without voters that are gone
}

func count(s State) *planner {
	c := &planner{State: s, votes: map[string]int{}}
	for i := range s.Machines {
		m := &s.Machines[i]
		if m.Role != Voter {
			if m.mayVote() {
				c.candidates = append(c.candidates, m)
			}
			continue
		}
		c.voters = append(c.voters, m)
		if m.StableFor > 0 {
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
	return m.Leaving || m.Erased || m.Downtime > s.Wait && !m.Rebooting
}

// lost reports whether a voter that is gone does not answer either.
func (s *State) lost(m *Machine) bool { return s.gone(m) && m.StableFor == 0 }

// mayVote reports whether an observer or learner may become a voter.
func (m *Machine) mayVote() bool {
	switch {
	case m.Barred || m.Leaving || m.Erased:
		return false
	case m.Role == Learner:
		return m.Downtime < learnerTimeout
	}
	return m.Downtime == 0 && m.StableFor >= minStableTime && !m.Rebooting
}

// transferee returns the next leader if the machine of the present one reboots or leaves.
func (c *planner) transferee() (transferee *Machine) {
	moves := false
	for _, m := range c.voters {
		stays := !m.Rebooting && !m.Leaving
		switch {
		case m.Leads:
			moves = !stays
		case stays && m.Current && m.Downtime == 0 && (transferee == nil || m.StableFor > transferee.StableFor):
			transferee = m
		}
	}
	if !moves {
		return nil
	}
	return transferee
}

// nextToLeave returns the voter that should leave next: one that is gone, or else one of the zone with the most votes.
func (c *planner) nextToLeave() *Machine {
	return slices.MinFunc(c.voters, func(a, b *Machine) int {
		return cmp.Or(cmp.Compare(c.leaveOrder(a), c.leaveOrder(b)), cmp.Compare(c.votes[b.Zone], c.votes[a.Zone]),
			cmp.Compare(a.StableFor, b.StableFor), cmp.Compare(a.ID, b.ID))
	})
}

// leaveOrder orders voters: those with the lowest one leave first.
func (c *planner) leaveOrder(m *Machine) int {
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

// nextToJoin returns the machine that should get the next vote, or nil: the learner, or else one of the zone with the fewest votes.
// Unreachable machines take turns after all others.
func (c *planner) nextToJoin() *Machine {
	if len(c.candidates) == 0 {
		return nil
	}
	return slices.MinFunc(c.candidates, func(a, b *Machine) int {
		return cmp.Or(cmp.Compare(b.Role, a.Role), cmp.Compare(c.rank(a), c.rank(b)),
			cmp.Compare(b.StableFor, a.StableFor), cmp.Compare(a.ID, b.ID))
	})
}

// rank orders candidates: those with the lowest one get a vote first.
func (c *planner) rank(m *Machine) int {
	if m.Unreachable {
		return len(c.voters) + 1
	}
	return c.votes[m.Zone]
}

// stable reports whether all voters have answered for as long as a lost one must be silent.
func (c *planner) stable() bool {
	return !slices.ContainsFunc(c.voters, func(m *Machine) bool { return m.Rebooting || m.StableFor < c.Wait })
}
