// Package continuity notices when the store may have stale statuses.
//
// While the store is away or full, a machine that breaks cannot say so, and a restore brings back old statuses. After such a gap,
// the store shows machines as healthy that are not, until their agents have reported again.
//
// A restore also outdates whatever a program remembers about keys. A [Stamp] tells it when to read them again.
package continuity

import (
	"cmp"
	"sync"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/coordd/coordd/proto/coordv1"
	"github.com/coordd/coordd/proto/storeerr"
)

// minOutage keeps an election from counting as a gap.
const minOutage = 8 * time.Second

// maxWrites is the most that writes can raise the revision between two answers. A restore raises it by a billion, less the
// writes that it loses.
const maxWrites = 100_000_000

// Tracker finds gaps in the answers that one client gets from the store. It is safe for concurrent use.
type Tracker struct {
	mu           sync.Mutex
	failingSince time.Time // zero: the last request got an answer
	isOutage     bool      // requests have been failing for minOutage
	gapEnd       time.Time
	restores     int // how many it has seen

	cluster    uint64 // in the last answer
	revision   int64
	answeredAt time.Time
}

// Observe notes the result of a linearizable request.
func (t *Tracker) Observe(sent time.Time, resp *clientv3.TxnResponse, err error) {
	t.mu.Lock()
	defer t.mu.Unlock()
	now := time.Now()
	switch {
	case coordv1.LacksSpace(err):
		t.gapEnd = now
	case err == nil:
		isOtherCluster := t.cluster != 0 && resp.Header.ClusterId != t.cluster
		isRewound := sent.After(t.answeredAt) && resp.Header.Revision < t.revision
		isRaised := t.revision != 0 && resp.Header.Revision-t.revision > maxWrites
		isRestored := isOtherCluster || isRewound || isRaised
		if isRestored {
			t.restores++
		}
		if t.isOutage || isRestored {
			t.gapEnd = now
		}
		t.failingSince = time.Time{}
		t.isOutage = false
		t.cluster = resp.Header.ClusterId
		t.revision = resp.Header.Revision
		t.answeredAt = now
	case storeerr.IsTransient(err):
		t.failingSince = cmp.Or(t.failingSince, sent)
		t.isOutage = now.Sub(t.failingSince) >= minOutage
	}
}

// GapEnd returns when the last gap ended, or zero. During an outage it returns the current time.
func (t *Tracker) GapEnd() time.Time {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.isOutage {
		return time.Now()
	}
	return t.gapEnd
}

// Inherit adds a gap that an older client on this machine has seen.
func (t *Tracker) Inherit(gapEnd time.Time) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if gapEnd.After(t.gapEnd) {
		t.gapEnd = gapEnd
	}
}
