package auth

import (
	"container/heap"
	"container/list"
	"sync"
	"time"
)

// MaxTokens limits the memory for tokens. Beyond it, a token of the user with the most tokens ends: one who logs in often
// does not log out the others.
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
	ofUser map[string]*owner
	owners owners
}

type token struct {
	hash     TokenHash
	owner    *owner
	ofOwner  *list.Element // in owner.tokens
	deadline time.Time     // zero until the next Expire or Use
}

// owner is a user with tokens.
type owner struct {
	name   string
	tokens list.List // of TokenHash, the least recently used first
	index  int       // in owners
}

// owners is a heap whose first user has the most tokens.
type owners []*owner

func (o *owners) Len() int           { return len(*o) }
func (o *owners) Less(i, j int) bool { return (*o)[i].tokens.Len() > (*o)[j].tokens.Len() }

func (o *owners) Swap(i, j int) {
	all := *o
	all[i], all[j] = all[j], all[i]
	all[i].index, all[j].index = i, j
}

func (o *owners) Push(x any) {
	added := x.(*owner)
	added.index, *o = len(*o), append(*o, added)
}

func (o *owners) Pop() any {
	last := (*o)[len(*o)-1]
	*o = (*o)[:len(*o)-1]
	return last
}

// Assign stores a token for a user.
func (t *Tokens) Assign(hash TokenHash, user string) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.byHash == nil {
		t.byHash, t.ofUser = map[TokenHash]*list.Element{}, map[string]*owner{}
	}
	if e := t.byHash[hash]; e != nil {
		t.remove(e) // the log entry is applied again
	}
	if t.order.Len() == MaxTokens {
		t.removeOldestOf(t.owners[0])
	}
	o := t.ofUser[user]
	if o == nil {
		o = &owner{name: user}
		t.ofUser[user] = o
		heap.Push(&t.owners, o)
	}
	t.byHash[hash] = t.order.PushBack(&token{hash: hash, owner: o, ofOwner: o.tokens.PushBack(hash)})
	heap.Fix(&t.owners, o.index)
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
	used.owner.tokens.MoveToBack(used.ofOwner)
	return used.owner.name, true
}

// End removes a token, if it exists.
func (t *Tokens) End(hash TokenHash) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if e := t.byHash[hash]; e != nil {
		t.remove(e)
	}
}

// Drop removes all tokens of a user.
func (t *Tokens) Drop(user string) {
	t.mu.Lock()
	defer t.mu.Unlock()
	for t.ofUser[user] != nil {
		t.removeOldestOf(t.ofUser[user])
	}
}

// Clear removes all tokens.
func (t *Tokens) Clear() {
	t.mu.Lock()
	defer t.mu.Unlock()
	clear(t.byHash)
	clear(t.ofUser)
	t.order.Init()
	t.owners = nil
}

func (t *Tokens) remove(e *list.Element) {
	old := t.order.Remove(e).(*token)
	delete(t.byHash, old.hash)
	old.owner.tokens.Remove(old.ofOwner)
	if old.owner.tokens.Len() > 0 {
		heap.Fix(&t.owners, old.owner.index)
		return
	}
	heap.Remove(&t.owners, old.owner.index)
	delete(t.ofUser, old.owner.name)
}

func (t *Tokens) removeOldestOf(o *owner) { t.remove(t.byHash[o.tokens.Front().Value.(TokenHash)]) }
