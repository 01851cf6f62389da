package autopilot_test

import (
	"testing"
	"time"

	"github.com/coordd/coordd/coordd/internal/cluster/autopilot"
)

// TestContacts: each row continues the one before it.
func TestContacts(t *testing.T) {
	contacts := autopilot.Contacts{Interval: time.Second}
	now := time.Unix(1e9, 0)
	for _, c := range []struct {
		what           string
		times          int
		passes         time.Duration
		reachable      bool
		silent, steady time.Duration
	}{
		{"it answers", 10, time.Second, true, 0, 11 * time.Second},
		{"it is silent", 3, time.Second, false, 3 * time.Second, 0},
		{"the leader hung, or its clock jumped", 1, time.Hour, false, 5 * time.Second, 0},
		{"the clock jumped back", 1, -time.Hour, false, 6 * time.Second, 0},
		{"it answers again, but not for long", 59, time.Second, true, 6 * time.Second, 59 * time.Second},
		{"so its silence goes on", 1, time.Second, false, 7 * time.Second, 0},
		{"it answers for a minute", 60, time.Second, true, 0, time.Minute},
		{"a new silence begins", 1, time.Second, false, time.Second, 0},
	} {
		for range c.times {
			now = now.Add(c.passes)
			contacts.Note(now, map[uint64]bool{1: c.reachable})
		}
		if silent, steady := contacts.Downtime(1), contacts.StableFor(1); silent != c.silent || steady != c.steady {
			t.Errorf("%s: silent for %v, steady for %v, want %v and %v", c.what, silent, steady, c.silent, c.steady)
		}
	}
	contacts.Note(now.Add(time.Second), nil)
	if silent := contacts.Downtime(1); silent != 0 {
		t.Errorf("a machine that no longer exists is silent for %v", silent)
	}
}
