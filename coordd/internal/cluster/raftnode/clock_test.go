package raftnode_test

import (
	"slices"
	"testing"
	"time"
)

// A leader gives entries the time that most members agree on, and its own if there is no majority.
func TestTimeOfMostMembers(t *testing.T) {
	withNetwork(t, 5, func(t *testing.T, n *network) {
		leader := n.leader()
		others := slices.DeleteFunc(n.all(), func(m *member) bool { return m == leader })
		hear := func(ahead, want time.Duration, members ...*member) {
			t.Helper()
			for _, m := range members {
				leader.node.ObserveClock(m.id, time.Now().Add(ahead))
			}
			if off := time.Until(leader.node.Time()) - want; off.Abs() > time.Hour {
				t.Errorf("the time is %v from that of most members", off)
			}
		}
		const day = 24 * time.Hour
		hear(0, 0)
		hear(day, 0, others[0])
		hear(day, day, others...)
		hear(-9*day, day, others[0])
		hear(0, 0, others[1:3]...)
	})
}
