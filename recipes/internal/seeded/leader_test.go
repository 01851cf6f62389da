package seeded

import (
	"slices"
	"time"
)

// electionTimeout is the default of both stores. An election takes up to two of them.
const electionTimeout = time.Second

// quorum returns the members that can vote, or nil if they are too few.
func (w *world) quorum() []*member {
	voters := slices.DeleteFunc(slices.Clone(w.members), func(m *member) bool { return !m.votes() })
	if 2*len(voters) < len(w.members) {
		return nil
	}
	return voters
}

// reconsiderLeader follows a change of a member's health. A leader that is degraded, or has no quorum, is replaced.
func (w *world) reconsiderLeader() {
	if w.leader != nil && !slices.Contains(w.quorum(), w.leader) {
		w.leader = nil
		w.after(electionTimeout+w.network.upTo(electionTimeout), w.elect)
	}
	for _, m := range w.members {
		m.noteContact()
	}
}

// elect chooses a leader, or tries again later. The new one does not know the deadlines of leases, so it extends all.
func (w *world) elect() {
	voters := w.quorum()
	if voters == nil {
		w.after(w.network.upTo(2*electionTimeout), w.elect)
		return
	}
	w.leader, w.term = pick(w.network, voters...), w.term+1
	w.logf("%s leads", w.leader)
	for id := range w.store.Leases {
		w.renew(id, electionTimeout)
	}
	w.reconsiderLeader()
}
