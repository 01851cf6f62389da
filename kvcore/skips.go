package kvcore

import (
	"slices"

	"github.com/coordd/coordd/kvcore/backend"
)

// skip is a range of revisions that a restore has left out: see [Origin]. The old cluster may have used them for writes that
// are lost, so no watch can start there. A read at such a revision shows the state of the backup.
//
// The store has no other trace of a skip than the empty record at its end, which etcd and earlier releases keep too. A
// compaction removes that record only after it has passed the range.
type skip struct {
	backup  int64 // the last revision before the range
	resumed int64 // the first one after it, which has the empty record and the state of the backup
}

// skips are sorted by revision. They change only when the store is loaded.
type skips []skip

// loadSkips finds the empty records, which the index has under the empty key. The keys must be loaded.
func loadSkips(st *loaded, r *backend.Reader) error {
	for rev := range st.tree.Reader().History(nil, 0) {
		backup := max(lastRevisionBefore(r, revisionKey(rev.Main)), 1) // revision 1 has no record
		st.skips = append(st.skips, skip{backup: backup, resumed: rev.Main})
	}
	return nil
}

// watchableFrom returns the first revision, from start on, at which no skip keeps a watch from starting. A watch from the
// revision after a backup has seen no write that is lost.
func (all skips) watchableFrom(start int64) int64 {
	for _, s := range all {
		if s.backup+1 < start && start < s.resumed {
			return s.resumed
		}
	}
	return start
}

// back returns the revision that is n writes before another one. For n = 0, that is the write whose state the revision shows.
func (all skips) back(revision, n int64) int64 {
	for _, s := range slices.Backward(all) {
		if revision <= s.backup {
			continue
		}

		writesSince := max(revision-s.resumed, 0)
		if n < writesSince {
			break
		}
		revision, n = s.backup, n-writesSince
	}
	return revision - n
}

// beginsAt reports whether a revision is the first one that a restore has skipped.
func (all skips) beginsAt(revision int64) bool {
	return slices.ContainsFunc(all, func(s skip) bool { return s.backup+1 == revision && revision < s.resumed })
}

// RevisionBefore returns the revision that is n writes before the current one. Revisions that a restore has skipped do not
// count. The result may be compacted, or below 1.
func (s *Store) RevisionBefore(n int64) int64 {
	v := s.view.Load()
	return v.skips.back(v.revision, n)
}

// LacksRevision reports whether a store that is not loaded has never had a revision: it ends before that, or a restore has
// skipped it. The result may also be true for a compacted revision just before a skip.
func LacksRevision(b backend.Backend, revision int64) bool {
	if revision <= 1 { // every store begins with revision 1, which has no record
		return false
	}

	r := b.Reader()
	defer r.Release()
	for k, v := range r.Ascend(backend.Key, revisionKey(revision), nil) {
		next, _, err := ParseRevision(k)
		return err != nil || len(v) == 0 && next.Main > revision
	}
	return true
}
