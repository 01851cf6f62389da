package kvcore

import (
	"fmt"
	"slices"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/mvccpb"
	"google.golang.org/protobuf/proto"

	"github.com/coordd/coordd/kvcore/backend"
	"github.com/coordd/coordd/kvcore/index"
	"github.com/coordd/coordd/kvcore/lease"
	"github.com/coordd/coordd/proto/coordpb"
	"github.com/coordd/coordd/proto/coordv1"
)

// Result is the outcome of one request: a response, or an error if the request had no
// effect. The response header contains only the revision.
type Result struct {
	Response proto.Message
	Err      error
}

// Apply applies the requests of one log entry in order. Each request is atomic, and
// readers see all requests of an entry at once. An unknown or malformed request yields an
// error. Apply panics if index is not above the applied index.
func (s *Store) Apply(index, term uint64, reqs []proto.Message) []Result {
	s.mu.Lock()
	first := s.mark()
	s.advance(index, term)
	if len(reqs) > 0 { // an empty entry has no time, and that of SetTime may be from before a received store
		s.current.times.advance(s.millis, s.current.revision+1)
	}
	w := writing{Store: s, left: len(reqs)}
	results := make([]Result, len(reqs))
	for i, req := range reqs {
		if s.atLastRevision() {
			break
		}
		response, err := w.apply(req)
		if err != nil {
			response = nil
		}
		results[i] = Result{response, err}
		w.left--
	}
	s.link(first, results)
	s.publish()
	t := s.current.tail // after Unlock, Flush may drop entries from s.current.tail
	s.mu.Unlock()
	s.notify(&t, first.record)
	return results
}

func (s *Store) atLastRevision() bool { return s.current.revision == s.options.LastRevision }

func (s *Store) advance(index, term uint64) {
	if index <= s.current.applied.index {
		panic(fmt.Sprintf("kvcore: apply entry %d after %d", index, s.current.applied.index))
	}
	s.current.applied.index, s.current.applied.term = index, term
}

// writing is the state while the writer applies one entry.
type writing struct {
	*Store
	left    int        // requests without a response, including the current one
	replies []putReply // preallocated for them
}

// putReply holds a put response and its header in one allocation.
type putReply struct {
	response pb.PutResponse
	header   pb.ResponseHeader
}

func (w *writing) apply(req proto.Message) (proto.Message, error) {
	w.author = author{}
	req, err := w.admit(req)
	if err != nil {
		return nil, err
	}
	if err := w.checkAlarms(req); err != nil {
		return nil, err
	}
	w.txn = index.Revision{Main: w.current.revision + 1}
	switch r := req.(type) {
	case *pb.PutRequest:
		err := w.checkPut(r)
		if err == nil {
			err = w.checkLimits(r)
		}
		if err != nil {
			return nil, err
		}
		return w.put(r), nil
	case *pb.DeleteRangeRequest:
		if err := checkDelete(r); err != nil {
			return nil, err
		}
		return w.deleteRange(r), nil
	case *pb.TxnRequest:
		return w.applyTxn(r)
	case *pb.CompactionRequest:
		return w.compact(r)
	case *pb.LeaseGrantRequest:
		return w.grant(r)
	case *pb.LeaseRevokeRequest:
		return w.revoke(r)
	case *pb.AlarmRequest:
		return w.applyAlarm(r)
	case *coordpb.LeaseExpireRequest:
		return w.expire(r), nil
	case *coordpb.LeaseCheckpointRequest:
		return w.checkpoint(r), nil
	case *coordpb.EpochRaiseRequest:
		return w.raiseEpoch(r), nil
	case *coordv1.KeepRequest:
		return w.keep(r)
	case *coordpb.LimitRequest:
		return w.setLimit(r)
	case *coordpb.MemberPublishRequest:
		return w.publishMember(r), nil
	case *pb.MemberUpdateRequest:
		return w.updateMember(r)
	case *coordpb.TokenAssignRequest:
		return w.assignToken(r)
	case *pb.AuthEnableRequest, *pb.AuthDisableRequest,
		*pb.AuthUserAddRequest, *pb.AuthUserDeleteRequest, *pb.AuthUserChangePasswordRequest,
		*pb.AuthUserGrantRoleRequest, *pb.AuthUserRevokeRoleRequest,
		*pb.AuthRoleAddRequest, *pb.AuthRoleDeleteRequest,
		*pb.AuthRoleGrantPermissionRequest, *pb.AuthRoleRevokePermissionRequest:
		return w.applyAuth(r)
	default:
		return nil, fmt.Errorf("%w: no command is a %T", ErrMalformed, req)
	}
}

