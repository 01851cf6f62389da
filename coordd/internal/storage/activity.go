package storage

import (
	"time"

	"github.com/coordd/coordd/kvcore"
)

// idleAfter is how long after its last request a store counts as idle. It is far longer than the gaps in a steady load.
const idleAfter = 100 * time.Millisecond

// activity tells whether a store is in use. It counts applied entries rather than the requests of this member's clients,
// because commits wait for the disks of followers too.
type activity struct {
	store   *kvcore.Store
	count   uint64    // of entries and reads
	changed time.Time // when isBusy last saw another count
}

// isBusy reports whether the store has applied an entry or served a read lately. Its first answer is yes for any store
// that was ever used.
func (a *activity) isBusy(now time.Time) bool {
	applied, _ := a.store.Applied()
	counts := a.store.Counts()
	if count := applied + counts.Ranges.Load() + counts.Txns.Load(); count != a.count {
		a.count = count
		a.changed = now
	}
	return now.Sub(a.changed) < idleAfter
}
