package kvtest

import (
	"bytes"
	"cmp"
	"fmt"
	"maps"
	"slices"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/mvccpb"
	"google.golang.org/protobuf/proto"

	"github.com/coordd/coordd/kvcore"
)

// within reports whether a key is in the range of a request, from its key to its range end.
func within(key string, from, end []byte) bool {
	switch string(end) {
	case "":
		return key == string(from)
	case "\x00":
		return key >= string(from)
	}
	return key >= string(from) && key < string(end)
}

// inRange returns the records in the range of a request, in key order.
func inRange(live map[string]*mvccpb.KeyValue, from, end []byte) []*mvccpb.KeyValue {
	kvs := slices.DeleteFunc(slices.Collect(maps.Values(live)), func(kv *mvccpb.KeyValue) bool { return !within(string(kv.Key), from, end) })
	slices.SortFunc(kvs, func(a, b *mvccpb.KeyValue) int { return bytes.Compare(a.Key, b.Key) })
	return kvs
}

// order compares two records by the target of a comparison, or of a sort.
func order(target fmt.Stringer, a, b *mvccpb.KeyValue) int {
	return map[string]int{
		"KEY":     bytes.Compare(a.Key, b.Key),
		"VALUE":   bytes.Compare(a.Value, b.Value),
		"VERSION": cmp.Compare(a.Version, b.Version),
		"CREATE":  cmp.Compare(a.CreateRevision, b.CreateRevision),
		"MOD":     cmp.Compare(a.ModRevision, b.ModRevision),
		"LEASE":   cmp.Compare(a.Lease, b.Lease),
	}[target.String()]
}

// At returns the keys that existed at a revision; 0 is the current one.
func (m *Model) At(rev int64) map[string]*mvccpb.KeyValue {
	live := maps.Clone(m.Now)
	for _, e := range slices.Backward(m.Log) {
		if rev <= 0 || e.Kv.ModRevision <= rev {
			break
		}
		if live[string(e.Kv.Key)] = e.PrevKv; e.PrevKv == nil {
			delete(live, string(e.Kv.Key))
		}
	}
	return live
}

// Range answers a range request.
func (m *Model) Range(r *pb.RangeRequest) (*pb.RangeResponse, error) {
	switch {
	case r.Revision > m.Revision:
		return nil, kvcore.ErrFutureRevision
	case r.Revision > 0 && r.Revision < m.Compact:
		return nil, kvcore.ErrCompacted
	}
	all := inRange(m.At(r.Revision), r.Key, r.RangeEnd)
	response := &pb.RangeResponse{Header: m.header(), Count: int64(len(all))}
	if r.CountOnly {
		return response, nil
	}
	limit := int(cmp.Or(r.Limit, response.Count))
	filtered := cmp.Or(r.MinModRevision, r.MaxModRevision, r.MinCreateRevision, r.MaxCreateRevision) != 0
	// Like etcd, sort only the beginning of the range with a sort target but no order.
	if r.SortOrder == pb.RangeRequest_NONE && !filtered {
		all = all[:min(limit+1, len(all))]
	}
	outside := func(rev, lowest, highest int64) bool { return rev < lowest || highest != 0 && rev > highest }
	all = slices.DeleteFunc(all, func(kv *mvccpb.KeyValue) bool {
		return outside(kv.ModRevision, r.MinModRevision, r.MaxModRevision) ||
			outside(kv.CreateRevision, r.MinCreateRevision, r.MaxCreateRevision)
	})
	slices.SortStableFunc(all, func(a, b *mvccpb.KeyValue) int {
		if r.SortOrder == pb.RangeRequest_DESCEND {
			a, b = b, a
		}
		return order(r.SortTarget, a, b)
	})
	response.More = len(all) > limit
	for _, kv := range all[:min(limit, len(all))] {
		if r.KeysOnly {
			kv = proto.CloneOf(kv)
			kv.Value = nil
		}
		response.Kvs = append(response.Kvs, kv)
	}
	return response, nil
}

// Events returns the events of a watch for the revisions from first to last. It omits
// previous values that are compacted now.
func (m *Model) Events(o kvcore.WatchOptions, first, last int64) (events []*mvccpb.Event) {
	for _, e := range m.Log {
		rev, deleted := e.Kv.ModRevision, e.Type == mvccpb.Event_DELETE
		if rev < first || rev > last || !within(string(e.Kv.Key), o.Key, o.RangeEnd) || deleted && o.NoDelete || !deleted && o.NoPut {
			continue
		}
		if !o.PrevKV || rev <= m.Compact {
			e = &mvccpb.Event{Type: e.Type, Kv: e.Kv}
		}
		events = append(events, e)
	}
	return events
}
