// Package kvtest tests stores and clusters. It has a naive model of the state machine, a
// generator of commands, and a runner that compares a store with the model.
package kvtest

import (
	"bytes"
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strings"

	"go.etcd.io/etcd/api/v3/authpb"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/mvccpb"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"

	"github.com/coordd/coordd/kvcore"
	"github.com/coordd/coordd/kvcore/index"
	"github.com/coordd/coordd/proto/coordpb"
)

// Change is a change of one key. The KV of a tombstone has only key and mod revision.
type Change struct {
	KV        *mvccpb.KeyValue
	Tombstone bool
}

// Model is the simplest possible state machine. It never discards a change.
type Model struct {
	Log      []Change
	Now      map[string]*mvccpb.KeyValue
	Leases   map[int64]int64 // id to TTL in seconds
	Left     map[int64]int64 // id to seconds left at the last checkpoint
	Members  map[uint64]*coordpb.Member
	Removed  map[uint64]bool // removed members
	Alarms   map[Alarm]bool
	Limits   map[string]index.Usage // by prefix; 0: no limit
	Users    Users
	Revision int64
	Compact  int64

	changed bool // the current transaction has raised Revision
}

// NewModel returns the model of a new store.
func NewModel() *Model {
	return &Model{
		Now: map[string]*mvccpb.KeyValue{}, Leases: map[int64]int64{}, Left: map[int64]int64{}, Members: map[uint64]*coordpb.Member{},
		Removed: map[uint64]bool{}, Alarms: map[Alarm]bool{}, Limits: map[string]index.Usage{},
		Users:    Users{Revision: 1, Users: map[string]User{}, Roles: map[string][]*authpb.Permission{}},
		Revision: 1, Compact: -1,
	}
}

func (m *Model) clone() *Model {
	c := *m
	c.Log = slices.Clip(m.Log) // its elements never change
	c.Now, c.Leases, c.Left = maps.Clone(m.Now), maps.Clone(m.Leases), maps.Clone(m.Left)
	return &c
}

// when returns err if a condition is true. In cmp.Or, such calls list why a request is refused, in the order of the checks.
func when(condition bool, err error) error {
	if condition {
		return err
	}
	return nil
}

// Apply applies one command of an entry of the given term. It undoes a command that fails.
func (m *Model) Apply(term uint64, req proto.Message) kvcore.Result {
	req, err := m.admit(req)
	if err := cmp.Or(err, m.checkAlarms(req)); err != nil {
		return kvcore.Result{Err: err}
	}
	before := m.clone()
	m.changed = false
	response, err := m.apply(term, before, req)
	if err == nil && m.exceeds(before, req) {
		err = kvcore.ErrLimit
	}
	if err != nil {
		*m = *before
		return kvcore.Result{Err: err}
	}
	return kvcore.Result{Response: response}
}

func (m *Model) apply(term uint64, before *Model, req proto.Message) (proto.Message, error) {
	switch r := req.(type) {
	case *pb.PutRequest:
		return m.put(before, r)
	case *pb.DeleteRangeRequest:
		return m.deleteRange(r)
	case *pb.TxnRequest:
		response, err := m.txn(before, r)
		response.Header = m.header()
		return response, err
	case *pb.CompactionRequest:
		m.Compact = r.Revision
		err := cmp.Or(when(r.Revision <= before.Compact, kvcore.ErrCompacted), when(r.Revision > m.Revision, kvcore.ErrFutureRevision))
		return &pb.CompactionResponse{Header: m.header()}, err
	case *pb.LeaseGrantRequest:
		_, exists := m.Leases[r.ID]
		m.Leases[r.ID] = r.TTL
		return &pb.LeaseGrantResponse{Header: m.header(), ID: r.ID, TTL: r.TTL}, when(exists, kvcore.ErrLeaseExists)
	case *pb.LeaseRevokeRequest:
		err := when(!m.revoke(r.ID), kvcore.ErrLeaseNotFound)
		return &pb.LeaseRevokeResponse{Header: m.header()}, err
	case *coordpb.LeaseCheckpointRequest:
		for _, c := range r.Checkpoints {
			ttl, ok := m.Leases[c.Id]
			if r.Term != term || !ok {
				continue
			}
			delete(m.Left, c.Id)
			if c.RemainingTtlSeconds > 0 && c.RemainingTtlSeconds < ttl {
				m.Left[c.Id] = c.RemainingTtlSeconds
			}
		}
		return &coordpb.LeaseCheckpointResponse{}, nil
	case *coordpb.LeaseExpireRequest:
		response := &coordpb.LeaseExpireResponse{}
		for _, id := range r.Ids {
			m.changed = false
			if r.Term == term && m.revoke(id) {
				response.Expired = append(response.Expired, id)
			}
		}
		return response, nil
	case *coordpb.EpochRaiseRequest:
		if m.Now[kvcore.EpochKey].GetModRevision() != r.ModRevision {
			return &coordpb.EpochRaiseResponse{}, nil
		}
		_, err := m.put(before, &pb.PutRequest{Key: []byte(kvcore.EpochKey), Value: fmt.Append(nil, r.Epoch)})
		return &coordpb.EpochRaiseResponse{}, err
	case *pb.AlarmRequest:
		return m.alarm(r)
	case *coordpb.LimitRequest:
		limit := m.Limits[string(r.Prefix)]
		if r.Keys != nil {
			limit.Keys = *r.Keys
		}
		if r.Bytes != nil {
			limit.Bytes = *r.Bytes
		}
		m.Limits[string(r.Prefix)] = limit
		return &coordpb.LimitResponse{}, nil
	}
	return m.reconfigure(req)
}

