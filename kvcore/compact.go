package kvcore

import (
	"context"
	"slices"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/coordd/coordd/kvcore/backend"
	"github.com/coordd/coordd/kvcore/internal/index"
)

const (
	// maxFound is the maximum number of records found but not removed, 24 bytes each.
	maxFound = 1 << 20
	// maxPieces is the maximum number of steps to remove them.
	maxPieces = 128
	// removedPerWritten is how many records a step removes for each one that was written since the step before. Steps wait
	// for flushes, so with a fixed size, fast writes would fill the file before the compaction has freed it.
	removedPerWritten = 2
)

// compaction is the physical part of a compaction: it removes the history before the compact
// revision from the index and the backend in steps. The index finds obsolete records in key order.
// They are removed in revision order, as the backend stores them, so that each step
// writes few pages and rarely the same page again. A new compaction restarts the search.
type compaction struct {
	searching bool
	from      []byte     // where the search continues; nil at the start and when it is complete
	found     []recordID // to be removed; sorted by revision after the search
	piece     int        // minimum number of records to remove per step
	written   uint64     // end of the tail at the last step

	// kept are tombstones at the compact revision itself. The index has dropped them, but
	// a watch from that revision must still see them. The next compaction deletes them.
	// See keptRevision for the one exception.
	kept []recordID
}

// recordID is what the backend stores a record under.
type recordID struct {
	rev       index.Revision
	tombstone bool
}

// applyCompaction applies a compaction: revisions below the given one are unreadable at once.
// CompactStep removes their records later.
func (s *Store) applyCompaction(r *pb.CompactionRequest) (*pb.CompactionResponse, error) {
	switch {
	case r.Revision <= s.current.compact:
		return nil, ErrCompacted
	case r.Revision > s.current.revision:
		return nil, ErrFutureRevision
	}
	s.recall(r.Revision)
	keptBefore := s.keptRevision()
	s.current.compact = r.Revision
	c := &s.compaction
	c.searching, c.from = true, nil
	if s.keptRevision() != keptBefore {
		c.found, c.kept = append(c.found, c.kept...), nil
	}
	s.queue(backend.Meta, scheduledCompactKey, revisionKey(r.Revision))
	s.repayCompacted(r.Revision)
	return &pb.CompactionResponse{Header: s.header()}, nil
}

// keptRevision returns the revision whose tombstones a compaction keeps: the compact revision. If a skip begins there, it is
// the one before, because its records show where the skip begins.
func (s *Store) keptRevision() int64 {
	if s.current.skips.beginsAt(s.current.compact) {
		return s.current.compact - 1
	}
	return s.current.compact
}

// CompactStep does one step of the pending physical compaction. It visits at most limit
// keys, or removes limit records: more if there are many, or if writes are fast. It
// returns the number of removed records, which leave the backend with the next Flush, and
// whether the compaction needs more steps.
func (s *Store) CompactStep(limit int) (removed int, more bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	c := &s.compaction
	switch limit = max(limit, 1); {
	case s.current.finished == s.current.compact:
		return 0, false
	case c.searching:
		s.searchObsolete(limit)
	default:
		written := int(s.current.tail.next - c.written)
		removed = min(max(limit, c.piece, removedPerWritten*written), len(c.found))
		assertIntact(s.pruneJournal(c.found[:removed]))
		for _, e := range c.found[:removed] {
			s.queue(backend.Key, appendRevision(make([]byte, 0, tombstoneBytes), e.rev, e.tombstone), nil)
		}
		c.found = c.found[removed:]
	}
	c.written = s.current.tail.next
	if !c.searching && len(c.found) == 0 {
		s.endRemoval()
	}
	return removed, s.current.finished < s.current.compact
}

// searchObsolete finds more obsolete records in the index.
func (s *Store) searchObsolete(limit int) {
	c := &s.compaction
	c.from = s.tree.Compact(s.current.compact, c.from, limit, func(rev index.Revision, tombstone bool) {
		if e := (recordID{rev, tombstone}); rev.Main == s.keptRevision() {
			c.kept = append(c.kept, e)
		} else {
			c.found = append(c.found, e)
		}
	})
	s.publish()
	if c.from == nil || len(c.found) >= maxFound {
		c.searching = false
		c.piece = len(c.found) / maxPieces
		slices.SortFunc(c.found, func(a, b recordID) int { return a.rev.Compare(b.rev) })
	}
}

// endRemoval continues the search, or ends the compaction if the search is complete.
func (s *Store) endRemoval() {
	c := &s.compaction
	c.found = nil
	if c.from != nil {
		c.searching = true
		return
	}
	s.queue(backend.Meta, finishedCompactKey, revisionKey(s.current.compact))
	s.current.finished = s.current.compact
	s.publish()
}

// IsCompacting reports whether a physical compaction is unfinished.
func (s *Store) IsCompacting() bool {
	v := s.view.Load()
	return v.finished < v.compact
}

// AwaitCompaction waits until the physical compaction up to rev is finished, or returns
// the context's error. The removed records leave the backend with the next Flush.
func (s *Store) AwaitCompaction(ctx context.Context, rev int64) error {
	for {
		v := s.view.Load()
		if v.finished >= rev {
			return nil
		}
		select {
		case <-v.changed:
		case <-ctx.Done():
			return ctx.Err()
		}
	}
}
