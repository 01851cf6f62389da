package kvcore

import (
	"fmt"
	"slices"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/mvccpb"
	"google.golang.org/protobuf/encoding/protowire"
	"google.golang.org/protobuf/proto"

	"github.com/coordd/coordd/kvcore/internal/index"
	"github.com/coordd/coordd/kvcore/lease"
	"github.com/coordd/coordd/proto/coordpb"
	"github.com/coordd/coordd/proto/coordv1"
)

// Result is the outcome of one request: a response, or an error if the request had no
// effect. The response header contains only the revision. See also Options.EagerBytes.
type Result struct {
	Response proto.Message
	Err      error
}

// Apply applies the requests of one log entry in order. Each request is atomic, and
// readers see all requests of an entry at once. An unknown or malformed request yields an
// error. Apply panics if index is not above the applied index.
func (s *Store) Apply(index, term uint64, reqs []proto.Message) []Result {
	s.mu.Lock()
	first := s.beginEntry(index, term)
	if len(reqs) > 0 { // an empty entry has no time, and that of SetTime may be from before a received snapshot
		s.current.times.advance(s.millis, s.current.revision+1)
	}
	results := make([]Result, len(reqs))
	s.reads.left = s.options.EagerBytes
	for i, req := range reqs {
		if s.atLastRevision() {
			break
		}
		s.left = len(reqs) - i
		if response, err := s.applyRequest(req); err != nil {
			results[i].Err = err
		} else {
			results[i].Response = s.endReads(response)
		}
		s.repayDeleted()
		s.noteUndo(req)
	}
	s.replies = nil
	s.extendChain(first, results)
	s.publish()
	t := s.current.tail // after Unlock, Flush may drop entries from s.current.tail
	s.mu.Unlock()
	s.notify(&t, first.record)
	return results
}

func (s *Store) atLastRevision() bool { return s.current.revision == s.options.LastRevision }

// beginEntry advances the applied position, and returns where the effects of the entry will begin.
func (s *Store) beginEntry(index, term uint64) effects {
	if index <= s.current.applied.index {
		panic(fmt.Sprintf("kvcore: apply entry %d after %d", index, s.current.applied.index))
	}
	s.current.applied.index, s.current.applied.term = index, term
	return effects{s.current.tail.next, len(s.pending), s.current.loans}
}

// putReply holds a put response and its header in one allocation.
type putReply struct {
	response pb.PutResponse
	header   pb.ResponseHeader
}

func (s *Store) applyRequest(req proto.Message) (proto.Message, error) {
	s.author, s.txn = author{}, index.Revision{Main: s.current.revision + 1}
	if r, ok := req.(*coordpb.ReserveRequest); ok {
		return s.applyReserve(r)
	}
	req, err := s.admit(req)
	if err != nil {
		return nil, err
	}
	if err := s.checkAlarms(req); err != nil {
		return nil, err
	}
	switch r := req.(type) {
	case *pb.PutRequest:
		if err := s.checkPut(r); err != nil {
			return nil, err
		}
		if err := s.checkLimits(r); err != nil {
			return nil, err
		}
		return s.put(r), nil
	case *pb.DeleteRangeRequest:
		if err := checkDelete(r); err != nil {
			return nil, err
		}
		return s.deleteRange(r), nil
	case *pb.TxnRequest:
		return s.applyTxn(r, nil)
	case *pb.CompactionRequest:
		return s.applyCompaction(r)
	case *pb.LeaseGrantRequest:
		return s.grant(r)
	case *pb.LeaseRevokeRequest:
		return s.revoke(r)
	case *pb.AlarmRequest:
		return s.applyAlarm(r)
	case *coordpb.LeaseExpireRequest:
		return s.expire(r), nil
	case *coordpb.LeaseCheckpointRequest:
		return s.checkpointLeases(r), nil
	case *coordpb.EpochRaiseRequest:
		return s.raiseEpoch(r), nil
	case *coordv1.KeepRequest:
		return s.keep(r)
	case *coordv1.SetRetentionRequest:
		return s.setRetention(r.GetSeconds()), nil
	case *coordpb.LimitRequest:
		return s.setLimit(r)
	case *coordpb.MemberPublishRequest:
		return s.publishMember(r), nil
	case *pb.MemberUpdateRequest:
		return s.updateMember(r)
	case *coordpb.TokenAssignRequest:
		return s.assignToken(r)
	default:
		return s.applyAuth(r)
	}
}

