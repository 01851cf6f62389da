package history

import (
	"fmt"
	"math"
	"strings"
	"time"
)

// LeaseRecord is a lease as its user saw it. The user has attached a key to the lease that only the end
// of the lease deletes.
type LeaseRecord struct {
	Lease    int64
	Key      string
	Renewals []Renewal // acknowledged renewals, including the grant
	Revoked  bool      // its user requested a revocation, whatever the response was
}

// Renewal is a promise of the store: the lease lives for at least TTL from the moment at which the
// store received the request, which is after Sent.
type Renewal struct {
	Sent time.Duration
	TTL  time.Duration
}

// LeaseRecords checks that every lease has ended, that none ended too early, and that none was renewed after its end. It knows
// the end of a lease only from the first reply with that revision. So every violation is true, but
// a lease that ended too early can remain undetected if no user saw that revision soon.
func LeaseRecords(events []Event, records []*LeaseRecord, replies []Reply) []string {
	ended := map[string]int64{}
	for _, ev := range events {
		if ev.Deleted {
			ended[ev.Key] = ev.Revision
		}
	}
	var wrong violations
	for _, t := range records {
		revision, gone := ended[t.Key]
		if !gone {
			wrong = append(wrong, fmt.Sprintf("lease %016x did not end", t.Lease))
			continue
		}
		at := time.Duration(math.MaxInt64) // when a user first knew that the revision existed
		for _, r := range replies {
			if r.Revision >= revision {
				at = min(at, r.Return)
			}
		}
		for _, r := range t.Renewals {
			switch {
			case r.Sent > at:
				wrong.add(revision, "lease %016x was renewed %v after its end", t.Lease, r.Sent-at)
			case !t.Revoked && r.Sent+r.TTL > at:
				wrong.add(revision, "lease %016x ended at least %v early", t.Lease, r.Sent+r.TTL-at)
			}
		}
	}
	return wrong
}

// Leases reports every key that was put with an ended lease, and every key that outlived its lease. It knows the end of a lease
// from a marker key below marks, which the store deletes with it, and ignores leases without a marker.
func Leases(events []Event, marks string) []string {
	var wrong violations
	ended := map[int64]bool{}
	leaseOf := map[string]int64{} // of the live keys
	for _, changes := range revisions(events) {
		for _, ev := range changes {
			lease := leaseOf[ev.Key]
			switch delete(leaseOf, ev.Key); {
			case ev.Deleted && strings.HasPrefix(ev.Key, marks):
				ended[lease] = true
			case !ev.Deleted && ended[ev.Lease]:
				wrong.add(ev.Revision, "%s is put with lease %016x, which has ended", ev.Key, ev.Lease)
			case !ev.Deleted && ev.Lease != 0:
				leaseOf[ev.Key] = ev.Lease
			}
		}
		for key, lease := range leaseOf {
			if ended[lease] {
				wrong.add(changes[0].Revision, "%s outlives lease %016x", key, lease)
				delete(leaseOf, key)
			}
		}
	}
	return wrong
}