// exceeds reports whether a request has made a prefix grow beyond its limit.
func (m *Model) exceeds(before *Model, req proto.Message) bool {
	switch req.(type) {
	case *pb.PutRequest, *pb.TxnRequest:
	default:
		return false
	}
	for prefix, limit := range m.Limits {
		had, has := before.usage(prefix), m.usage(prefix)
		if limit.Keys > 0 && has.Keys > max(limit.Keys, had.Keys) || limit.Bytes > 0 && has.Bytes > max(limit.Bytes, had.Bytes) {
			return !m.onlyRaisesEpoch(before)
		}
	}
	return false
}

// usage returns what the present keys with a prefix take.
func (m *Model) usage(prefix string) (u index.Usage) {
	for key, kv := range m.Now {
		if strings.HasPrefix(key, prefix) {
			u.Keys++
			u.Bytes += index.RecordBytes(len(key), len(kv.Value))
		}
	}
	return u
}

// onlyRaisesEpoch reports whether the last request has changed only an epoch that existed.
func (m *Model) onlyRaisesEpoch(before *Model) bool {
	last := m.Log[len(m.Log)-1].KV
	return len(m.Log) == len(before.Log)+1 && strings.HasSuffix(string(last.Key), kvcore.EpochKey) && len(last.Value) <= 20 &&
		before.Now[string(last.Key)] != nil
}

func (m *Model) header() *pb.ResponseHeader { return &pb.ResponseHeader{Revision: m.Revision} }

// change adds a change to the log. The first change of a transaction raises the revision.
func (m *Model) change(c Change) {
	if !m.changed {
		m.changed = true
		m.Revision++
	}
	c.KV.ModRevision = m.Revision
	m.Log = append(m.Log, c)
}

// put checks the request against the state before the transaction.
func (m *Model) put(before *Model, r *pb.PutRequest) (*pb.PutResponse, error) {
	old := m.Now[string(r.Key)]
	kv := &mvccpb.KeyValue{Key: r.Key, Value: r.Value, Lease: r.Lease}
	if r.IgnoreValue {
		kv.Value = old.GetValue()
	}
	if r.IgnoreLease {
		kv.Lease = old.GetLease()
	}
	m.change(Change{KV: kv})
	kv.Version, kv.CreateRevision = old.GetVersion()+1, old.GetCreateRevision()
	if old == nil {
		kv.CreateRevision = m.Revision
	}
	m.Now[string(r.Key)] = kv
	response := &pb.PutResponse{Header: m.header()}
	if r.PrevKv {
		response.PrevKv = old
	}
	_, leased := before.Leases[r.Lease]
	return response, cmp.Or(when(len(r.Key) == 0, kvcore.ErrEmptyKey), when(r.Lease != 0 && !leased, kvcore.ErrLeaseNotFound),
		when(before.Now[string(r.Key)] == nil && (r.IgnoreLease || r.IgnoreValue), kvcore.ErrKeyNotFound))
}

func (m *Model) deleteRange(r *pb.DeleteRangeRequest) (*pb.DeleteRangeResponse, error) {
	response := &pb.DeleteRangeResponse{}
	for _, kv := range inRange(m.Now, r.Key, r.RangeEnd) {
		response.Deleted++
		if r.PrevKv {
			response.PrevKvs = append(response.PrevKvs, kv)
		}
		m.delete(string(kv.Key))
	}
	response.Header = m.header()
	return response, when(len(r.Key) == 0, kvcore.ErrEmptyKey)
}