// record appends a change to the tail. It sets the mod revision, except for a tombstone.
func (s *Store) record(kv *mvccpb.KeyValue, tombstone bool) {
	if !tombstone {
		kv.ModRevision = s.txn.Main
	}
	data := appendKeyValue(s.arena.allocate(sizeKeyValue(kv)), kv)
	e := s.current.tail.append()
	e.rev, e.data, e.tombstone, e.stamp = s.txn, data, tombstone, s.sign()
	e.key = recordKey(data)
	s.current.revision = s.txn.Main
	s.txn.Sub++
	s.unflushed.Add(int64(entryBytes(e)))
}

// checkPut returns why a put cannot be applied to the state before its transaction.
func (s *Store) checkPut(r *pb.PutRequest) error {
	if len(r.GetKey()) == 0 {
		return ErrEmptyKey
	}
	if r.Lease != 0 {
		if _, ok := s.leases.Lookup(lease.ID(r.Lease)); !ok {
			return ErrLeaseNotFound
		}
	}
	if r.IgnoreValue || r.IgnoreLease {
		v := s.currentView()
		if _, ok := v.index.Get(r.Key, v.revision); !ok {
			return ErrKeyNotFound
		}
	}
	return nil
}

// put applies a put that would pass checkPut.
func (w *writing) put(r *pb.PutRequest) *pb.PutResponse {
	w.counts.Puts.Add(1)
	w.counts.PutBytes.Add(uint64(len(r.Key) + len(r.Value)))
	kv := mvccpb.KeyValue{Key: r.Key, Value: r.Value, Lease: r.Lease}
	reply := w.reply()
	if r.PrevKv || r.IgnoreValue || r.IgnoreLease {
		before := w.get(r.Key)
		if r.IgnoreValue {
			kv.Value = before.GetValue()
		}
		if r.IgnoreLease {
			kv.Lease = before.GetLease()
		}
		if r.PrevKv {
			reply.response.PrevKv = before
		}
	}
	k := w.tree.Put(r.Key, len(kv.Value), w.txn)
	w.stale = true
	kv.CreateRevision, kv.Version = k.Created, k.Version
	w.record(&kv, false)
	w.attach(&kv)
	reply.header.Revision = w.current.revision
	return &reply.response
}

func (s *Store) attach(kv *mvccpb.KeyValue) {
	if kv.Lease == 0 {
		s.leases.Detach(kv.Key)
		return
	}
	// The lease may be missing in a store restored from a backup. With ignore_lease, such
	// a key stays attached to the missing lease.
	_ = s.leases.Attach(lease.ID(kv.Lease), kv.Key)
}

func (w *writing) reply() *putReply {
	if len(w.replies) == 0 {
		w.replies = make([]putReply, min(max(w.left, 1), 64))
	}
	reply := &w.replies[0]
	w.replies = w.replies[1:]
	reply.response.Header = &reply.header
	return reply
}

// get returns the current record of a key, or nil. Only the writer may call it.
func (s *Store) get(key []byte) *mvccpb.KeyValue {
	r := s.reading()
	defer r.close()
	k, ok := r.index.Get(key, r.revision)
	if !ok {
		return nil
	}
	kv := new(mvccpb.KeyValue)
	must(r.load(kv, k.Modified, false))
	return kv
}

func checkDelete(r *pb.DeleteRangeRequest) error {
	if len(r.GetKey()) == 0 {
		return ErrEmptyKey
	}
	return nil
}

func (s *Store) deleteRange(r *pb.DeleteRangeRequest) *pb.DeleteRangeResponse {
	s.counts.Deletes.Add(1)
	v := s.currentView()
	found := slices.Collect(v.index.Ascend(r.Key, r.RangeEnd, v.revision))
	response := &pb.DeleteRangeResponse{Deleted: int64(len(found))}
	if r.PrevKv && len(found) > 0 {
		response.PrevKvs = s.previous(found)
	}
	for _, k := range found {
		s.delete(k.Key)
	}
	response.Header = s.header()
	return response
}

