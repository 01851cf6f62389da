package kvcore

import (
	"bytes"
	"cmp"
	"fmt"
	"maps"
	"math"
	"slices"
	"strings"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/protobuf/proto"

	"github.com/coordd/coordd/kvcore/backend"
	"github.com/coordd/coordd/kvcore/internal/index"
	"github.com/coordd/coordd/proto/coordpb"
)

// limitsKey, in bucket meta, holds the limits of all prefixes. The store then needs format 2.
var limitsKey = []byte("coorddLimits")

// maxLimits bounds the number of limits, because each change writes all of them.
const maxLimits = 10_000

// limits are the limits of all prefixes. They never change: a command makes new ones.
type limits struct {
	all   []*coordpb.Limit // by prefix
	outer []int            // for each limit, the next one that contains its prefix, or -1

	inner      map[int][]int // for a limit of bytes, the next ones of bytes within its prefix
	byteLimits int           // how many limit bytes
}

func newLimits(all []*coordpb.Limit) *limits {
	l := &limits{all: all, inner: map[int][]int{}}
	for i, limit := range all {
		l.outer = append(l.outer, (&limits{all: all[:i], outer: l.outer}).around(limit.Prefix))
		if limit.Bytes > 0 {
			outer := l.ofBytes(l.outer[i])
			l.inner[outer] = append(l.inner[outer], i)
			l.byteLimits++
		}
	}
	return l
}

// find returns the position of a prefix, or where to insert it.
func (l *limits) find(prefix []byte) (i int, found bool) {
	return slices.BinarySearchFunc(l.all, prefix, func(l *coordpb.Limit, prefix []byte) int { return bytes.Compare(l.Prefix, prefix) })
}

// around returns the limit with the longest prefix of a key, or -1. The outer ones apply to the key too.
func (l *limits) around(key []byte) int {
	i, found := l.find(key)
	if !found {
		i--
	}
	for i >= 0 && !bytes.HasPrefix(key, l.all[i].Prefix) {
		i = l.outer[i]
	}
	return i
}

// ofBytes returns the limit i, or else the next one around it, that limits bytes; -1 if there is none.
func (l *limits) ofBytes(i int) int {
	for i >= 0 && l.all[i].Bytes == 0 {
		i = l.outer[i]
	}
	return i
}

// LimitError says that a write was refused because it exceeds the limit of a prefix.
type LimitError struct {
	Prefix     []byte
	Unit       string // of the numbers, such as "keys"
	Limit, Has int64
}

func (e *LimitError) Error() string {
	return fmt.Sprintf("the prefix %q has %d of at most %d %s, and this write needs more", e.Prefix, e.Has, e.Limit, e.Unit)
}

func (e *LimitError) Unwrap() error { return ErrLimit }

// checkLimits returns a LimitError if a write makes a prefix grow beyond its limit. The write consists of the puts and
// deletions of one request, in order. All members decide alike: only the present keys count, not their history, which a
// member may have compacted or not.
//
// The sizes in the index are not read for each put. The writer knows how much each prefix can grow at least, and
// measures again when that is used up.
func (s *Store) checkLimits(write ...proto.Message) error {
	l, fits := s.current.limits, true
	if len(l.all) == 0 {
		return nil
	}
	for _, op := range write {
		put, ok := op.(*pb.PutRequest)
		if !ok {
			continue
		}
		for i := l.around(put.Key); i >= 0; i = l.outer[i] {
			headroom := &s.headroom[i]
			headroom.Keys--
			headroom.Bytes -= index.RecordBytes(len(put.Key), len(put.Value))
			fits = fits && headroom.Keys >= 0 && headroom.Bytes >= 0
		}
	}
	if fits {
		return nil
	}
	return s.measure(s.sizesAfter(write))
}

// measure is checkLimits without estimates, for a write after which keys take these sizes. It updates the headroom of the
// prefixes.
func (s *Store) measure(sizes map[string]int64) error {
	if s.raisesEpoch(sizes) {
		return nil
	}
	l := s.current.limits
	growth := map[int]index.Usage{}
	for key, after := range sizes {
		before := s.tree.Size([]byte(key))
		if after < before && s.current.loans.has([]byte(key)) {
			continue // the space returns to the reserve. If other keys could have it, the reserve would have no end
		}
		for i := l.around([]byte(key)); i >= 0; i = l.outer[i] {
			g := growth[i]
			growth[i] = index.Usage{Keys: g.Keys + int64(bit(after > 0)) - int64(bit(before > 0)), Bytes: g.Bytes + after - before}
		}
	}
	for _, i := range slices.Sorted(maps.Keys(growth)) {
		limit, grows, has := l.all[i], growth[i], s.tree.Usage(PrefixRange(l.all[i].Prefix))
		// The headroom is negative above the limit.
		headroom := index.Usage{Keys: cmp.Or(limit.Keys, math.MaxInt64) - has.Keys, Bytes: cmp.Or(limit.Bytes, math.MaxInt64) - has.Bytes}
		switch {
		case grows.Keys > max(0, headroom.Keys):
			return &LimitError{limit.Prefix, "keys", limit.Keys, has.Keys}
		case grows.Bytes > max(0, headroom.Bytes):
			return &LimitError{limit.Prefix, "bytes", limit.Bytes, has.Bytes}
		}
		// Another limit may still refuse the write, so what shrinks does not count.
		s.headroom[i] = index.Usage{Keys: headroom.Keys - max(0, grows.Keys), Bytes: headroom.Bytes - max(0, grows.Bytes)}
	}
	return nil
}