func (m *Model) delete(key string) {
	m.change(Change{KV: &mvccpb.KeyValue{Key: []byte(key)}, Tombstone: true})
	delete(m.Now, key)
}

func (m *Model) revoke(id int64) bool {
	if _, ok := m.Leases[id]; !ok {
		return false
	}
	for _, key := range m.leaseKeys(id) {
		m.delete(key)
	}
	delete(m.Leases, id)
	delete(m.Left, id)
	return true
}

// leaseKeys returns the keys attached to a lease, sorted.
func (m *Model) leaseKeys(id int64) (keys []string) {
	for _, key := range slices.Sorted(maps.Keys(m.Now)) {
		if m.Now[key].Lease == id {
			keys = append(keys, key)
		}
	}
	return keys
}

func (m *Model) txn(before *Model, r *pb.TxnRequest) (*pb.TxnResponse, error) {
	response := &pb.TxnResponse{Header: &pb.ResponseHeader{}, Succeeded: true}
	for _, c := range r.Compare {
		response.Succeeded = response.Succeeded && before.compare(c)
	}
	ops := r.Success
	if !response.Succeeded {
		ops = r.Failure
	}
	for _, op := range ops {
		answer := &pb.ResponseOp{}
		err := kvcore.ErrMalformed
		switch r := requestOf(op).(type) {
		case *pb.RangeRequest:
			var found pb.ResponseOp_ResponseRange
			if err = before.readable(r.Revision); err == nil {
				found.ResponseRange, err = m.Range(r)
			}
			answer.Response = &found
		case *pb.PutRequest:
			var put pb.ResponseOp_ResponsePut
			put.ResponsePut, err = m.put(before, r)
			answer.Response = &put
		case *pb.DeleteRangeRequest:
			var deleted pb.ResponseOp_ResponseDeleteRange
			deleted.ResponseDeleteRange, err = m.deleteRange(r)
			answer.Response = &deleted
		case *pb.TxnRequest:
			var nested pb.ResponseOp_ResponseTxn
			nested.ResponseTxn, err = m.txn(before, r)
			answer.Response = &nested
		}
		if err != nil {
			return response, err
		}
		response.Responses = append(response.Responses, answer)
	}
	return response, nil
}

// requestOf returns the request of an operation, or nil if the operation is empty.
func requestOf(op *pb.RequestOp) (req proto.Message) {
	op.ProtoReflect().Range(func(_ protoreflect.FieldDescriptor, v protoreflect.Value) bool {
		req = v.Message().Interface()
		return false
	})
	return req
}

func (m *Model) compare(c *pb.Compare) bool {
	kvs := inRange(m.Now, c.Key, c.RangeEnd)
	if len(kvs) == 0 && c.Target == pb.Compare_VALUE {
		return false
	} else if len(kvs) == 0 {
		kvs = append(kvs, &mvccpb.KeyValue{})
	}
	return !slices.ContainsFunc(kvs, func(kv *mvccpb.KeyValue) bool {
		order := map[pb.Compare_CompareTarget]int{
			pb.Compare_VALUE:   bytes.Compare(kv.Value, c.GetValue()),
			pb.Compare_VERSION: cmp.Compare(kv.Version, c.GetVersion()),
			pb.Compare_CREATE:  cmp.Compare(kv.CreateRevision, c.GetCreateRevision()),
			pb.Compare_MOD:     cmp.Compare(kv.ModRevision, c.GetModRevision()),
			pb.Compare_LEASE:   cmp.Compare(kv.Lease, c.GetLease()),
		}[c.Target]
		return !map[pb.Compare_CompareResult]bool{
			pb.Compare_EQUAL: order == 0, pb.Compare_NOT_EQUAL: order != 0, pb.Compare_GREATER: order > 0, pb.Compare_LESS: order < 0,
		}[c.Result]
	})
}

// inRange returns the records in the range of a request, in key order.
func inRange(live map[string]*mvccpb.KeyValue, from, end []byte) (kvs []*mvccpb.KeyValue) {
	for key, kv := range live {
		if within(key, from, end) {
			kvs = append(kvs, kv)
		}
	}
	slices.SortFunc(kvs, func(a, b *mvccpb.KeyValue) int { return bytes.Compare(a.Key, b.Key) })
	return kvs
}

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

