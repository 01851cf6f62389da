package clientconn

import (
	"fmt"
	"testing"
)

func TestShares(t *testing.T) {
	s := Shares[string]{Each: 2}
	for i, want := range []bool{true, true, false} {
		if s.Take("a", 1) != want {
			t.Errorf("with %d items, Take returned %t", i, !want)
		}
	}
	if !s.Take("b", 1) {
		t.Error("the limit of one client applied to another")
	}
	if s.GiveBack("a", 1); !s.Take("a", 1) || s.Take("a", 1) {
		t.Error("after GiveBack, Take did not succeed exactly once")
	}
	for range 5 {
		if !s.Take("", 1) || !new(Shares[string]).Take("a", 1) {
			t.Error("Take refused an unknown client, or any client without a limit")
		}
	}
	s.GiveBack("a", 2)
	if s.GiveBack("b", 1); len(s.has) != 0 || s.taken != 0 {
		t.Errorf("there are still entries for clients without items: %v", s.has)
	}
}

// TestNobodyTakesAll checks that each new client gets something after others have taken all that they could.
func TestNobodyTakesAll(t *testing.T) {
	const all = 1200
	s := Shares[string]{All: all}
	total := 0
	for i, want := range []int{all, all / 4, all / 8, all / 16} {
		client, got := string(rune('a'+i)), 0
		for s.Take(client, 1) {
			got++
		}
		if got != want {
			t.Errorf("client %d got %d items, want %d", i, got, want)
		}
		total += got
	}
	for i := range 2 * all {
		for s.Take(fmt.Sprint(i), 1) {
			total++
		}
	}
	if total > all*3/2 {
		t.Errorf("all clients together got %d items, want at most %d", total, all*3/2)
	}
	s.GiveBack("a", all)
	if !s.Take("b", all/3) {
		t.Error("a client did not get what another gave back")
	}
}
