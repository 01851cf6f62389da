package lease

import (
	"cmp"
	"container/heap"
	"time"
)

// timer is a time at which something is due for a lease.
type timer struct {
	at       time.Time
	entry    *entry
	position int // in its heap
}

// timers is a heap; the earliest timer is first.
type timers []*timer

func (t timers) Len() int           { return len(t) }
func (t timers) Less(i, j int) bool { return t[i].at.Before(t[j].at) }

func (t timers) Swap(i, j int) {
	t[i], t[j] = t[j], t[i]
	t[i].position, t[j].position = i, j
}

func (t *timers) Push(x any) {
	added := x.(*timer)
	added.position = len(*t)
	*t = append(*t, added)
}

func (t *timers) Pop() any {
	last := len(*t) - 1
	x := (*t)[last]
	(*t)[last] = nil
	*t = (*t)[:last]
	return x
}

// MaxTTLSeconds is the limit that etcd has. It keeps a TTL within the range of time.Duration.
const MaxTTLSeconds = 9_000_000_000

func (e *entry) ttl() time.Duration { return duration(e.TTLSeconds) }

// recorded returns how long the lease lives under a new leader, which knows only the log.
func (e *entry) recorded() time.Duration { return duration(cmp.Or(e.RemainingSeconds, e.TTLSeconds)) }

func duration(seconds int64) time.Duration {
	return time.Duration(min(seconds, MaxTTLSeconds)) * time.Second
}

// wait sets the deadline of an entry of a promoted table.
func (t *Table) wait(e *entry, deadline time.Time) {
	e.deadline.at = deadline
	t.check(e)
	if e.state == waiting {
		heap.Fix(&t.queue, e.deadline.position)
		return
	}
	e.state = waiting
	heap.Push(&t.queue, &e.deadline)
}

// Promote makes this member hold the deadlines, as the leader of a term. From now, every
// lease gets the time of its last checkpoint, or its whole TTL.
func (t *Table) Promote(now time.Time, term uint64) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.dropDeadlines()
	t.term = term
	t.queue = make(timers, 0, len(t.leases))
	for _, e := range t.leases {
		e.shortened = e.RemainingSeconds != 0
		t.wait(e, now.Add(e.recorded()))
	}
}

// Term returns the term for which this member holds deadlines, or 0 if it holds none. A
// member that soon leads again may still hold those of an earlier term: the next Promote
// discards renewals made there.
func (t *Table) Term() uint64 {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.term
}

// Prolong extends the leases after a leader could not confirm renewals for the time lost.
// It adds lost to every deadline, except for leases that Due has returned. Once between
// two renewals, it also extends a lease to at least its whole TTL from now. If it did so
// every time, a leader that often lags would never end the leases of clients that are gone.
func (t *Table) Prolong(now time.Time, lost time.Duration) {
	t.mu.Lock()
	defer t.mu.Unlock()
	for _, deadline := range t.queue {
		e := deadline.entry
		deadline.at = deadline.at.Add(lost)
		if full := now.Add(e.ttl()); !e.prolonged && deadline.at.Before(full) {
			deadline.at = full
		}
		e.prolonged = true
		t.check(e)
	}
	heap.Init(&t.queue)
}

// Demote discards all deadlines.
func (t *Table) Demote() {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.dropDeadlines()
}

func (t *Table) dropDeadlines() {
	t.term = 0
	t.queue, t.granted, t.checks = nil, nil, nil
	for _, e := range t.leases {
		e.state, e.checked, e.prolonged = idle, false, false
	}
}

// Renew gives the lease its whole TTL from now, and returns that TTL. It returns
// ErrNotPromoted if this member holds no deadlines, and ErrNotFound if there is no such
// lease or Due has returned it. The caller may promise the renewal to a client only if
// the lease is not Shortened then.
func (t *Table) Renew(id ID, now time.Time) (ttlSeconds int64, err error) {
	t.mu.Lock()
	defer t.mu.Unlock()
	e, err := t.promotedEntry(id)
	if err != nil {
		return 0, err
	}
	if e.state == due {
		return 0, ErrNotFound
	}

	// Concurrent renewals may come in another order than their times, and the later one may be promised already.
	deadline := now.Add(e.ttl())
	if e.state == waiting && !e.prolonged && deadline.Before(e.deadline.at) {
		deadline = e.deadline.at
	}
	e.prolonged = false
	t.wait(e, deadline)
	return e.TTLSeconds, nil
}

// Remaining returns how long the lease has to live, or 0 if Due has returned it. It fails
// with ErrNotPromoted if this member holds no deadlines, or with ErrNotFound.
func (t *Table) Remaining(id ID, now time.Time) (time.Duration, error) {
	t.mu.Lock()
	defer t.mu.Unlock()
	e, err := t.promotedEntry(id)
	switch {
	case err != nil || e.state == due:
		return 0, err
	case e.state == idle:
		return e.recorded(), nil
	}
	return max(0, e.deadline.at.Sub(now)), nil
}

func (t *Table) promotedEntry(id ID) (*entry, error) {
	if t.term == 0 {
		return nil, ErrNotPromoted
	}
	if e := t.leases[id]; e != nil {
		return e, nil
	}
	return nil, ErrNotFound
}

// Due returns up to limit leases whose deadline has passed, the earliest first, and each lease
// once per term as leader. The TTL of leases granted since the last call begins at now.
func (t *Table) Due(now time.Time, limit int) []Lease {
	t.mu.Lock()
	defer t.mu.Unlock()
	for _, e := range t.granted {
		if e.state == idle && t.leases[e.ID] == e {
			t.wait(e, now.Add(e.recorded()))
		}
	}
	t.granted = nil
	var found []Lease
	for len(found) < limit && len(t.queue) > 0 && !now.Before(t.queue[0].at) {
		e := heap.Pop(&t.queue).(*timer).entry
		e.state = due
		found = append(found, e.Lease)
	}
	return found
}

// NextDeadline returns when to call Due next, or false if no lease waits. If a lease was
// granted since the last Due, it returns the zero time, which means at once.
func (t *Table) NextDeadline() (time.Time, bool) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if len(t.granted) > 0 {
		return time.Time{}, true
	}
	if len(t.queue) == 0 {
		return time.Time{}, false
	}
	return t.queue[0].at, true
}
