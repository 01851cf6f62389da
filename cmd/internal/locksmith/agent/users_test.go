package agent

import (
	"testing"
	"time"

	"github.com/coordd/coordd/cmd/internal/locksmith/bus"
)

func people(ids ...string) (sessions []bus.Session) {
	for _, id := range ids {
		sessions = append(sessions, bus.Session{ID: id, User: "user" + id, Class: "user", State: "active"})
	}
	return sessions
}

func TestGrace(t *testing.T) {
	type look struct {
		at            time.Duration
		who           []bus.Session
		blocked, warn bool
		until         time.Duration // after noon; 0: none
	}
	const min = time.Minute
	const ten = 10 * min
	for name, c := range map[string]struct {
		period time.Duration
		looks  []look
	}{
		"no users": {ten, []look{{0, people(), false, false, 0}}},
		"one user": {ten, []look{{0, people("1"), true, true, 10 * min}, {4 * min, people("1"), true, false, 10 * min}, {10 * min, people("1"), false, false, 0}, {11 * min, people("1"), false, false, 0}}},
		"a user who logs in later gets the same time": {ten, []look{
			{0, people("1"), true, true, 10 * min}, {5 * min, people("1", "2"), true, true, 10 * min}, {6 * min, people("2"), true, false, 10 * min},
			{10 * min, people("2", "3"), false, false, 0},
		}},
		"a user who comes back is warned again": {ten, []look{
			{0, people("1", "2"), true, true, 10 * min}, {1 * min, people("2"), true, false, 10 * min}, {2 * min, people("1", "2"), true, true, 10 * min},
		}},
		"all leave, and a user logs in": {ten, []look{
			{0, people("1"), true, true, 10 * min}, {5 * min, people(), false, false, 0}, {6 * min, people("2"), true, true, 16 * min},
		}},
		"reminders": {30 * min, []look{
			{0, people("1"), true, true, 30 * min}, {15 * min, people("1"), true, false, 30 * min}, {16 * min, people("1"), true, true, 30 * min},
			{17 * min, people("1"), true, false, 30 * min}, {26 * min, people("1"), true, true, 30 * min}, {28 * min, people("1"), true, true, 30 * min},
			{29 * min, people("1"), true, true, 30 * min}, {30*min - 1, people("1"), true, false, 30 * min},
		}},
		"no time limit":         {0, []look{{0, people("1"), true, false, 0}, {1e6 * min, people("1"), true, false, 0}, {1e6 * min, people(), false, false, 0}}},
		"the clock is set back": {ten, []look{{0, people("1"), true, true, 10 * min}, {-60 * min, people("1"), true, false, 10 * min}, {10 * min, people("1"), false, false, 0}}},
	} {
		t.Run(name, func(t *testing.T) {
			var g gracePeriod
			for i, l := range c.looks {
				why, warn := g.observe(noon.Add(l.at), c.period, l.who)
				until := time.Time{}
				if l.until != 0 {
					until = noon.Add(l.until)
				}
				if (why != "") != l.blocked || warn != l.warn || l.blocked && !g.until.Equal(until) {
					t.Errorf("check %d returned %q, %t, until %v", i, why, warn, g.until)
				}
			}
		})
	}
	var g gracePeriod
	if why, _ := g.observe(noon, ten, people("1", "2")); why != "logged in: user1, user2; the reboot waits until 2020-01-01T12:10:00Z" || g.until.IsZero() {
		t.Errorf("the reason is %q, and the warning ends at %v", why, g.until)
	}
	if g.observe(noon, ten, nil); !g.until.IsZero() {
		t.Error("all users have left, but the warning is still active")
	}
}
