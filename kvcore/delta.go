package kvcore

import (
	"bytes"
	"crypto/sha256"
	"fmt"
	"io"
	"math"

	"github.com/coordd/coordd/kvcore/backend"
)

// A delta brings a lagging store to a later log position P. The store has reported that
// it holds the records up to revision R. The delta contains the records above R, and all
// other data in full. It is correct under two conditions.
//
// The sender ensures that R is not below the compact revision C at P. Otherwise the store
// would keep a key that was deleted above R and whose tombstone is compacted.
//
// Raft ensures that the store has applied nothing at or after P when it merges the delta.
// It may have advanced since it reported R, but only by entries of the same log before P.
// So the delta contains the records that the store has gained, byte for byte. What the
// store has compacted is below C, so it is neither above R nor visible at C.

// Held describes what a store holds durably: the uncompacted history up to Revision.
type Held struct {
	Revision int64
	Digest   []byte // SHA-256 of the records at Revision; empty if there are none
}

// Held returns what the snapshot holds.
func (s Snapshot) Held() Held {
	last := lastRevision(s.Reader)
	return Held{Revision: last, Digest: revisionDigest(s.Reader, last)}
}

func revisionDigest(r *backend.Reader, rev int64) []byte {
	sum, some := sha256.New(), false
	for k, v := range r.Ascend(backend.Key, revisionKey(rev), revisionKey(rev+1)) {
		some = true
		sum.Write(k)
		sum.Write(words(len(v)))
		sum.Write(v)
	}
	if !some {
		return nil
	}
	return sum.Sum(nil)
}

// Delta is what another store lacks of a snapshot. It is valid until the snapshot is closed.
type Delta struct {
	reader *backend.Reader
	from   []byte
}

// Delta returns the data that a store with h lacks. ok is false if only a whole snapshot
// helps: the store is empty, has another history, or lacks compacted revisions.
func (s Snapshot) Delta(h Held) (d Delta, ok bool) {
	if h.Revision <= 0 || h.Revision == math.MaxInt64 || len(h.Digest) == 0 || !bytes.Equal(h.Digest, revisionDigest(s.Reader, h.Revision)) {
		return Delta{}, false
	}
	return s.DeltaAfter(h.Revision)
}

// DeltaAfter is Delta for a store that is known to have the same history up to a revision.
func (s Snapshot) DeltaAfter(revision int64) (d Delta, ok bool) {
	if st, err := loadSome(s.Reader, loadCompaction); err != nil || revision < st.compact {
		return Delta{}, false
	}
	return Delta{reader: s.Reader, from: revisionKey(revision + 1)}, true
}

// All returns the whole snapshot as a delta for an empty store of any backend.
func (s Snapshot) All() Delta { return Delta{reader: s.Reader} }

// WriteTo writes the delta in the format that Merge reads.
func (d Delta) WriteTo(w io.Writer) (int64, error) { return backend.WriteDelta(w, d.reader, d.from) }

// Merge brings the store to the state of a delta. Cursors stay valid and continue from
// their revisions. If the delta is malformed, Merge changes nothing and fails with
// backend.ErrDamaged. After any other error, do not use the store: the backend may contain
// part of the delta. Merge the same delta with MergeDelta before you open the store again.
func (s *Store) Merge(delta io.ReadSeeker) error {
	s.flushing.Lock()
	defer s.flushing.Unlock()
	b := s.view.Load().backend
	if err := MergeDelta(b, delta); err != nil {
		return err
	}
	st, err := load(b)
	if err != nil {
		return err
	}
	return s.replace(st, b)
}

// Limits of one batch of a merge. The limit that is reached first counts.
const (
	mergeBytes   = 4 << 20
	mergeChanges = 16 << 10
)

// MergeDelta merges a delta into a backend to which nothing else writes. Only the last
// batch changes the applied position. After a failure or a crash, the old position shows
// that the delta must be merged again. MergeDelta holds one batch in memory.
func MergeDelta(b backend.Backend, delta io.ReadSeeker) error {
	// Check the whole delta first, so that a damaged one changes nothing.
	var times, applied []byte
	err := backend.ReadDelta(delta, func(bucket backend.Bucket, key, value []byte) error {
		switch {
		case bucket == backend.Meta && bytes.Equal(key, timesKey):
			times = value
		case bucket == backend.Meta && bytes.Equal(key, backend.IndexKey):
			applied = value
		}
		return nil
	})
	if err != nil {
		return fmt.Errorf("kvcore: merge: %w", err)
	}
	if _, err := delta.Seek(0, io.SeekStart); err != nil {
		return fmt.Errorf("kvcore: merge: %w", err)
	}
	m := merger{Backend: b, keepJournal: len(applied) == 0 || !bytes.HasPrefix(times, applied)}
	if err := m.run(delta); err != nil {
		return fmt.Errorf("kvcore: merge: %w", err)
	}
	return nil
}

// merger is the state of a running merge.
type merger struct {
	backend.Backend
	batch       []backend.Change
	bytes       int   // of batch
	last        bool  // the last batch has begun
	keepJournal bool  // an earlier release wrote the delta: the store keeps its own journal
	err         error // of the first commit that failed. No other one follows
}

func (m *merger) run(delta io.Reader) error {
	for bucket := range backend.Buckets {
		if bucket != backend.Key && bucket != backend.Meta {
			m.clear(bucket)
		}
	}
	err := backend.ReadDelta(delta, func(bucket backend.Bucket, key, value []byte) error {
		if bucket == backend.Meta && !m.last { // it comes last, and one batch replaces it
			m.commit()
			m.last = true
			m.clear(bucket)
		}
		m.add(backend.Change{Bucket: bucket, Key: key, Value: value})
		return m.err
	})
	if m.err != nil { // not a fault of the delta
		return m.err
	}
	if err != nil {
		return err
	}
	m.commit()
	return m.err
}

// clear deletes all keys of a bucket that the store does not keep. It holds no reader during a commit, which could wait for it.
func (m *merger) clear(bucket backend.Bucket) {
	r := m.Reader()
	if r == nil {
		m.err = backend.ErrClosed
		return
	}
	var keys [][]byte
	for k := range r.Ascend(bucket, nil, nil) {
		keys = append(keys, bytes.Clone(k))
	}
	r.Release()
	for _, k := range keys {
		m.add(backend.Change{Bucket: bucket, Key: k})
	}
}

// add adds a change to the batch, and commits a full one. The store keeps its own progress of physical compaction, so
// that it runs a compaction that the delta has scheduled.
func (m *merger) add(c backend.Change) {
	if c.Bucket == backend.Meta && bytes.Equal(c.Key, finishedCompactKey) || m.keepJournal && isJournal(c.Bucket, c.Key) {
		return
	}
	m.batch, m.bytes = append(m.batch, c), m.bytes+len(c.Key)+len(c.Value)
	if !m.last && (m.bytes >= mergeBytes || len(m.batch) >= mergeChanges) {
		m.commit()
	}
}

func (m *merger) commit() {
	if m.err == nil {
		m.err = m.Commit(m.Begin(0, 0).Add(m.batch...))
	}
	m.batch, m.bytes = nil, 0
}
