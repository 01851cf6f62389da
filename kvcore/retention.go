package kvcore

import (
	"encoding/binary"
	"fmt"
	"slices"
	"time"

	"github.com/coordd/coordd/kvcore/backend"
	"github.com/coordd/coordd/proto/coordv1"
)

// retentionKey, in bucket cluster, holds the seconds of the retention, 8 bytes big-endian. The store needs no later format for
// it: a release that ignores it keeps more history, and stops at a command that changes it.
var retentionKey = []byte("coorddRetention")

// Retention returns how long the cluster keeps history, or 0 if that is not set.
func (s *Store) Retention() time.Duration { return s.view.Load().cluster.retention }

// InitRetention adds a retention to the first state of a cluster, after Found or Bootstrap. The cluster must have only this
// member, and no log yet.
func (s *Store) InitRetention(seconds uint32) error {
	return s.commitOutsideLog(func() { s.setRetention(seconds) })
}

func (s *Store) setRetention(seconds uint32) *coordv1.RetentionResponse {
	var value []byte
	if seconds > 0 {
		value = words(int64(seconds))
	} else { // if a retention is set again, ages start at zero
		s.ages = ages{}
		s.queue(backend.Meta, agesKey, nil)
	}
	s.queue(backend.Cluster, retentionKey, value)
	s.nextCluster().retention = time.Duration(seconds) * time.Second
	return &coordv1.RetentionResponse{Seconds: seconds}
}

// ages are lower bounds for the ages of some revisions. They count only the time that a monotonic clock has measured while
// the store was open. So no step of a clock makes history look older than it is. A lower bound stays true, so a copy of
// the store can use it at any later time. Each member has its own: they are not in the log or in the hash chain.
type ages struct {
	marks       []ageMark // by revision, so the oldest comes first
	read, saved time.Time // when the clock was read last, and the marks were saved; zero: not since they were loaded
}

// ageMark says that a revision was applied at least so long ago.
type ageMark struct {
	revision int64
	age      time.Duration
}

// agesKey, in bucket meta, holds the revision and the nanoseconds of each mark, 8 bytes big-endian each.
var agesKey = []byte("coorddAges")

const (
	// marksPerRetention makes the history at most 1 % longer than the retention.
	marksPerRetention = 100
	// maxUnsavedAge is the most time that a restart forgets.
	maxUnsavedAge = time.Minute
)

// AgeHistory counts the time since its last call, and returns the newest revision that is known to be older than the
// retention, or 0. A compaction at that revision leaves all states of the retention readable. Call it about every second.
// clock must be monotonic. It is read while no entry or snapshot can be applied.
func (s *Store) AgeHistory(clock func() time.Time) (expired int64) {
	s.mu.Lock()
	defer s.mu.Unlock()
	a, retention := &s.ages, s.current.cluster.retention
	if retention == 0 {
		return 0
	}
	now, step := clock(), retention/marksPerRetention
	a.advance(now)
	a.marks = slices.DeleteFunc(a.marks, func(m ageMark) bool { return m.revision <= s.current.compact })
	for len(a.marks) > 1 && a.marks[1].age >= retention {
		a.marks = a.marks[1:]
	}
	newest := ageMark{max(s.current.compact, 1), step}
	if len(a.marks) > 0 {
		newest = a.marks[len(a.marks)-1]
	}
	if s.current.revision > newest.revision && newest.age >= step {
		a.marks = append(a.marks, ageMark{revision: s.current.revision})
	}
	if len(a.marks) == 0 {
		return 0
	}
	if now.Sub(a.saved) >= min(step, maxUnsavedAge) {
		a.saved = now
		s.queue(backend.Meta, agesKey, a.encode())
	}
	if a.marks[0].age < retention {
		return 0
	}
	return a.marks[0].revision
}

func (a *ages) advance(now time.Time) {
	if !a.read.IsZero() {
		for i := range a.marks {
			a.marks[i].age += now.Sub(a.read)
		}
	}
	a.read = now
}

func (a *ages) encode() (value []byte) {
	for _, m := range a.marks {
		value = append(value, words(m.revision, int64(m.age))...)
	}
	return value
}

// loadRetention loads the retention and the ages. The revision must be loaded.
func loadRetention(st *loaded, r *backend.Reader) error {
	const wordBytes, markBytes = 8, 16
	seconds, marks := r.Get(backend.Cluster, retentionKey), r.Get(backend.Meta, agesKey)
	if seconds != nil && len(seconds) != wordBytes || len(marks)%markBytes != 0 {
		return fmt.Errorf("%w: %s has %d bytes, and %s %d", backend.ErrDamaged, retentionKey, len(seconds), agesKey, len(marks))
	}
	if seconds != nil {
		st.cluster.retention = time.Duration(binary.BigEndian.Uint64(seconds)) * time.Second
	}
	for mark := range slices.Chunk(marks, markBytes) {
		m := ageMark{int64(binary.BigEndian.Uint64(mark)), time.Duration(binary.BigEndian.Uint64(mark[wordBytes:]))}
		if m.revision <= st.revision { // otherwise another program has removed revisions
			st.ages.marks = append(st.ages.marks, m)
		}
	}
	return nil
}
