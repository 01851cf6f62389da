package clientconn

import (
	"fmt"
	"testing"
)

func TestClientLimiter(t *testing.T) {
	s := ClientLimiter[string]{PerClient: 2}
	for i, want := range []bool{true, true, false} {
		if s.Acquire("a", 1) != want {
			t.Errorf("with %d items, Acquire returned %t", i, !want)
		}
	}
	if !s.Acquire("b", 1) {
		t.Error("the limit of one client applied to another")
	}
	if s.Release("a", 1); !s.Acquire("a", 1) || s.Acquire("a", 1) {
		t.Error("after GiveBack, Acquire did not succeed exactly once")
	}
	for range 5 {
		if !s.Acquire("", 1) || !new(ClientLimiter[string]).Acquire("a", 1) {
			t.Error("Acquire refused an unknown client, or any client without a limit")
		}
	}
	s.Release("a", 2)
	if s.Release("b", 1); len(s.has) != 0 || s.taken != 0 {
		t.Errorf("there are still entries for clients without items: %v", s.has)
	}
}

// TestNobodyTakesAll checks that each new client gets something after others have taken all that they could.
func TestNobodyTakesAll(t *testing.T) {
	const all = 1200
	s := ClientLimiter[string]{Total: all}
	total := 0
	for i, want := range []int{all, all / 4, all / 8, all / 16} {
		client, got := string(rune('a'+i)), 0
		for s.Acquire(client, 1) {
			got++
		}
		if got != want {
			t.Errorf("client %d got %d items, want %d", i, got, want)
		}
		total += got
	}
	for i := range 2 * all {
		for s.Acquire(fmt.Sprint(i), 1) {
			total++
		}
	}
	if total > all*3/2 {
		t.Errorf("all clients together got %d items, want at most %d", total, all*3/2)
	}
	s.Release("a", all)
	if !s.Acquire("b", all/3) {
		t.Error("a client did not get what another gave back")
	}
}
