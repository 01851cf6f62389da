package rpc

import (
	"fmt"
	"slices"
	"strings"
	"sync"
	"time"

	"golang.org/x/crypto/bcrypt"

	"github.com/coordd/coordd/kvcore/auth"
)

const (
	// On a busy machine, failed logins take as long as the slowest comparison within slowestKept. One that has taken
	// longer than maxSlowest counts as that, since the machine may have stalled.
	slowestKept = time.Minute
	maxSlowest  = time.Second
)

// dummyHash matches no password. It stands for the hash of a user who does not exist, or has none.
var dummyHash = fmt.Appendf(nil, "$2a$%02d$%s", bcrypt.MinCost, strings.Repeat(".", 53)) // salt and hash

// failureDelay says how long every failed login must take. The hashes of users have different costs, so the time of a
// comparison would reveal whether a user exists.
type failureDelay struct {
	cheapest func() time.Duration // of a comparison at the lowest cost, on an idle CPU

	mu        sync.Mutex // guards all below
	table     *auth.Table
	cost      int // the highest of table
	slowest   time.Duration
	slowestAt time.Time
}

func newFailureDelay() *failureDelay { return &failureDelay{cheapest: sync.OnceValue(timeCheapest)} }

func timeCheapest() time.Duration {
	times := make([]time.Duration, 5)
	for i := range times {
		began := time.Now()
		_ = bcrypt.CompareHashAndPassword(dummyHash, nil) // it always fails
		times[i] = time.Since(began)
	}
	return slices.Min(times)
}

// after returns the time that a failed login must take in all, given the time of its comparison.
func (d *failureDelay) after(compared time.Duration, table *auth.Table, now time.Time) time.Duration {
	d.mu.Lock()
	defer d.mu.Unlock()
	if table != d.table {
		d.table, d.cost = table, highestCost(table)
	}
	if compared > d.slowest || now.Sub(d.slowestAt) > slowestKept {
		d.slowest, d.slowestAt = min(compared, maxSlowest), now
	}
	costliest := d.cheapest() << (d.cost - bcrypt.MinCost) // each step of the cost doubles the work
	return max(costliest+costliest/2, d.slowest)
}

func highestCost(table *auth.Table) int {
	highest := bcrypt.MinCost
	for _, user := range table.Users() {
		hash, _ := table.PasswordHash(user) // a user without one has no cost
		if cost, err := bcrypt.Cost(hash); err == nil {
			highest = max(highest, cost)
		}
	}
	return highest
}
