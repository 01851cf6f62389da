package rpc

import (
	"sync"

	"github.com/coordd/coordd/coordd/clientconn"
	"github.com/coordd/coordd/kvcore/lease"
)

// grants counts the leases that each client got from this member, while they exist. A lease is stored even if its user
// may write no key. The limit keeps users from filling the store with them, and one user from taking them all. It is one
// for the whole cluster, since all members store all leases.
type grants struct {
	shares *clientconn.Shares[string]
	leases *lease.Table

	mu   sync.Mutex // guards all below
	all  []grant
	next int // index of the next grant to check
}

// grant is a lease that may have ended since it was last checked.
type grant struct {
	id    lease.ID
	whose string // as in Server.ShareOf
}

// checkedPerGrant is how many earlier leases each grant checks. With more than one, leases that have ended are found
// faster than new ones are added.
const checkedPerGrant = 4

func newGrants(limit clientconn.Limit, leases *lease.Table) *grants {
	return &grants{shares: clientconn.NewShares[string](limit), leases: leases}
}

// reserve counts a lease before it is granted. It returns false if the client has too many.
func (g *grants) reserve(whose string) bool {
	g.mu.Lock()
	defer g.mu.Unlock()
	for range min(checkedPerGrant, len(g.all)) {
		g.check()
	}
	return g.shares.TakeBeside(whose, 1, g.leases.Len())
}

// check forgets the next lease if it has ended. The caller holds mu.
func (g *grants) check() {
	g.next %= len(g.all)
	old := g.all[g.next]
	if _, exists := g.leases.Lookup(old.id); exists {
		g.next++
		return
	}
	last := len(g.all) - 1
	g.all[g.next] = g.all[last]
	g.all[last] = grant{}
	g.all = g.all[:last]
	g.shares.GiveBack(old.whose, 1)
}

// granted names a lease after reserve. If the grant failed, check finds that out.
func (g *grants) granted(id int64, whose string) {
	g.mu.Lock()
	defer g.mu.Unlock()
	g.all = append(g.all, grant{lease.ID(id), whose})
}
