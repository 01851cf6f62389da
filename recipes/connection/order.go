package connection

import (
	"cmp"
	"math/rand/v2"
	"slices"
	"sync"
	"time"
)

// shuffleInterval is how long a client keeps its order. Within this time, a member that was restarted gets its share of the
// clients back, and a client that writes finds a new leader.
const shuffleInterval = time.Minute

// memberOrder is the order in which one client prefers the members. It outlasts their connections. Call sorted first.
type memberOrder struct {
	mu       sync.Mutex
	ranks    map[string]rank // by address
	failures int             // of all members
	shuffled time.Time
}

// rank is what a client has learned about a member since the last shuffle.
type rank struct {
	standing standing
	place    float64 // among members of the same standing: a random number, or after a failure the value of failures
}

// standing sorts members, the best first.
type standing int

const (
	mayLead standing = iota
	forwards
	hasFailed
)

func (r rank) compare(other rank) int {
	return cmp.Or(cmp.Compare(r.standing, other.standing), cmp.Compare(r.place, other.place))
}

// sorted returns a copy of the addresses of members, the preferred one first.
func (o *memberOrder) sorted(addresses []string) []string {
	o.mu.Lock()
	defer o.mu.Unlock()

	if time.Since(o.shuffled) >= shuffleInterval {
		o.ranks, o.shuffled = map[string]rank{}, time.Now()
	}
	for _, address := range addresses {
		if _, isRanked := o.ranks[address]; !isRanked {
			o.ranks[address] = rank{mayLead, rand.Float64()}
		}
	}

	addresses = slices.Clone(addresses)
	slices.SortFunc(addresses, func(a, b string) int { return o.ranks[a].compare(o.ranks[b]) })
	return addresses
}

// noteForwarding records that a member has passed a write on to the leader. If all do that, as when the leader is not among the
// endpoints, the client returns to its first choice and stays there.
func (o *memberOrder) noteForwarding(address string) {
	o.mu.Lock()
	defer o.mu.Unlock()

	if r, isRanked := o.ranks[address]; isRanked && r.standing == mayLead {
		o.ranks[address] = rank{forwards, r.place}
	}
}

// noteFailure moves a member to the end.
func (o *memberOrder) noteFailure(address string) {
	o.mu.Lock()
	defer o.mu.Unlock()

	o.failures++
	o.ranks[address] = rank{hasFailed, float64(o.failures)}
}
