package kvcore

import (
	"encoding/binary"
	"fmt"
	"math"
	"slices"

	"github.com/coordd/coordd/kvcore/backend"
)

// timeline turns the times of entries, which come from the clocks of leaders, into times that never go back. All members
// get the same result from the same log.
//
// If a leader's clock is behind the last entry, time stands still until the clock has caught up. If it is still behind
// after skewTimeoutMillis, the clocks before were ahead: from then on, every earlier revision counts as written at this time at
// the latest.
type timeline struct {
	now    int64 // time of the last entry
	behind int64 // first time of a clock that is behind now; 0: it is not
	bounds []timeBound
}

// timeBound says that the revisions before one were written at a time at the latest. Bounds are sorted by both fields, and
// replaced, never changed.
type timeBound struct{ before, millis int64 }

const (
	// skewTimeoutMillis is how many milliseconds a clock must advance while it is behind until it is believed.
	skewTimeoutMillis = 60_000
	// maxTimeBounds bounds the number of wrong clocks that are remembered.
	maxTimeBounds = 64
)

// SetTime sets the time of the entries to be applied next, in milliseconds since 1970. 0 means that it is not known: an
// earlier release has proposed the entry. Only the writer may call it.
func (s *Store) SetTime(millis int64) { s.millis = millis }

// LastTime returns the time of the last entry, in milliseconds since 1970.
func (s *Store) LastTime() (millis int64) { return s.view.Load().times.now }

// LastTimeOf is [Store.LastTime] for a store that is not loaded. It is 0 if the store has no times.
func LastTimeOf(b backend.Backend) (millis int64, err error) {
	r := b.Reader()
	defer r.Release()
	var st loaded
	if err := loadTimeline(&st, r); err != nil {
		return 0, err
	}
	return st.times.now, nil
}

// advance takes the time of the entry whose first revision may be next.
func (t *timeline) advance(millis, next int64) {
	switch {
	case millis == 0:
	case millis >= t.now:
		t.now, t.behind = millis, 0
	case t.behind == 0 || millis < t.behind:
		t.behind = millis
	case millis-t.behind > skewTimeoutMillis:
		t.now, t.behind = millis, 0
		t.bounds = slices.DeleteFunc(slices.Clone(t.bounds), func(l timeBound) bool { return l.millis >= millis })
		t.bounds = append(t.bounds, timeBound{next, millis})
		t.bounds = t.bounds[max(len(t.bounds)-maxTimeBounds, 0):]
	}
}

// of returns the time of a revision that was written with a time.
func (t *timeline) of(revision, millis int64) int64 {
	for _, l := range t.bounds { // the first one that applies is the lowest
		if revision < l.before {
			return min(millis, l.millis)
		}
	}
	return millis
}

// timesKey, in bucket meta, has the applied index and the revision up to which the journal is complete, and the timeline,
// 8 bytes big-endian each. If the index is not that of the store, an earlier release or etcd has written since.
var timesKey = []byte("coorddTimes")

func (t *timeline) encode(index uint64, revision int64) []byte {
	value := words(int64(index), revision, t.now, t.behind)
	for _, l := range t.bounds {
		value = append(value, words(l.before, l.millis)...)
	}
	return value
}

// loadTimeline also finds out up to which revision the journal is complete.
func loadTimeline(st *loaded, r *backend.Reader) error {
	value := r.Get(backend.Meta, timesKey)
	if value == nil {
		return nil
	}
	const headBytes, boundBytes = 4 * 8, 2 * 8
	if len(value) < headBytes || len(value)%boundBytes != 0 {
		return fmt.Errorf("%w: %s has %d bytes", backend.ErrDamaged, timesKey, len(value))
	}
	number := func(i int) int64 { return int64(binary.BigEndian.Uint64(value[8*i:])) }
	st.journaled, st.times.now, st.times.behind = number(1), number(2), number(3)
	for i := 4; i < len(value)/8; i += 2 {
		st.times.bounds = append(st.times.bounds, timeBound{number(i), number(i + 1)})
	}
	if uint64(number(0)) == st.applied.index {
		st.journaled = math.MaxInt64
	}
	return nil
}
