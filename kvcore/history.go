package kvcore

import (
	"errors"
	"slices"
	"sort"

	"go.etcd.io/etcd/api/v3/mvccpb"

	"github.com/coordd/coordd/kvcore/index"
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
	more, err = readHistory(s, func(r *reading) (more bool, err error) {
		var found []recordID
		for rev, deleted := range r.index.History(key, 0) {
			if rev.Main <= r.compact {
				found = found[:0]
			}
			if (before <= 0 || rev.Main < before) && !(deleted && rev.Main <= r.compact) {
				found = append(found, recordID{rev, deleted})
			}
		}
		all = nil
		left := valueBytes
		for _, v := range slices.Backward(found) {
			if len(all) == changes || left < 0 {
				return true, nil
			}
			c := Change{Deleted: v.tombstone, KV: &mvccpb.KeyValue{Key: key, ModRevision: v.rev.Main}}
			if !c.Deleted {
				if err := r.load(c.KV, v.rev, false); err != nil {
					return false, err
				}
			}
			written, err := r.written(v.rev.Main)
			if err != nil {
				return false, err
			}
			if written.author.kind != unknown {
				c.TimeMillis, c.User, c.Expired = written.millis, written.author.user, written.author.kind == expiry
			}
			all, left = append(all, c), left-len(c.KV.Value)
		}
		return false, nil
	})
	return all, more, err
}

// RevisionAt returns the revision that was current at a time, in milliseconds since 1970. It fails with ErrCompacted if
// that revision cannot be read any more, and with ErrNoTime.
func (s *Store) RevisionAt(millis int64) (int64, error) {
	return readHistory(s, func(r *reading) (revision int64, failed error) {
		first := max(r.compact, 1)
		later := sort.Search(int(r.revision-first)+1, func(i int) bool {
			written, err := r.written(first + int64(i))
			failed = errors.Join(failed, err)
			return written.millis > millis
		})
		if revision = first + int64(later) - 1; failed != nil || revision == 1 && first == 1 { // the empty store has no time
			return revision, failed
		}
		_, err := r.timeOf(revision)
		return revision, err
	})
}

// written returns when and by whom a revision was written.
func (r *reading) written(revision int64) (stamp, error) {
	found, err := r.stampOf(revision)
	found.millis = r.times.of(revision, found.millis)
	return found, err
}

func (r *reading) stampOf(revision int64) (stamp, error) {
	none := stamp{author: author{kind: unknown}}
	if revision >= r.tail.floor {
		if i := r.tail.search(index.Revision{Main: revision + 1}); i > r.tail.first {
			return *r.tail.at(i - 1).stamp, nil
		}
	}
	if err := r.open(); err != nil {
		return none, err
	}
	times, known, err := loadTimes(r.reader)
	if err != nil || revision > known {
		none.millis = times.now
		return none, err
	}
	_, runs, _, err := blockAt(r.reader, revision)
	if i := sort.Search(len(runs), func(i int) bool { return runs[i].first > revision }); i > 0 {
		return runs[i-1].stamp, err
	}
	return none, err
}

// TimeOf returns when a revision was written, in milliseconds since 1970. It fails with ErrCompacted, ErrFutureRevision
// or ErrNoTime.
func (s *Store) TimeOf(revision int64) (millis int64, err error) {
	return readHistory(s, func(r *reading) (int64, error) { return r.timeOf(revision) })
}

func (r *reading) timeOf(revision int64) (millis int64, err error) {
	if err := r.checkRevision(revision); err != nil {
		return 0, err
	}
	written, err := r.written(revision)
	if err == nil && written.author.kind == unknown {
		err = ErrNoTime
	}
	return written.millis, err
}
