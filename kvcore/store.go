// Package kvcore is the replicated state machine: a multi-version key-value store with
// transactions, leases and watches that answers as etcd v3 does. It has no clock, no
// network and no logging, and no goroutine outlives a call.
//
// One writer at a time applies commands in log order. Commands change an index of keys
// and a tail of encoded records in memory; both can be read without a lock. Flush writes
// new data to a backend. The log makes commands durable: after a crash, the store has the
// state of its last flush, and the log is applied again from there.
//
// This package is not meant for users, and may change in any release.
package kvcore

import (
	"context"
	"sync"
	"sync/atomic"

	"go.etcd.io/raft/v3/raftpb"

	"github.com/coordd/coordd/kvcore/auth"
	"github.com/coordd/coordd/kvcore/backend"
	"github.com/coordd/coordd/kvcore/internal/index"
	"github.com/coordd/coordd/kvcore/lease"
)

// Format is the newest format of the log and the store that this release knows. Format 1 is that of the first release.
// A command or record that an earlier release does not know gets the next number, and may be proposed only when every
// member and observer reports that it knows the number. Formats 2 and 3 need no such check: members refuse the releases that lack them.
//
//   - 2: limits of prefixes, and the wanted voters.
//   - 3: the reserve, and changes of the retention.
const Format = 3

// The formats, by what each one added to the store.
const (
	formatFirst  = 1
	formatLimits = 2
	formatLoans  = 3
)

// Options bound the memory of a store.
type Options struct {
	// RecentEvents and RecentBytes limit the flushed history that stays in memory for
	// watchers. The limit that is reached first counts.
	RecentEvents int
	RecentBytes  int
	// SpareBytes limits the memory of the part of that history which no cursor has still to
	// read. 0: no other limit than those above.
	SpareBytes int
	// EagerBytes limits the memory for what the requests of one entry read: ranges in transactions, and previous values.
	// Beyond it, Apply returns a [Pending] for each large response. 0: no limit.
	EagerBytes int

	// IgnoreAlarms applies requests that an alarm would refuse. It is for entries of a log
	// whose writer had other rules.
	IgnoreAlarms bool

	// LastRevision, if not 0, makes Apply ignore everything after this revision, even within
	// an entry. It is for a restore.
	LastRevision int64
}

// Defaults returns the options for production.
func Defaults() Options {
	return Options{RecentEvents: 64 << 10, RecentBytes: 64 << 20, SpareBytes: 1 << 20}
}

// Store is the state machine.
//
// One goroutine at a time, the writer, may call Apply, ApplyMembership, CompactStep,
// Bootstrap, Join, Force, Restore and Merge. All other methods may be called concurrently.
// Only LinkAt and LastLink wait for the writer. Flush, Snapshot and Merge wait for each other.
type Store struct {
	options   Options
	view      atomic.Pointer[view]
	notified  atomic.Int64 // cursors were notified of all events up to this revision
	leases    *lease.Table
	tokens    auth.Tokens
	epochs    epochKeys
	watchers  registry
	unflushed atomic.Int64 // bytes
	counts    Counts

	// Flush, Snapshot, Merge, Restore and Close hold flushing, so that only one of them uses
	// the backend, and no snapshot contains part of a merge. Lock it before mu.
	flushing sync.Mutex
	journal  block // the last one; guarded by flushing
	saved    loans // those in the backend; guarded by flushing

	// mu serializes the writer and the start and end of Flush. It is not held while the
	// backend commits. It guards everything below.
	mu          sync.Mutex
	tree        *index.Tree
	current     view           // the writer's state, without an index: that is tree
	txn         index.Revision // revision of the next change
	headroom    []index.Usage  // by how much the prefix of each limit can grow at least; 0: not known
	arena       arena
	left        int        // requests of the entry without a response, including the current one
	replies     []putReply // preallocated for them
	reads       entryReads
	millis      int64            // see SetTime; owned by the writer
	author      author           // of the current request
	deletedLoan bool             // the current request has deleted a key that has a loan
	lastWrite   *writeInfo       // of the last record
	pending     []backend.Change // for the next Flush, in addition to the tail
	flushed     uint64           // sequence number up to which the tail is in the backend
	recent      int              // bytes of the tail that are flushed
	recentChain links
	compaction  compaction
	ages        ages
	closed      bool
}

// view is the state of the store at one moment. It never changes after it is published.
type view struct {
	index    index.Snapshot
	tail     tail
	revision int64
	compact  int64 // -1 before the first compaction, as in etcd
	finished int64 // the physical compaction up to this revision is done
	undos    undos
	skips    skips
	applied  position
	times    timeline
	auth     *auth.Table
	cluster  *cluster
	limits   *limits
	loans    loans
	backend  backend.Backend
	changed  chan struct{} // see Changed
}

// ActiveFormat returns the format that a release must know to open the store: see [Format].
func (s *Store) ActiveFormat() uint32 { return uint32(s.view.Load().format()) }