func (s *Store) previous(keys []index.Key) []*mvccpb.KeyValue {
	r := s.reading()
	defer r.close()
	kvs, err := r.loadAll(keys, false)
	must(err)
	return kvs
}

// delete writes a tombstone for a key if the key exists.
func (s *Store) delete(key []byte) {
	if !s.tree.Delete(key, s.txn) {
		return
	}
	s.stale = true
	s.record(&mvccpb.KeyValue{Key: key}, true)
	s.leases.Detach(key)
}

func (s *Store) header() *pb.ResponseHeader {
	return &pb.ResponseHeader{Revision: s.current.revision}
}

// maxLeaseTTLSeconds is the limit that etcd has.
const maxLeaseTTLSeconds = 9_000_000_000

func (s *Store) grant(r *pb.LeaseGrantRequest) (*pb.LeaseGrantResponse, error) {
	if r.ID == 0 {
		return nil, fmt.Errorf("%w: lease 0", ErrMalformed)
	}
	if r.TTL > maxLeaseTTLSeconds {
		return nil, ErrLeaseTTLTooLarge
	}
	ttl := max(r.TTL, 1)
	l := lease.Lease{ID: lease.ID(r.ID), TTLSeconds: ttl, Life: s.current.applied.index}
	if err := s.leases.Grant(l); err != nil {
		return nil, ErrLeaseExists
	}
	s.counts.LeasesGranted.Add(1)
	s.queue(backend.Lease, leaseKey(l.ID), encodeLease(l))
	return &pb.LeaseGrantResponse{Header: s.header(), ID: r.ID, TTL: ttl}, nil
}

func (s *Store) revoke(r *pb.LeaseRevokeRequest) (*pb.LeaseRevokeResponse, error) {
	if !s.end(r.ID) {
		return nil, ErrLeaseNotFound
	}
	return &pb.LeaseRevokeResponse{Header: s.header()}, nil
}

// end removes a lease and deletes its keys in key order.
func (s *Store) end(id int64) bool {
	keys, ok := s.leases.Revoke(lease.ID(id))
	if !ok {
		return false
	}
	s.counts.LeasesEnded.Add(1)
	s.queue(backend.Lease, leaseKey(lease.ID(id)), nil)
	for _, key := range keys {
		s.delete([]byte(key))
	}
	return true
}

// expire ends leases that a leader found expired. It ignores requests from an earlier term,
// because the next leader may have renewed the leases, and leases granted again since.
func (s *Store) expire(r *coordpb.LeaseExpireRequest) *coordpb.LeaseExpireResponse {
	response := &coordpb.LeaseExpireResponse{}
	s.author.kind = expiry
	if r.Term != s.current.applied.term {
		return response
	}
	for i, id := range r.Ids {
		if s.atLastRevision() {
			break
		}
		if i < len(r.Lives) && !s.leases.Has(lease.ID(id), r.Lives[i]) {
			continue
		}
		s.txn = index.Revision{Main: s.current.revision + 1}
		if s.end(id) {
			response.Expired = append(response.Expired, id)
		}
	}
	return response
}

// checkpoint stores the remaining TTLs that a leader proposed. Like expire, it ignores
// requests from an earlier term and leases granted again since: it must not shorten a
// lease that the next leader has renewed.
func (s *Store) checkpoint(r *coordpb.LeaseCheckpointRequest) *coordpb.LeaseCheckpointResponse {
	if r.Term == s.current.applied.term {
		for _, c := range r.Checkpoints {
			if l, ok := s.leases.Checkpoint(lease.ID(c.GetId()), c.GetLife(), c.GetRemainingTtlSeconds()); ok {
				s.queue(backend.Lease, leaseKey(l.ID), encodeLease(l))
			}
		}
	}
	return &coordpb.LeaseCheckpointResponse{}
}

// must panics if a read by the writer fails. Each record in the index is in the tail or
// in the backend, unless the store is damaged.
func must(err error) {
	if err != nil {
		panic(fmt.Sprintf("kvcore: the index and the records differ: %v", err))
	}
}
