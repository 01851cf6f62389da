package slots

import (
	"cmp"
	"sync"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/coordd/coordd/proto/coordv1"
	"github.com/coordd/coordd/proto/storeerr"
)

// While the store is away or full, a machine that breaks cannot say so, and a restore brings back old statuses. The store then shows
// machines as healthy that are not. So a client that has seen such a gap trusts no status until the agents could report again.

const (
	minOutage = 8 * time.Second            // an election is no gap
	afterGap  = statusTTL + 10*time.Second // by then each agent has reported, or its status has expired
)

// continuity finds gaps in the answers that one client gets from the store.
type continuity struct {
	mu           sync.Mutex
	failingSince time.Time // zero: the last request got an answer
	isOutage     bool      // requests have been failing for minOutage
	gapEnd       time.Time

	cluster    uint64 // in the last answer
	revision   int64
	answeredAt time.Time
}

// observe notes the result of a linearizable request.
func (c *continuity) observe(sent time.Time, resp *clientv3.TxnResponse, err error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	now := time.Now()
	switch {
	case coordv1.LacksSpace(err):
		c.gapEnd = now
	case err == nil:
		isOtherCluster := c.cluster != 0 && resp.Header.ClusterId != c.cluster
		isRewound := sent.After(c.answeredAt) && resp.Header.Revision < c.revision
		if c.isOutage || isOtherCluster || isRewound {
			c.gapEnd = now
		}
		c.failingSince = time.Time{}
		c.isOutage = false
		c.cluster = resp.Header.ClusterId
		c.revision = resp.Header.Revision
		c.answeredAt = now
	case storeerr.IsTransient(err):
		c.failingSince = cmp.Or(c.failingSince, sent)
		c.isOutage = now.Sub(c.failingSince) >= minOutage
	}
}

func (c *continuity) hasRecentGap() bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	return !c.gapEnd.IsZero() && time.Since(c.gapEnd) < afterGap
}

// refusesAfterGap returns a refusal if the limits depend on statuses that may be stale.
func (d *decision) refusesAfterGap(v *Snapshot) error {
	needsStatuses := v.terms(cmp.Or(d.want.Home, d.want.Group)).Policy.CountMissing
	if !needsStatuses || !d.group.continuity.hasRecentGap() {
		return nil
	}
	return refuse(RefusedQueue, "the store was away, full or restored, so the other machines get %v to report their health", afterGap)
}
