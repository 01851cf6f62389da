package auth

import (
	"strconv"
	"testing"
	"time"
)

const ttl = time.Minute

var epoch = time.Date(2024, 1, 1, 0, 0, 0, 0, time.UTC)

// after returns the time some seconds after epoch.
func after(seconds int) time.Time { return epoch.Add(time.Duration(seconds) * time.Second) }

func wantUser(t *testing.T, tokens *Tokens, seconds int, hash TokenHash, want string) {
	t.Helper()
	if got, ok := tokens.Use(hash, after(seconds), ttl); got != want || ok != (want != "") {
		t.Errorf("after %d s, token %x belongs to %q (%t), want %q", seconds, hash[:1], got, ok, want)
	}
}

func TestTokensLiveForTTLSinceLastUse(t *testing.T) {
	var tokens Tokens
	a, b, c := TokenHash{1}, TokenHash{2}, TokenHash{3}
	wantUser(t, &tokens, 0, a, "")
	tokens.Assign(a, "alice")
	tokens.Assign(b, "bob")
	wantUser(t, &tokens, 0, a, "alice")
	tokens.Assign(c, "carol")
	wantUser(t, &tokens, 50, a, "alice") // the lifetime of carol's token begins here
	wantUser(t, &tokens, 61, b, "")
	wantUser(t, &tokens, 109, a, "alice")
	wantUser(t, &tokens, 110, c, "carol")
	wantUser(t, &tokens, 170, a, "")
	wantUser(t, &tokens, 170, c, "carol")
	if len(tokens.byHash) != 1 || tokens.order.Len() != 1 {
		t.Errorf("%d tokens and %d in order remain, want 1 of each", len(tokens.byHash), tokens.order.Len())
	}
}

// TestUnusedTokensExpire checks that Expire removes tokens that were not used for their
// TTL.
func TestUnusedTokensExpire(t *testing.T) {
	var tokens Tokens
	a := TokenHash{1}
	tokens.Assign(a, "alice")
	tokens.Expire(after(0), ttl)
	tokens.Expire(after(60), ttl)
	wantUser(t, &tokens, 60, a, "alice")
	tokens.Expire(after(121), ttl)
	if len(tokens.byHash) != 0 || tokens.order.Len() != 0 {
		t.Errorf("%d tokens remain after Expire, want 0", len(tokens.byHash))
	}
	wantUser(t, &tokens, 121, a, "")
}

func TestTokensEndWithTheirUser(t *testing.T) {
	var tokens Tokens
	for i := range byte(6) {
		tokens.Assign(TokenHash{i}, []string{"alice", "bob"}[i%2])
	}
	tokens.Drop("alice")
	for i := range byte(6) {
		wantUser(t, &tokens, 0, TokenHash{i}, []string{"", "bob"}[i%2])
	}
	tokens.Clear()
	wantUser(t, &tokens, 0, TokenHash{1}, "")
	tokens.Assign(TokenHash{1}, "bob")
	wantUser(t, &tokens, 0, TokenHash{1}, "bob")
}

func TestTokensAreBounded(t *testing.T) {
	var tokens Tokens
	hash := func(i int) TokenHash { return TokenHash{byte(i), byte(i >> 8), byte(i >> 16)} }
	for i := range MaxTokens {
		tokens.Assign(hash(i), "alice")
	}
	wantUser(t, &tokens, 0, hash(0), "alice")
	tokens.Assign(hash(MaxTokens), "alice")
	wantUser(t, &tokens, 0, hash(0), "alice") // used recently
	wantUser(t, &tokens, 0, hash(1), "")      // removed: unused for the longest time
	wantUser(t, &tokens, 0, hash(2), "alice")
	wantUser(t, &tokens, 0, hash(MaxTokens), "alice")
	if len(tokens.byHash) != MaxTokens || tokens.order.Len() != MaxTokens {
		t.Errorf("%d tokens and %d in order remain, want MaxTokens of each", len(tokens.byHash), tokens.order.Len())
	}
	tokens.Assign(hash(2), "bob") // assigned again, as when a log entry is applied twice
	wantUser(t, &tokens, 0, hash(2), "bob")
}

// TestOneUserLogsOutNobody checks that a user with very many tokens loses only own ones.
func TestOneUserLogsOutNobody(t *testing.T) {
	var tokens Tokens
	hash := func(i int) TokenHash { return TokenHash{byte(i), byte(i >> 8), byte(i >> 16), 1} }
	tokens.Assign(TokenHash{1}, "bob")
	tokens.Assign(TokenHash{2}, "carol")
	tokens.Assign(TokenHash{3}, "carol")
	for i := range 2 * MaxTokens {
		tokens.Assign(hash(i), "alice")
	}
	wantUser(t, &tokens, 0, TokenHash{1}, "bob")
	wantUser(t, &tokens, 0, TokenHash{2}, "carol")
	wantUser(t, &tokens, 0, TokenHash{3}, "carol")
	wantUser(t, &tokens, 0, hash(0), "")
	wantUser(t, &tokens, 0, hash(2*MaxTokens-1), "alice")
}

// TestFleetKeepsItsLastTokens: thousands of users log in again and again, as after an outage.
func TestFleetKeepsItsLastTokens(t *testing.T) {
	const users, logins = 5000, 30
	var tokens Tokens
	hash := func(user, login int) TokenHash { return TokenHash{byte(user), byte(user >> 8), byte(login)} }
	for user := range users {
		for login := range logins {
			tokens.Assign(hash(user, login), strconv.Itoa(user))
		}
	}
	for user := range users {
		wantUser(t, &tokens, 0, hash(user, 0), "")
		wantUser(t, &tokens, 0, hash(user, logins-MaxTokens/users), strconv.Itoa(user))
	}
}