func (v *view) format() byte {
	switch {
	case len(v.loans) > 0:
		return formatLoans
	case len(v.limits.all) > 0:
		return formatLimits
	}
	return formatFirst
}

// position is an entry of the replicated log, with the hash chain after it.
type position struct {
	index, term uint64
	chain       chain
}

// Open loads the store from the backend. Unless it fails, the store then owns the backend.
func Open(b backend.Backend, o Options) (*Store, error) {
	st, err := load(b)
	if err != nil {
		return nil, err
	}
	s := &Store{options: o, leases: lease.NewTable(), watchers: registry{keys: map[string][]*Cursor{}}}
	if o.EagerBytes > 0 {
		s.reads.budget = NewBudget(s.reads.take)
	}
	s.view.Store(&view{changed: make(chan struct{})})
	s.adopt(st, b)
	for _, c := range st.outdated {
		s.queue(c.Bucket, c.Key, c.Value)
	}
	s.notified.Store(s.current.revision)
	return s, nil
}

// adopt replaces the writer's state with the loaded one, and publishes it.
func (s *Store) adopt(st *loaded, b backend.Backend) {
	s.tree, s.current, s.journal, s.lastWrite = st.tree, st.view, st.journal, new(writeInfo)
	s.current.tail, s.current.backend = newTail(st.revision), b
	s.useLimits(st.limits)
	s.saved, s.ages = st.loans, st.ages
	s.pending, s.flushed, s.recent, s.recentChain = nil, s.current.tail.next, 0, links{}
	if st.applied.chain != 0 {
		s.recentChain.add(st.applied.index, st.applied.chain)
	}
	s.unflushed.Store(0)
	s.compaction = compaction{searching: st.compact > st.finished}
	s.leases.Reset(st.leases, st.attached)
	s.tokens.Clear() // skipped log entries may have ended some of them
	s.publish()
}

// freeze returns a view of the writer's state that later changes leave alone.
func (s *Store) freeze() view {
	v := s.current
	v.index = s.tree.Snapshot()
	return v
}

// publish makes the writer's state visible to readers.
func (s *Store) publish() {
	v, before := s.freeze(), s.view.Load()
	if v.changed = before.changed; before.auth != v.auth || before.cluster != v.cluster || before.finished != v.finished {
		v.changed = make(chan struct{})
		defer close(before.changed)
	}
	s.view.Store(&v)
}

// Changed returns a channel that is closed at the next change of users, roles, members,
// alarms or the Raft configuration, or after a physical compaction. Get it before you read.
func (s *Store) Changed() <-chan struct{} { return s.view.Load().changed }

// Applied returns the position of the last applied command.
func (s *Store) Applied() (index, term uint64) {
	p := s.view.Load().applied
	return p.index, p.term
}

// Revision returns the current revision; that of a new store is 1.
func (s *Store) Revision() int64 { return s.view.Load().revision }

// CompactRevision returns the lowest revision that can be read, or -1 before a compaction.
func (s *Store) CompactRevision() int64 { return s.view.Load().compact }

// Leases returns the lease table. The caller manages only the deadlines.
func (s *Store) Leases() *lease.Table { return s.leases }

// ConfState returns the Raft configuration, or nil if there is none yet. Do not modify it.
func (s *Store) ConfState() *raftpb.ConfState { return s.view.Load().cluster.confState }

// Size returns the size of the backend in bytes, and how many of them hold data.
func (s *Store) Size() (total, inUse int64) { return s.view.Load().backend.Size() }

// Defragment returns the unused space of the backend to the file system, while reads,
// Apply and Flush continue. It fails with backend.ErrBusy if another defragmentation
// runs, or with the context's error. It replaces the backend's file, so nothing else may
// replace that file at the same time: before Restore and Close, cancel the context and wait.
func (s *Store) Defragment(ctx context.Context, progress func(done, total int64)) error {
	return s.view.Load().backend.Defragment(ctx, progress)
}

// Close waits for readers and closes the backend. Unflushed data is lost. Stop the writer
// first. Cursors stay valid but return no new events.
func (s *Store) Close() error {
	s.flushing.Lock()
	s.mu.Lock()
	s.closed = true
	b := s.current.backend
	s.mu.Unlock()
	s.flushing.Unlock()
	return b.Close()
}

// Counts count the operations of a store since it was opened.
type Counts struct {
	Puts, Deletes, Ranges, Txns atomic.Uint64 // including those within transactions
	PutBytes                    atomic.Uint64 // of keys and values
	ReserveWrites               atomic.Uint64 // transactions and leases that have used the reserve
	LeasesGranted, LeasesEnded  atomic.Uint64
}

// Counts returns the live counts. Do not modify them.
func (s *Store) Counts() *Counts { return &s.counts }

// Keys returns the current number of keys.
func (s *Store) Keys() int64 {
	v := s.view.Load()
	return v.index.Count([]byte{0}, []byte{0}, v.revision)
}

// Watchers returns the number of open cursors.
func (s *Store) Watchers() int64 { return s.watchers.count.Load() }
