package kvcore

import (
	"errors"
	"sort"

	"go.etcd.io/etcd/api/v3/mvccpb"

	"github.com/coordd/coordd/kvcore/internal/index"
)

// ErrNoTime means that the store does not know when the revisions around a time were written.
var ErrNoTime = errors.New("kvcore: the times of these revisions are not known")

// Change is one change of a key.
type Change struct {
	KV         *mvccpb.KeyValue // of a deletion, only the key and the mod revision
	Deleted    bool
	TimeMillis int64  // since 1970; 0: not known, and neither is the user
	User       string // empty without users
	Expired    bool   // the end of a lease deleted the key
}

// History returns the changes of a key, newest first: those before a revision, or all if that is 0. It stops after more
// than a number of changes, or of bytes in values. Compactions remove all changes before the value that was current then.
func (s *Store) History(key []byte, before int64, changes, valueBytes int) (all []Change, more bool, err error) {
	all, err = read(s, ReadOptions{}, func(r *readTxn) (all []Change) {
		var found []recordID
		for rev, deleted := range r.index.History(key, 0) {
			if rev.Main <= r.compact {
				found = found[:0]
			}
			if (before <= 0 || rev.Main < before) && !(deleted && rev.Main <= r.compact) {
				found = append(found, recordID{rev, deleted})
			}
		}
		for left := valueBytes; len(all) < len(found) && len(all) != changes && left >= 0; {
			c := r.change(key, found[len(found)-1-len(all)])
			all, left = append(all, c), left-len(c.KV.Value)
		}
		more = len(all) < len(found)
		return all
	})
	return all, more, err
}

func (r *readTxn) change(key []byte, id recordID) Change {
	c := Change{Deleted: id.tombstone, KV: &mvccpb.KeyValue{Key: key, ModRevision: id.rev.Main}}
	if !c.Deleted {
		r.load(c.KV, id.rev, false)
	}
	if written := r.written(id.rev.Main); written.author.kind != unknown {
		c.TimeMillis, c.User, c.Expired = written.millis, written.author.user, written.author.kind == expiry
	}
	return c
}

// RevisionAt returns the revision that was current at a time, in milliseconds since 1970. It fails with ErrCompacted if
// that revision cannot be read any more, and with ErrNoTime.
func (s *Store) RevisionAt(millis int64) (int64, error) {
	return read(s, ReadOptions{}, func(r *readTxn) int64 {
		first := max(r.compact, 1)
		later := sort.Search(int(r.revision-first)+1, func(i int) bool { return r.written(first+int64(i)).millis > millis })
		revision := first + int64(later) - 1
		if revision >= first { // skipped revisions have the time of the backup, and were never current
			revision = max(r.skips.back(revision, 0), first)
		}
		if revision != 1 || first != 1 { // the empty store has no time
			r.timeOf(revision)
		}
		return revision
	})
}

// written returns when and by whom a revision was written.
func (r *readTxn) written(revision int64) writeInfo {
	found := r.writeInfoOf(revision)
	found.millis = r.times.of(revision, found.millis)
	return found
}

// writeInfoOf is written without the bounds of the timeline.
func (r *readTxn) writeInfoOf(revision int64) writeInfo {
	none := writeInfo{author: author{kind: unknown}}
	if i := r.tail.search(index.Revision{Main: revision + 1}); revision >= r.tail.floor && i > r.tail.first && r.tail.at(i-1).writeInfo != nil {
		return *r.tail.at(i - 1).writeInfo
	}
	if !r.open() || !r.ok(r.stale) {
		return none
	}
	if st, err := loadSome(r.reader, loadTimeline); !r.ok(err) || revision > st.journaled {
		none.millis = st.times.now
		return none
	}
	_, runs, _, err := blockAt(r.reader, revision)
	if i := sort.Search(len(runs), func(i int) bool { return runs[i].first > revision }); r.ok(err) && i > 0 {
		return runs[i-1].writeInfo
	}
	return none
}

// TimeOf returns when a revision was written, in milliseconds since 1970. It fails with ErrCompacted, ErrFutureRevision
// or ErrNoTime.
func (s *Store) TimeOf(revision int64) (millis int64, err error) {
	return read(s, ReadOptions{}, func(r *readTxn) int64 { return r.timeOf(revision) })
}

func (r *readTxn) timeOf(revision int64) (millis int64) {
	if !r.readable(revision) {
		return 0
	}
	written := r.written(revision)
	if written.author.kind == unknown {
		r.ok(ErrNoTime)
	}
	return written.millis
}
