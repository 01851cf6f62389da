package kvcore

import (
	"cmp"
	"slices"

	"github.com/coordd/coordd/kvcore/internal/index"
	"github.com/coordd/coordd/proto/reserved"
)

// This file finds the revisions at which to compact a history that is too large. It weighs the versions of keys and
// never subtracts revision numbers, so revisions that a restore has skipped count for nothing.

// versionMemoryBytes is about what the index needs for an old version of a key and for its deletion, besides the name.
const versionMemoryBytes = 64

// weighted is a version at a point of the history.
type weighted struct{ revision, bytes int64 }

// RevisionThatFrees returns the lowest revision at which a compaction frees freeBytes of [index.Usage.History], or else as
// much as it may. It may not pass the revision limit. Nor may it reach a deletion that an undo could take back, until
// keepBytes of puts have followed that. Puts after limit do not count, because they may be those of another undo. The result
// is 0 if that leaves nothing to free. It reads the index of all that was written since the last compaction.
func (s *Store) RevisionThatFrees(freeBytes, keepBytes, limit int64) (int64, error) {
	return read(s, ReadOptions{}, func(r *readTxn) int64 {
		var puts, obsolete []weighted
		var putBytes int64
		for version := range r.view.index.Versions(r.compact) {
			isCounted := r.compact < version.Written && version.Written <= limit
			if isCounted && !version.Deleted {
				puts = append(puts, weighted{version.Written, version.Bytes})
				putBytes += version.Bytes
			}
			if version.Obsolete != index.Never {
				obsolete = append(obsolete, weighted{version.Obsolete, version.Bytes})
			}
		}

		recent := r.compact + 1 // the first revision that too few puts have followed
		if putBytes > keepBytes {
			recent = endOfOldest(puts, putBytes-keepBytes)
		}
		wanted := endOfOldest(obsolete, freeBytes) + 1 // the tombstones of the compact revision itself stay in the file
		highest := r.beforeUndoableDeletions(recent, min(wanted, limit, r.revision))

		obsolete = slices.DeleteFunc(obsolete, func(w weighted) bool { return w.revision > highest })
		if len(obsolete) == 0 {
			return 0
		}
		return min(endOfOldest(obsolete, freeBytes)+1, highest)
	})
}

// beforeUndoableDeletions lowers a revision until it precedes each deletion, from the revision from on, that an undo could take
// back. Keys whose lease has expired, and the items of a drained queue, do not count, so they do not keep a store full.
func (r *readTxn) beforeUndoableDeletions(from, revision int64) int64 {
	for version := range r.view.index.Versions(index.Never) {
		if revision < from {
			break
		}
		isBetween := from <= version.Written && version.Written <= revision
		if !version.Deleted || !isBetween {
			continue
		}

		source := version.Written - 1
		deleted := r.get(version.Key, source)
		isOrdinary := deleted != nil && deleted.Lease == 0
		if isOrdinary && !reserved.IsCoordination(deleted.Key, deleted.Value) {
			revision = source
		}
	}
	return revision
}

// RevisionThatLimitsMemory returns 0 while the old versions take at most limitBytes of memory. Otherwise it returns the
// revision after which they take keepBytes. It reads the index of all history.
//
// A version counts at the revision that wrote it, not at the one that replaced it. So the deletion of many keys does not
// move the result past that deletion: it has added no memory, and undo needs the revision before it.
func (s *Store) RevisionThatLimitsMemory(limitBytes, keepBytes int64) int64 {
	v := s.view.Load()
	var versions []weighted
	var total int64
	for old := range v.index.Versions(index.Never) {
		if old.Deleted || old.Written <= v.compact {
			continue
		}
		bytes := int64(versionMemoryBytes + len(old.Key))
		versions = append(versions, weighted{old.Written, bytes})
		total += bytes
	}

	if total <= limitBytes {
		return 0
	}
	return endOfOldest(versions, total-keepBytes)
}

// endOfOldest returns the revision up to which the versions have this many bytes, or else the last one. It sorts them.
func endOfOldest(versions []weighted, bytes int64) (revision int64) {
	slices.SortFunc(versions, func(a, b weighted) int { return cmp.Compare(a.revision, b.revision) })
	for _, v := range versions {
		revision = v.revision
		if bytes -= v.bytes; bytes <= 0 {
			break
		}
	}
	return revision
}

// WrittenBytes returns about what all puts since the store was opened have taken in its file.
func (c *Counts) WrittenBytes() int64 {
	return int64(c.Puts.Load())*index.RecordBytes(0, 0) + int64(c.PutBytes.Load())
}
