package lease

import (
	"container/heap"
	"time"
)

const (
	// maxUncheckpointed is the longest time without a checkpoint, as in etcd.
	maxUncheckpointed = 5 * time.Minute
	// With less recorded time, another checkpoint is not worth a log entry.
	minRecorded = 4 * time.Second
)

// A lease needs a checkpoint after half of the time that the log records for it, or after
// maxUncheckpointed. Clients usually renew a lease three times per TTL, so it needs no
// checkpoint unless its TTL is long.
//
// Each entry is in checks at most once, at the time when it will need a checkpoint or
// earlier. A renewal delays the checkpoint, but does not move the entry. If Checkpoints
// finds an entry too early, it adds the entry again.

// check adds an entry to checks after its deadline was set, unless it is there. It uses
// the whole TTL, because the log may soon record that.
func (t *Table) check(e *entry) {
	if !e.checked {
		t.addCheck(e, e.ttl())
	}
}

// addCheck adds an entry to checks. recorded is the time that the log records for it.
func (t *Table) addCheck(e *entry, recorded time.Duration) {
	if recorded >= minRecorded {
		e.checked, e.check.at = true, e.deadline.at.Add(-uncheckedUntil(recorded))
		heap.Push(&t.checks, &e.check)
	}
}

// uncheckedUntil returns the remaining time at which a lease needs a checkpoint.
func uncheckedUntil(recorded time.Duration) time.Duration {
	return recorded - min(recorded/2, maxUncheckpointed)
}

// Checkpoints returns up to limit leases whose checkpoints are due, with their remaining
// seconds at now. The caller must propose them to the log in this term, and call
// Checkpointed when the proposal has succeeded or failed.
func (t *Table) Checkpoints(now time.Time, limit int) []Lease {
	t.mu.Lock()
	defer t.mu.Unlock()
	var found []Lease
	for len(found) < limit && len(t.checks) > 0 && !now.Before(t.checks[0].at) {
		e := heap.Pop(&t.checks).(*timer).entry
		e.checked = false
		left := e.deadline.at.Sub(now)
		if e.state != waiting || left <= 0 {
			continue
		}
		if left > uncheckedUntil(e.recorded()) {
			t.addCheck(e, e.recorded())
			continue
		}
		l := e.Lease
		l.RemainingSeconds = int64((left + time.Second - 1) / time.Second)
		found = append(found, l)
		e.shortened, e.proposed = true, make(chan struct{})
		t.handed++
		e.number = t.handed
		t.proposed = append(t.proposed, e)
	}
	return found
}

// Checkpointed reports that the proposal of the leases from Checkpoints has ended. If it
// failed, it may still be applied, and the leases are due again.
func (t *Table) Checkpointed() {
	t.mu.Lock()
	defer t.mu.Unlock()
	for _, e := range t.proposed {
		close(e.proposed)
		e.proposed = nil
		// A lease renewed in the meantime is already in checks, and early enough.
		if t.term != 0 && t.leases[e.ID] == e && e.state == waiting && !e.checked {
			t.addCheck(e, e.recorded())
		}
	}
	t.proposed = nil
}

// Shortened reports whether the log records less than the whole TTL of a lease, or may do
// so later. The next leader could then end the lease earlier than a renewal promises. So
// before promising a renewal, the caller must propose a checkpoint of 0, wait until it is
// applied, and call Restored with number. This proposal must follow that of the last
// checkpoint: if proposing is not nil, wait until it is closed and call Shortened again.
func (t *Table) Shortened(id ID) (number uint64, shortened bool, proposing <-chan struct{}) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if e := t.leases[id]; e != nil && e.shortened {
		return e.number, true, e.proposed
	}
	return 0, false, nil
}

// Restored reports that a checkpoint of 0 was applied. It must have been proposed after
// Shortened returned number.
func (t *Table) Restored(id ID, number uint64) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if e := t.leases[id]; e != nil && e.number == number && e.RemainingSeconds == 0 {
		e.shortened = false
	}
}

// SetRemaining stores the remaining time that the log records for a lease; 0 means the whole
// TTL. It returns the updated lease, or false if there is none with this ID and life.
func (t *Table) SetRemaining(id ID, life uint64, remainingSeconds int64) (Lease, bool) {
	t.mu.Lock()
	defer t.mu.Unlock()
	e := t.leases[id]
	if e == nil || !e.is(life) {
		return Lease{}, false
	}
	if remainingSeconds <= 0 || remainingSeconds >= e.TTLSeconds {
		remainingSeconds = 0
	}
	e.RemainingSeconds = remainingSeconds
	e.shortened = e.shortened || remainingSeconds != 0
	return e.Lease, true
}
