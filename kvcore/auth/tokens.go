package auth

import (
	"container/list"
	"sync"
	"time"
)

// MaxTokens limits the memory for tokens. Beyond it, a token of a user with many tokens ends: one who logs in often does
// not log out the others.
const MaxTokens = 64 << 10

// TokenHash is the SHA-256 of a token. Only the user has the token itself.
type TokenHash [32]byte

// Tokens holds the simple tokens that identify users. Replicated commands assign them, so
// every member knows them. But tokens are volatile: a restart loses them, and each member
// expires them by its own clock after a time without use on that member.
//
// Tokens has no clock: time is an argument. The lifetime of a new token begins with the
// next call of Expire or Use. All methods may be called concurrently.
type Tokens struct {
	mu     sync.Mutex
	byHash map[TokenHash]*list.Element
	order  list.List // of *token: sorted by deadline; those without a deadline are last
	ofUser map[string]int
}

type token struct {
	hash     TokenHash
	user     string
	deadline time.Time // zero until the next Expire or Use
}

// Assign stores a token for a user.
func (t *Tokens) Assign(hash TokenHash, user string) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.byHash == nil {
		t.byHash, t.ofUser = map[TokenHash]*list.Element{}, map[string]int{}
	}
	if e := t.byHash[hash]; e != nil {
		t.remove(e) // the log entry is applied again
	}
	t.byHash[hash] = t.order.PushBack(&token{hash: hash, user: user})
	t.ofUser[user]++
	if t.order.Len() > MaxTokens {
		t.remove(t.surplus())
	}
}

// surplus returns the least recently used token of the users who have at least an equal share.
func (t *Tokens) surplus() *list.Element {
	e := t.order.Front()
	for t.ofUser[e.Value.(*token).user]*len(t.ofUser) < t.order.Len() {
		e = e.Next()
	}
	return e
}

// Expire removes the tokens that were not used for ttl. Call it regularly.
func (t *Tokens) Expire(now time.Time, ttl time.Duration) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.dropExpired(now, ttl)
}

func (t *Tokens) dropExpired(now time.Time, ttl time.Duration) {
	for e := t.order.Back(); e != nil && e.Value.(*token).deadline.IsZero(); e = e.Prev() {
		e.Value.(*token).deadline = now.Add(ttl)
	}
	for e := t.order.Front(); e != nil && e.Value.(*token).deadline.Before(now); e = t.order.Front() {
		t.remove(e)
	}
}

// Use returns the user of a token, and extends the token's life to ttl from now.
func (t *Tokens) Use(hash TokenHash, now time.Time, ttl time.Duration) (user string, ok bool) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.dropExpired(now, ttl)
	e := t.byHash[hash]
	if e == nil {
		return "", false
	}
	used := e.Value.(*token)
	used.deadline = now.Add(ttl)
	t.order.MoveToBack(e)
	return used.user, true
}

// Drop removes all tokens of a user.
func (t *Tokens) Drop(user string) {
	t.mu.Lock()
	defer t.mu.Unlock()
	for _, e := range t.byHash {
		if e.Value.(*token).user == user {
			t.remove(e)
		}
	}
}

// Clear removes all tokens.
func (t *Tokens) Clear() {
	t.mu.Lock()
	defer t.mu.Unlock()
	clear(t.byHash)
	clear(t.ofUser)
	t.order.Init()
}

func (t *Tokens) remove(e *list.Element) {
	old := t.order.Remove(e).(*token)
	delete(t.byHash, old.hash)
	if t.ofUser[old.user]--; t.ofUser[old.user] == 0 {
		delete(t.ofUser, old.user)
	}
}
