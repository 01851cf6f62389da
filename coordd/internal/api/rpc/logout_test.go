package rpc

import (
	"strconv"
	"testing"

	"github.com/coordd/coordd/coordd/internal/api/token"
)

func TestOnlyTheLatestLogoutsAreRemembered(t *testing.T) {
	var l logouts
	for i := range maxLogouts + 1 {
		hash := token.Hash(strconv.Itoa(i))
		l.advance(hash, logoutCommitted)
		l.advance(hash, logoutPending) // a slower call with the same token
	}

	for text, want := range map[string]logoutState{"0": logoutUnknown, "1": logoutCommitted, strconv.Itoa(maxLogouts): logoutCommitted} {
		if got := l.stateOf(token.Hash(text)); got != want {
			t.Errorf("logout %s has the state %d, want %d", text, got, want)
		}
	}
}
