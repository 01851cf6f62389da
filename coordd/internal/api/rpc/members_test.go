package rpc

import (
	"testing"
	"time"

	"github.com/coordd/coordd/proto/coordv1"
)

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