// sizesAfter returns what the keys that a write changes take after it, 0 for deleted ones.
func (s *Store) sizesAfter(write []proto.Message) map[string]int64 {
	sizes := map[string]int64{}
	for _, op := range write {
		switch r := op.(type) {
		case *pb.PutRequest:
			size, changed := sizes[string(r.Key)]
			if !changed {
				size = s.tree.Size(r.Key)
			}
			if !r.IgnoreValue || size == 0 {
				size = index.RecordBytes(len(r.Key), len(r.Value))
			}
			sizes[string(r.Key)] = size
		case *pb.DeleteRangeRequest:
			for k := range s.tree.Reader().Ascend(r.Key, r.RangeEnd, s.current.revision) {
				sizes[string(k.Key)] = 0
			}
			for key := range sizes {
				if inRange(key, string(r.Key), string(r.RangeEnd)) {
					sizes[key] = 0
				}
			}
		}
	}
	return sizes
}

// raisesEpoch reports whether a write only raises the epoch of a namespace: see NextEpochs. That must always succeed,
// because no other write is possible before.
func (s *Store) raisesEpoch(sizes map[string]int64) bool {
	for key, after := range sizes {
		const maxDigits = len("18446744073709551615")
		return len(sizes) == 1 && strings.HasSuffix(key, EpochKey) && s.tree.Size([]byte(key)) > 0 && after <= index.RecordBytes(len(key), maxDigits)
	}
	return false
}

// Charge calls charge for each put in a request to which a limit of bytes applies: with the innermost such limit, and the
// most bytes that the put can add to the store. Both branches of a transaction count.
func (s *Store) Charge(req proto.Message, charge func(limit *coordpb.Limit, bytes int64)) {
	switch r := req.(type) {
	case *pb.PutRequest:
		v := s.view.Load()
		switch i := v.limits.ofBytes(v.limits.around(r.Key)); {
		case i < 0:
		case r.IgnoreValue: // it copies the value, which may grow before
			charge(v.limits.all[i], min(v.limits.all[i].Bytes, math.MaxInt32))
		default:
			charge(v.limits.all[i], index.RecordBytes(len(r.Key), len(r.Value)))
		}
	case *pb.TxnRequest:
		for _, op := range slices.Concat(r.Success, r.Failure) {
			s.Charge(requestOf(op), charge)
		}
	}
}

// ChargedHistory returns the bytes of history that Charge has charged to the limit of a prefix: without those of the limits
// within it. It also returns how many prefixes have a limit of bytes.
func (s *Store) ChargedHistory(prefix []byte) (bytes int64, prefixes int) {
	v := s.view.Load()
	bytes = v.index.Usage(PrefixRange(prefix)).History
	if i, found := v.limits.find(prefix); found {
		for _, inner := range v.limits.inner[i] {
			bytes -= v.index.Usage(PrefixRange(v.limits.all[inner].Prefix)).History
		}
	}
	return bytes, v.limits.byteLimits
}

// changesIn returns the puts and deletions of a transaction with this plan, in order.
func changesIn(t *pb.TxnRequest, plan *pb.TxnResponse) (write []proto.Message) {
	for i, op := range branch(t, plan) {
		switch r := requestOf(op).(type) {
		case *pb.PutRequest, *pb.DeleteRangeRequest:
			write = append(write, r)
		case *pb.TxnRequest:
			write = append(write, changesIn(r, plan.Responses[i].GetResponseTxn())...)
		}
	}
	return write
}

func (s *Store) setLimit(r *coordpb.LimitRequest) (*coordpb.LimitResponse, error) {
	if r.GetKeys() < 0 || r.GetBytes() < 0 {
		return nil, fmt.Errorf("%w: a negative limit", ErrMalformed)
	}
	all := slices.Clone(s.current.limits.all)
	i, found := s.current.limits.find(r.Prefix)
	old := &coordpb.Limit{}
	if found {
		old = all[i]
		all = slices.Delete(all, i, i+1)
	}
	limit := &coordpb.Limit{Prefix: r.Prefix, Keys: *cmp.Or(r.Keys, &old.Keys), Bytes: *cmp.Or(r.Bytes, &old.Bytes)}
	if limit.Keys > 0 || limit.Bytes > 0 {
		all = slices.Insert(all, i, limit)
	}
	if len(all) > maxLimits {
		return nil, ErrTooManyLimits
	}
	value := coordpb.Canonical(&coordpb.Limits{Limits: all})
	if len(all) == 0 {
		value = nil
	}
	s.queue(backend.Meta, limitsKey, value)
	s.useLimits(newLimits(all))
	s.current.loans = s.current.loans.without(s.withinLimits())
	return &coordpb.LimitResponse{}, nil
}

// useLimits makes limits current. It forgets how much each prefix can grow.
func (s *Store) useLimits(l *limits) {
	s.current.limits, s.headroom = l, make([]index.Usage, len(l.all))
}

func loadLimits(st *loaded, r *backend.Reader) error {
	var stored coordpb.Limits
	if st.format >= formatLimits { // otherwise, an earlier release has restored a backup and ignored the limits in it
		if err := proto.Unmarshal(r.Get(backend.Meta, limitsKey), &stored); err != nil {
			return fmt.Errorf("limits: %w", err)
		}
	}
	st.limits = newLimits(stored.Limits)
	return nil
}
