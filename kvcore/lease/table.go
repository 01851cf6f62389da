// Package lease manages the leases of the store: the replicated set of leases with their
// attached keys, and the deadlines, which only the leader holds. It has no clock: time is
// an argument.
//
// Only replicated commands change leases, attachments and checkpoints, so these are the
// same on every member. Deadlines are volatile: a new leader gives every lease the time of
// its last checkpoint, or its whole TTL. So a lease lives at least as long as requested.
//
// This package is not meant for users, and may change in any release.
package lease

import (
	"container/heap"
	"errors"
	"maps"
	"slices"
	"sync"

	"github.com/tidwall/btree"
)

// The errors of a Table.
var (
	ErrExists      = errors.New("lease: exists")
	ErrNotFound    = errors.New("lease: not found")
	ErrNotPromoted = errors.New("lease: this member holds no deadlines")
)

// ID identifies a lease. 0 means no lease.
type ID int64

// Lease is the state of a lease in the log.
type Lease struct {
	ID               ID
	TTLSeconds       int64
	RemainingSeconds int64 // at the last checkpoint; 0: the whole TTL

	// Life is the index of the log entry that granted the lease. It distinguishes leases
	// with the same ID. 0 means unknown, and matches any life.
	Life uint64
}

func (l Lease) is(life uint64) bool { return life == 0 || l.Life == 0 || l.Life == life }

// Table is the set of leases. All methods may be called concurrently.
type Table struct {
	mu     sync.Mutex
	leases map[ID]*entry
	keys   map[string]ID // all attached keys

	// keysOf is the inverse of keys. In a store that another program has written, keys may be
	// attached to a missing lease. They belong to the next lease with that ID. So attachments
	// follow from the records and the leases alone: they are the same on a member that has
	// loaded its store and on one that has applied every entry.
	keysOf map[ID]*btree.Set[string]

	term     uint64   // term for which this member holds deadlines; 0: none
	queue    timers   // deadlines of the waiting leases; only in promoted tables
	granted  []*entry // granted since the last Due: their TTL has not begun
	checks   timers   // only in promoted tables
	proposed []*entry // returned by Checkpoints, until Checkpointed
	handed   uint64   // number of checkpoints returned so far
}

// entry is one lease.
type entry struct {
	Lease

	state    state
	deadline timer // in queue while state is waiting

	prolonged bool // by Prolong, since the last renewal

	// Used only in promoted tables, see checkpoint.go.
	checked   bool          // check is in checks
	check     timer         // when the lease needs a checkpoint, or an earlier time
	shortened bool          // the log records less than the whole TTL, or may do so later
	proposed  chan struct{} // closed by Checkpointed; nil while no checkpoint is being proposed
	number    uint64        // of the last checkpoint returned; no other lease has it
}

// state is the state of an entry in a promoted table:
//
//	idle -> waiting     Promote; Due, for a lease granted since the last call; Renew
//	waiting -> due      Due, after the deadline
//	any -> idle         Demote
type state uint8

const (
	idle state = iota
	waiting
	due
)

// NewTable returns an empty table that holds no deadlines.
func NewTable() *Table {
	return &Table{leases: map[ID]*entry{}, keys: map[string]ID{}, keysOf: map[ID]*btree.Set[string]{}}
}

// Reset replaces all leases and attachments. A promoted table stays promoted, and the TTL
// of every lease begins at the next Due. A key may be attached to a missing lease; it
// waits until that lease is granted.
func (t *Table) Reset(leases []Lease, keys map[string]ID) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.leases, t.keys = make(map[ID]*entry, len(leases)), make(map[string]ID, len(keys))
	t.keysOf = map[ID]*btree.Set[string]{}
	t.queue, t.granted, t.checks = nil, nil, nil
	for _, l := range leases {
		t.add(l)
	}
	for key, id := range keys {
		t.link(id, key)
	}
}

// Grant adds a lease, or returns ErrExists. Keys that wait for it are attached to it.
func (t *Table) Grant(l Lease) error {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.leases[l.ID] != nil {
		return ErrExists
	}
	t.add(l)
	return nil
}

func (t *Table) add(l Lease) {
	e := &entry{Lease: l, shortened: l.RemainingSeconds != 0}
	e.deadline.entry, e.check.entry = e, e
	t.leases[l.ID] = e
	if t.term != 0 {
		t.granted = append(t.granted, e)
	}
}

// Revoke removes a lease and returns its keys, sorted. ok is false if there is none.
func (t *Table) Revoke(id ID) (keys []string, ok bool) {
	t.mu.Lock()
	defer t.mu.Unlock()
	e := t.leases[id]
	if e == nil {
		return nil, false
	}
	delete(t.leases, id)
	if e.state == waiting {
		heap.Remove(&t.queue, e.deadline.position)
	}
	if e.checked {
		heap.Remove(&t.checks, e.check.position)
	}
	keys = t.sortedKeys(id)
	for _, key := range keys {
		t.unlink(key)
	}
	return keys, true
}

// Attach attaches a key to a lease, or to none if id is 0, and detaches it from its previous one. If the lease is missing,
// nothing changes: in a restored store, a put with ignore_lease may keep a key attached to such a lease.
func (t *Table) Attach(id ID, key []byte) {
	t.mu.Lock()
	defer t.mu.Unlock()
	switch {
	case id == 0:
		t.unlink(string(key))
	case t.leases[id] != nil && t.keys[string(key)] != id:
		t.link(id, string(key))
	}
}

func (t *Table) link(id ID, key string) {
	t.unlink(key)
	if t.keysOf[id] == nil {
		t.keysOf[id] = new(btree.Set[string])
	}
	t.keysOf[id].Insert(key)
	t.keys[key] = id
}

func (t *Table) unlink(key string) {
	if id, ok := t.keys[key]; ok {
		delete(t.keys, key)
		if t.keysOf[id].Delete(key); t.keysOf[id].Len() == 0 {
			delete(t.keysOf, id)
		}
	}
}

// Lookup returns a lease.
func (t *Table) Lookup(id ID) (Lease, bool) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if e := t.leases[id]; e != nil {
		return e.Lease, true
	}
	return Lease{}, false
}

// Keys returns the keys attached to a lease, or waiting for a missing one, sorted.
func (t *Table) Keys(id ID) []string {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.sortedKeys(id)
}

func (t *Table) sortedKeys(id ID) []string {
	if keys := t.keysOf[id]; keys != nil {
		return keys.Keys()
	}
	return nil
}

// KeyFrom returns the first of Keys that is not below from.
func (t *Table) KeyFrom(id ID, from string) (key string, found bool) {
	t.mu.Lock()
	defer t.mu.Unlock()

	if keys := t.keysOf[id]; keys != nil {
		keys.Ascend(from, func(first string) bool {
			key, found = first, true
			return false
		})
	}
	return key, found
}

// Has reports whether there is a lease with this ID and life.
func (t *Table) Has(id ID, life uint64) bool {
	l, ok := t.Lookup(id)
	return ok && l.is(life)
}

// Len returns the number of leases.
func (t *Table) Len() int {
	t.mu.Lock()
	defer t.mu.Unlock()
	return len(t.leases)
}

// List returns the IDs of all leases in ascending order.
func (t *Table) List() []ID {
	t.mu.Lock()
	defer t.mu.Unlock()
	return slices.Sorted(maps.Keys(t.leases))
}