// record appends a change to the tail. It sets the mod revision, except for a tombstone.
func (s *Store) record(kv *mvccpb.KeyValue, tombstone bool) {
	if !tombstone {
		kv.ModRevision = s.txn.Main
	}
	data := s.arena.encode(kv)
	e := s.current.tail.append()
	e.rev, e.data, e.tombstone, e.writeInfo = s.txn, data, tombstone, s.sign()
	keyEnd := 1 + protowire.SizeBytes(len(kv.Key)) // the key is the first field
	e.key = data[keyEnd-len(kv.Key) : keyEnd : keyEnd]
	s.current.revision = s.txn.Main
	s.txn.Sub++
	s.unflushed.Add(int64(entryBytes(e)))
}

// checkPut returns why a put cannot be applied to the state before its transaction.
func (s *Store) checkPut(r *pb.PutRequest) error {
	if len(r.GetKey()) == 0 {
		return ErrEmptyKey
	}
	if r.Lease != 0 && !s.leases.Has(lease.ID(r.Lease), 0) {
		return ErrLeaseNotFound
	}
	if (r.IgnoreValue || r.IgnoreLease) && s.tree.Size(r.Key) == 0 {
		return ErrKeyNotFound
	}
	return nil
}

// put applies a put that would pass checkPut.
func (s *Store) put(r *pb.PutRequest) *pb.PutResponse {
	s.counts.Puts.Add(1)
	s.counts.PutBytes.Add(uint64(len(r.Key) + len(r.Value)))
	kv := mvccpb.KeyValue{Key: r.Key, Value: r.Value, Lease: r.Lease}
	reply := s.reply()
	if r.PrevKv {
		readInto(s, &reply.response.PrevKv, func(before *readTxn) *mvccpb.KeyValue { return before.get(r.Key, before.revision) })
	}
	if r.IgnoreValue || r.IgnoreLease {
		before := s.get(r.Key)
		if r.IgnoreValue {
			kv.Value = before.GetValue()
		}
		if r.IgnoreLease {
			kv.Lease = before.GetLease()
		}
	}
	k := s.tree.Put(r.Key, len(kv.Value), s.txn)
	kv.CreateRevision, kv.Version = k.Created, k.Version
	s.record(&kv, false)
	s.leases.Attach(lease.ID(kv.Lease), kv.Key)
	reply.header.Revision = s.current.revision
	return &reply.response
}

// maxReplies is how many put responses share one allocation.
const maxReplies = 64

func (s *Store) reply() *putReply {
	if len(s.replies) == 0 {
		s.replies = make([]putReply, min(max(s.left, 1), maxReplies))
	}
	reply := &s.replies[0]
	s.replies = s.replies[1:]
	reply.response.Header = &reply.header
	return reply
}

// get returns the current record of a key, or nil. Only the writer may call it.
func (s *Store) get(key []byte) *mvccpb.KeyValue {
	r := s.newReadTxn()
	kv := r.get(key, r.revision)
	assertIntact(r.close())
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

	// Collect the keys first: the index cannot be read while it changes.
	var few [4]index.Key
	found := few[:0]
	for k := range s.tree.Reader().Ascend(r.Key, r.RangeEnd, s.current.revision) {
		found = append(found, k)
	}

	response := &pb.DeleteRangeResponse{Deleted: int64(len(found))}
	if r.PrevKv && len(found) > 0 {
		readInto(s, &response.PrevKvs, func(before *readTxn) []*mvccpb.KeyValue {
			return before.loadAll(slices.Collect(before.index.Ascend(r.Key, r.RangeEnd, before.revision)), false)
		})
	}

	for _, k := range found {
		s.delete(k.Key)
	}
	response.Header = s.header()
	return response
}

// delete writes a tombstone for a key if the key exists.
func (s *Store) delete(key []byte) {
	if !s.tree.Delete(key, s.txn) {
		return
	}
	s.record(&mvccpb.KeyValue{Key: key}, true)
	s.leases.Attach(0, key)
	s.deletedLoan = s.deletedLoan || s.current.loans.has(key)
}

func (s *Store) header() *pb.ResponseHeader {
	return &pb.ResponseHeader{Revision: s.current.revision}
}

// assertIntact panics if a read by the writer fails. Each record in the index is in the tail or
// in the backend, unless the store is damaged.
func assertIntact(err error) {
	if err != nil {
		panic(fmt.Sprintf("kvcore: the index and the records differ: %v", err))
	}
}
