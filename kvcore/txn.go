package kvcore

import (
	"bytes"
	"cmp"
	"context"
	"fmt"
	"slices"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/mvccpb"
	"google.golang.org/protobuf/proto"

	"github.com/coordd/coordd/proto/coordpb"
)

// IsReadOnly reports whether the transaction contains only ranges.
func IsReadOnly(r *pb.TxnRequest) bool {
	isChange := func(op *pb.RequestOp) bool { return op.GetRequestRange() == nil }
	return !slices.ContainsFunc(r.Success, isChange) && !slices.ContainsFunc(r.Failure, isChange)
}

// requestOf returns the request of an operation, or nil if the operation is empty.
func requestOf(op *pb.RequestOp) proto.Message {
	switch {
	case op.GetRequestRange() != nil:
		return op.GetRequestRange()
	case op.GetRequestPut() != nil:
		return op.GetRequestPut()
	case op.GetRequestDeleteRange() != nil:
		return op.GetRequestDeleteRange()
	case op.GetRequestTxn() != nil:
		return op.GetRequestTxn()
	}
	return nil
}

// Txn executes a read-only transaction on the current state.
func (s *Store) Txn(ctx context.Context, req *pb.TxnRequest, options ReadOptions) (*pb.TxnResponse, error) {
	if !IsReadOnly(req) {
		return nil, fmt.Errorf("%w: transaction is not read-only", ErrMalformed)
	}
	s.counts.Txns.Add(1)
	return read(s, options, func(r *readTxn) *pb.TxnResponse {
		response := s.plan(r, req)
		response.Header.Revision = r.revision
		for i, op := range branch(req, response) {
			response.Responses[i] = s.rangeOp(ctx, r, op.GetRequestRange())
		}
		return response
	})
}

// plan returns a response that says which branch the transaction takes. Of its operations, only the nested transactions have
// a response yet: their own plan. All comparisons use the state before the transaction. The readTxn fails if an operation would
// fail, so that transactions are atomic.
func (s *Store) plan(r *readTxn, t *pb.TxnRequest) *pb.TxnResponse {
	plan := &pb.TxnResponse{Header: &pb.ResponseHeader{}, Succeeded: !slices.ContainsFunc(t.Compare, r.fails)}
	plan.Responses = make([]*pb.ResponseOp, len(branch(t, plan)))
	for i, op := range branch(t, plan) {
		switch req := requestOf(op).(type) {
		case *pb.RangeRequest:
			r.readable(cmp.Or(req.Revision, r.revision))
		case *pb.PutRequest:
			r.ok(s.checkPut(req))
		case *pb.DeleteRangeRequest:
			r.ok(checkDelete(req))
		case *pb.TxnRequest:
			plan.Responses[i] = &pb.ResponseOp{Response: &pb.ResponseOp_ResponseTxn{ResponseTxn: s.plan(r, req)}}
		default:
			r.ok(fmt.Errorf("%w: empty operation", ErrMalformed))
		}
	}
	return plan
}

func branch(t *pb.TxnRequest, plan *pb.TxnResponse) []*pb.RequestOp {
	if plan.Succeeded {
		return t.Success
	}
	return t.Failure
}

// fails reports whether a comparison is false for a key in its range. An empty range
// compares like a key with zero fields, but a comparison of its value is false.
func (r *readTxn) fails(c *pb.Compare) bool {
	empty := true
	for k := range r.index.Ascend(c.GetKey(), c.GetRangeEnd(), r.revision) {
		empty = false
		kv := mvccpb.KeyValue{Version: k.Version, CreateRevision: k.Created, ModRevision: k.Modified.Main}
		if c.Target == pb.Compare_VALUE || c.Target == pb.Compare_LEASE {
			data, _ := r.find(k.Modified, false)
			r.decode(&kv, k.Modified, data)
		}
		if !holds(c, &kv) {
			return true
		}
	}
	return empty && (c.GetTarget() == pb.Compare_VALUE || !holds(c, &mvccpb.KeyValue{}))
}

// holds reports whether a comparison is true for a record. An unknown target is equal, and an unknown result is true.
func holds(c *pb.Compare, kv *mvccpb.KeyValue) bool {
	order := 0
	switch c.GetTarget() {
	case pb.Compare_VALUE:
		order = bytes.Compare(kv.Value, c.GetValue())
	case pb.Compare_CREATE:
		order = cmp.Compare(kv.CreateRevision, c.GetCreateRevision())
	case pb.Compare_MOD:
		order = cmp.Compare(kv.ModRevision, c.GetModRevision())
	case pb.Compare_VERSION:
		order = cmp.Compare(kv.Version, c.GetVersion())
	case pb.Compare_LEASE:
		order = cmp.Compare(kv.Lease, c.GetLease())
	}
	switch c.GetResult() {
	case pb.Compare_EQUAL:
		return order == 0
	case pb.Compare_NOT_EQUAL:
		return order != 0
	case pb.Compare_GREATER:
		return order > 0
	case pb.Compare_LESS:
		return order < 0
	}
	return true
}

func (s *Store) rangeOp(ctx context.Context, r *readTxn, req *pb.RangeRequest) *pb.ResponseOp {
	s.counts.Ranges.Add(bit(r.err == nil))
	return &pb.ResponseOp{Response: &pb.ResponseOp_ResponseRange{ResponseRange: r.rangeKeys(ctx, req)}}
}

// applyTxn applies a transaction. Unless reserve is nil, it may use the reserve.
func (s *Store) applyTxn(req *pb.TxnRequest, reserve *coordpb.ReserveRequest) (*pb.TxnResponse, error) {
	s.counts.Txns.Add(1)
	r := s.newReadTxn()
	response := s.plan(r, req)
	err := r.close()
	switch {
	case err != nil:
	case reserve != nil:
		err = s.borrow(reserve, changesIn(req, response))
	case len(s.current.limits.all) > 0:
		err = s.checkLimits(changesIn(req, response)...)
	}
	if err != nil {
		return nil, err
	}
	s.execute(req, response)
	response.Header.Revision = s.current.revision
	return response, nil
}

// execute applies a transaction, and completes its plan to the response. As in etcd, the
// header of a nested response stays empty.
func (s *Store) execute(t *pb.TxnRequest, response *pb.TxnResponse) {
	for i, op := range branch(t, response) {
		switch op := op.Request.(type) {
		case *pb.RequestOp_RequestRange:
			s.counts.Ranges.Add(1)
			found := &pb.ResponseOp_ResponseRange{}
			response.Responses[i] = &pb.ResponseOp{Response: found}
			readInto(s, &found.ResponseRange, func(r *readTxn) *pb.RangeResponse { return r.rangeKeys(context.Background(), op.RequestRange) })
		case *pb.RequestOp_RequestPut:
			response.Responses[i] = &pb.ResponseOp{Response: &pb.ResponseOp_ResponsePut{ResponsePut: s.put(op.RequestPut)}}
		case *pb.RequestOp_RequestDeleteRange:
			response.Responses[i] = &pb.ResponseOp{Response: &pb.ResponseOp_ResponseDeleteRange{ResponseDeleteRange: s.deleteRange(op.RequestDeleteRange)}}
		case *pb.RequestOp_RequestTxn:
			s.execute(op.RequestTxn, response.Responses[i].GetResponseTxn())
		}
	}
}
