package admission

import (
	"sync"

	"github.com/coordd/coordd/kvcore/lease"
)

// LeaseCounter counts the leases that each client got from this member, while they exist. A lease is stored even if its user
// may write no key. The limit keeps users from filling the store with them, and one user from taking them all. It is one
// for the whole cluster, since all members store all leases.
type LeaseCounter struct {
	limiter *ClientLimiter
	leases  *lease.Table

	mu  sync.Mutex // guards all
	all []grant    // the next one to check is first
}

// grant is a lease that may have ended since it was last checked.
type grant struct {
	id       lease.ID
	clientID string // as in rpc.Server.ClientID
}

// checkedPerGrant is how many earlier leases each grant checks. With more than one, leases that have ended are found
// faster than new ones are added.
const checkedPerGrant = 4

// NewLeaseCounter returns a counter for the leases of a table.
func NewLeaseCounter(limiter *ClientLimiter, leases *lease.Table) *LeaseCounter {
	return &LeaseCounter{limiter: limiter, leases: leases}
}

// Reserve counts a lease before it is granted. It returns false if the client has too many.
func (g *LeaseCounter) Reserve(clientID string) bool {
	g.mu.Lock()
	defer g.mu.Unlock()
	for range min(checkedPerGrant, len(g.all)) {
		old := g.all[0]
		g.all = g.all[1:]
		if _, exists := g.leases.Lookup(old.id); exists {
			g.all = append(g.all, old)
		} else {
			g.limiter.Release(old.clientID, 1)
		}
	}
	return g.limiter.AcquireShared(clientID, 1, g.leases.Len())
}

// Granted names a lease after Reserve. If the grant failed, a later Reserve finds that out.
func (g *LeaseCounter) Granted(id int64, clientID string) {
	g.mu.Lock()
	defer g.mu.Unlock()
	g.all = append(g.all, grant{lease.ID(id), clientID})
}
