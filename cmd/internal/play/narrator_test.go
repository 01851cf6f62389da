package play

import (
	"slices"
	"strings"
	"testing"
)

func member(name string, r role, term, index uint64) MemberView {
	m := MemberView{Name: name, Process: running, Role: r, Term: term, Index: index}
	if r == down {
		m.Process = stopped
	}
	return m
}

// TestStory checks that each change is reported once, in a useful order.
func TestStory(t *testing.T) {
	r := new(recorder)
	s := narrator{say: r.addEvent, behind: map[string]bool{}}
	for _, step := range []struct {
		now  view
		gap  int64
		want []string
	}{
		{view{member("a", alone, 1, 1), member("b", alone, 1, 1), member("c", alone, 1, 1)}, 0, nil},
		{view{member("a", candidate, 2, 1), member("b", alone, 1, 1), member("c", alone, 1, 1)}, 0, []string{"a hears no leader"}},
		{view{member("a", leader, 2, 2), member("b", follower, 2, 2), member("c", follower, 2, 2)}, 0, []string{"a has 2 of 3 votes"}},
		{view{member("a", down, 2, 100), member("b", follower, 2, 100), member("c", follower, 2, 100)}, 20, nil},
		{view{member("a", down, 2, 100), member("b", leader, 3, 150), member("c", follower, 3, 150)}, 700, []string{"b has a majority"}},
		{view{member("a", down, 2, 100), member("b", leader, 3, 150), member("c", follower, 3, 150)}, 30, nil},
		{view{member("a", follower, 3, 100), member("b", leader, 3, 170), member("c", follower, 3, 170)}, 30, []string{"was 700 ms"}},
		{view{member("a", follower, 3, 179), member("b", leader, 3, 180), member("c", follower, 3, 180)}, 30, []string{"a has all entries"}},
		{view{member("a", follower, 3, 190), member("b", alone, 3, 180), member("c", leader, 4, 190)}, 30, []string{"b led, but cannot reach a majority", "c has a majority"}},
	} {
		r.events = nil
		s.tell(step.now, step.gap)
		got := r.events
		if len(got) != len(step.want) {
			t.Errorf("%+v: the story is %+v, want %q", step.now, got, step.want)
			continue
		}
		for i, e := range got {
			if !strings.Contains(e.Text, step.want[i]) {
				t.Errorf("the story says %q, want %q", e.Text, step.want[i])
			}
		}
	}
}

// TestGapThatOutlastsTheElection has clients that still wait at a frozen member when its successor is elected.
func TestGapThatOutlastsTheElection(t *testing.T) {
	r := new(recorder)
	s := narrator{say: r.addEvent, behind: map[string]bool{}}
	s.tell(view{member("a", leader, 2, 9), member("b", follower, 2, 9), member("c", follower, 2, 9)}, 30)
	elected := view{member("a", down, 2, 9), member("b", leader, 3, 9), member("c", follower, 3, 9)}
	s.tell(elected, 0)

	r.events = nil
	for _, gap := range []int64{0, 0, 0, 0, 0, 0, 0, 1900, 30, 30} {
		s.tell(elected, gap)
	}
	if len(r.events) != 1 || !strings.Contains(r.events[0].Text, "was 1900 ms") {
		t.Errorf("the story is %+v, want only the gap of 1900 ms", r.events)
	}
}

// TestLost checks that the explanation of a loss depends on the remaining members.
func TestLost(t *testing.T) {
	three := view{member("a", leader, 2, 9), member("b", follower, 2, 9), member("c", follower, 2, 9)}
	standby := member("d", observer, 2, 9)
	standby.Seat = spare
	two := view{member("a", leader, 2, 9), member("b", follower, 2, 9), member("c", down, 2, 9)}
	for _, c := range []struct {
		now        view
		name, want string
	}{
		{three, "a", "must elect another one"},
		{three, "b", "2 of 3 members can answer. That is a majority"},
		{two, "b", "Only 1 of 3 members can answer"},
		{two, "b", "Writes continue when 2 members run"},
		{two, "c", "2 of 3 members can answer. That is a majority"},
		{view{member("a", leader, 2, 9)}, "a", "It is the only member"},
		{append(slices.Clone(two), standby), "b", "Only 1 of 3 members can answer"},
		{append(slices.Clone(three), standby), "d", "It has no vote"},
	} {
		if got := c.now.lost(c.name); !strings.Contains(got, c.want) {
			t.Errorf("loss of %s among %d members: %q, want %q", c.name, len(c.now), got, c.want)
		}
	}
}

// TestStaleLeader checks that a disconnected member that believes that it leads is not the leader.
func TestStaleLeader(t *testing.T) {
	if got := (view{member("a", leader, 3, 9), member("b", leader, 2, 9)}).leader(); got.Name != "a" {
		t.Errorf("the leader is %s, want the one with the newest term", got.Name)
	}
}
