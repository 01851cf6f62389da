package rpc

import (
	"testing"
	"time"

	"github.com/coordd/coordd/proto/coordv1"
)

func TestAllMarkUndo(t *testing.T) {
	current, earlier := &coordv1.MemberState{MarksUndo: true}, &coordv1.MemberState{}
	for name, c := range map[string]struct {
		answer, atConnect *coordv1.MemberState
		observers         []*coordv1.Observer
		want              bool
	}{
		"a current member":          {answer: current, want: true},
		"an earlier member":         {answer: earlier},
		"a member just upgraded":    {answer: current, atConnect: earlier, want: true},
		"a member just rolled back": {answer: earlier, atConnect: current},
		"a silent current member":   {atConnect: current, want: true},
		"a silent earlier member":   {atConnect: earlier},
		"a member never connected":  {want: true},
		"a current observer":        {answer: current, observers: []*coordv1.Observer{{MarksUndo: true}}, want: true},
		"an earlier observer":       {answer: current, observers: []*coordv1.Observer{{MarksUndo: true}, {}}},
	} {
		s := &Server{}
		s.StateAtConnect = func(uint64) *coordv1.MemberState { return c.atConnect }
		s.members.next = time.Now().Add(time.Hour)
		s.members.latest = &coordv1.ObserveMembersResponse{
			Members:   []*coordv1.MemberView{{Id: 1, Answered: true, State: current}, {Id: 2, Answered: c.answer != nil, State: c.answer}},
			Observers: c.observers,
		}
		if got := s.AllMarkUndo(); got != c.want {
			t.Errorf("%s: AllMarkUndo = %t, want %t", name, got, c.want)
		}
	}
}

// TestObserversShareRequests checks that all observers share one request to the members.
func TestObserversShareRequests(t *testing.T) {
	r := newHarness(t, nil)
	check := func() *coordv1.ObserveMembersResponse {
		now, _, _ := r.server.members.Poll(r.server.askMembers)
		return now
	}
	first := check()
	r.server.members.next = time.Now().Add(time.Hour)
	r.Put(t, "a", "b")
	if again := check(); again != first {
		t.Error("a second observer caused another request within the interval")
	}
	r.server.members.next = time.Time{}
	changed := check()
	if changed == first {
		t.Error("the observer did not see a change")
	}
	const tries = 100 // the flush of the put changes the member's state too
	for range tries {
		r.server.members.next = time.Time{}
		again := check()
		if again == changed {
			return
		}
		changed = again
	}
	t.Error("the observer always gets a new message, also without a change")
}
