package sim

import "slices"

// lastContact records when a process last heard from each member, in its own ticks.
type lastContact struct {
	ticks  int
	from   map[uint64]int // tick of the last message, by member
	since  int            // when it became leader of these voters, or when it last began a transfer
	voters []uint64       // nil while it is not leader
}

// transfers records that a leadership transfer begins, because raft's check then starts
// again.
func (h *lastContact) transfers() { h.since = h.ticks }

// checkHeard reports a violation if a leader has heard from no quorum for three election
// timeouts; raft's own check takes at most two. Clients depend on such a leader reporting
// that there is no leader: health checks and watches that require a leader.
func (m *machine) checkHeard() {
	h := &m.heard
	h.ticks++
	if !m.seen.IsLeader() {
		h.voters = nil
		return
	}
	voters := m.store.ConfState().GetVoters()
	if h.voters == nil || !slices.Equal(h.voters, voters) {
		h.since, h.voters = h.ticks, slices.Clone(voters)
	}
	oldest := h.ticks - 3*m.world.config.node.ElectionTicks
	if h.since >= oldest {
		return
	}
	near := 0
	for _, id := range voters {
		if id == m.id || h.from[id] >= oldest {
			near++
		}
	}
	m.world.require(near > len(voters)/2,
		"member %d leads term %d, but of its %d voters there are %d, itself counted, that it has heard from in %d ticks",
		m.id, m.seen.Term, len(voters), near, h.ticks-oldest)
}