// at returns the keys that existed at a revision; 0 is the current one.
func (m *Model) at(rev int64) map[string]*mvccpb.KeyValue {
	if rev <= 0 || rev == m.Revision {
		return m.Now
	}
	live := map[string]*mvccpb.KeyValue{}
	for _, c := range m.Log {
		if c.KV.ModRevision > rev {
			break
		}
		if c.Tombstone {
			delete(live, string(c.KV.Key))
		} else {
			live[string(c.KV.Key)] = c.KV
		}
	}
	return live
}

// keyAt returns a key as of a revision, or nil if it did not exist.
func (m *Model) keyAt(key []byte, rev int64) *mvccpb.KeyValue {
	for _, c := range slices.Backward(m.Log) {
		if c.KV.ModRevision <= rev && bytes.Equal(c.KV.Key, key) {
			if c.Tombstone {
				return nil
			}
			return c.KV
		}
	}
	return nil
}

// lastDeletion returns the revision of the last deletion, or 0 if there was none.
func (m *Model) lastDeletion() int64 {
	for _, c := range slices.Backward(m.Log) {
		if c.Tombstone {
			return c.KV.ModRevision
		}
	}
	return 0
}

// readable returns an error if a revision cannot be read; 0 is the current one.
func (m *Model) readable(rev int64) error {
	return cmp.Or(when(rev > m.Revision, kvcore.ErrFutureRevision), when(rev > 0 && rev < m.Compact, kvcore.ErrCompacted))
}

// Range answers a range request.
func (m *Model) Range(r *pb.RangeRequest) (*pb.RangeResponse, error) {
	if err := m.readable(r.Revision); err != nil {
		return nil, err
	}
	all := inRange(m.at(r.Revision), r.Key, r.RangeEnd)
	response := &pb.RangeResponse{Header: m.header(), Count: int64(len(all))}
	if r.CountOnly {
		return response, nil
	}
	filtered := cmp.Or(r.MinModRevision, r.MaxModRevision, r.MinCreateRevision, r.MaxCreateRevision) != 0
	// Like etcd, sort only the beginning of the range with a sort target but no order.
	early := r.SortOrder == pb.RangeRequest_NONE && !filtered
	if early && r.Limit > 0 && int64(len(all)) > r.Limit {
		all = all[:r.Limit+1]
	}
	all = slices.DeleteFunc(all, func(kv *mvccpb.KeyValue) bool {
		return r.MinModRevision != 0 && kv.ModRevision < r.MinModRevision ||
			r.MaxModRevision != 0 && kv.ModRevision > r.MaxModRevision ||
			r.MinCreateRevision != 0 && kv.CreateRevision < r.MinCreateRevision ||
			r.MaxCreateRevision != 0 && kv.CreateRevision > r.MaxCreateRevision
	})
	sign := 1
	if r.SortOrder == pb.RangeRequest_DESCEND {
		sign = -1
	}
	slices.SortStableFunc(all, func(a, b *mvccpb.KeyValue) int { return sign * order(r.SortTarget, a, b) })
	if r.Limit > 0 && int64(len(all)) > r.Limit {
		all = all[:r.Limit]
		response.More = true
	}
	for _, kv := range all {
		if r.KeysOnly {
			kv = proto.CloneOf(kv)
			kv.Value = nil
		}
		response.Kvs = append(response.Kvs, kv)
	}
	return response, nil
}

func order(target pb.RangeRequest_SortTarget, a, b *mvccpb.KeyValue) int {
	return [...]int{
		pb.RangeRequest_KEY:     bytes.Compare(a.Key, b.Key),
		pb.RangeRequest_VERSION: cmp.Compare(a.Version, b.Version),
		pb.RangeRequest_CREATE:  cmp.Compare(a.CreateRevision, b.CreateRevision),
		pb.RangeRequest_MOD:     cmp.Compare(a.ModRevision, b.ModRevision),
		pb.RangeRequest_VALUE:   bytes.Compare(a.Value, b.Value),
	}[target]
}

// Events returns the events of a watch for the revisions from first to last. It omits
// previous values that are compacted now.
func (m *Model) Events(o kvcore.WatchOptions, first, last int64) (events []*mvccpb.Event) {
	for _, c := range m.Log {
		rev := c.KV.ModRevision
		if rev < first || rev > last || !within(string(c.KV.Key), o.Key, o.RangeEnd) ||
			c.Tombstone && o.NoDelete || !c.Tombstone && o.NoPut {
			continue
		}
		e := &mvccpb.Event{Kv: c.KV}
		if c.Tombstone {
			e.Type = mvccpb.Event_DELETE
		}
		if o.PrevKV && rev-1 >= m.Compact {
			e.PrevKv = m.keyAt(c.KV.Key, rev-1)
		}
		events = append(events, e)
	}
	return events
}
