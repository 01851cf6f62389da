package kvcore

import (
	"bytes"
	"cmp"
	"context"
	"fmt"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/mvccpb"
	"google.golang.org/protobuf/proto"

	"github.com/coordd/coordd/kvcore/index"
)

// IsReadOnly reports whether the transaction contains only ranges.
func IsReadOnly(r *pb.TxnRequest) bool {
	for _, ops := range [...][]*pb.RequestOp{r.Success, r.Failure} {
		for _, op := range ops {
			if op.GetRequestRange() == nil {
				return false
			}
		}
	}
	return true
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
	return read(s, lowestRevision(req), options, func(r *reading) (*pb.TxnResponse, error) {
		response, err := s.plan(r, req)
		if err != nil {
			return nil, err
		}
		s.counts.Ranges.Add(uint64(len(response.Responses)))
		response.Header.Revision = r.revision
		for i, op := range branch(req, response) {
			if response.Responses[i], err = r.rangeOp(ctx, op.GetRequestRange()); err != nil {
				return nil, err
			}
		}
		return response, nil
	})
}

// lowestRevision returns the lowest past revision that a transaction may read, or 0.
func lowestRevision(req *pb.TxnRequest) (lowest int64) {
	for _, ops := range [...][]*pb.RequestOp{req.Success, req.Failure} {
		for _, op := range ops {
			if rev := op.GetRequestRange().GetRevision(); rev > 0 && (lowest == 0 || rev < lowest) {
				lowest = rev
			}
		}
	}
	return lowest
}

// plan returns a response that says which branch the transaction takes. Of its operations, only the nested transactions have
// a response yet: their own plan. All comparisons use the state before the transaction. plan fails if an operation would
// fail, so that transactions are atomic.
func (s *Store) plan(r *reading, t *pb.TxnRequest) (_ *pb.TxnResponse, err error) {
	plan := &pb.TxnResponse{Header: &pb.ResponseHeader{}, Succeeded: true}
	for i := 0; plan.Succeeded && i < len(t.Compare); i++ {
		if plan.Succeeded, err = r.holds(t.Compare[i]); err != nil {
			return nil, err
		}
	}
	plan.Responses = make([]*pb.ResponseOp, len(branch(t, plan)))
	for i, op := range branch(t, plan) {
		switch req := requestOf(op).(type) {
		case *pb.RangeRequest:
			err = r.checkRevision(cmp.Or(req.Revision, r.revision))
		case *pb.PutRequest:
			err = s.checkPut(req)
		case *pb.DeleteRangeRequest:
			err = checkDelete(req)
		case *pb.TxnRequest:
			nested := new(pb.ResponseOp_ResponseTxn)
			nested.ResponseTxn, err = s.plan(r, req)
			plan.Responses[i] = &pb.ResponseOp{Response: nested}
		default:
			err = fmt.Errorf("%w: empty operation", ErrMalformed)
		}
		if err != nil {
			return nil, err
		}
	}
	return plan, nil
}

func branch(t *pb.TxnRequest, plan *pb.TxnResponse) []*pb.RequestOp {
	if plan.Succeeded {
		return t.Success
	}
	return t.Failure
}

// holds reports whether a comparison is true for every key in its range. An empty range
// compares like a key with zero fields, but a comparison of its value is false.
func (r *reading) holds(c *pb.Compare) (bool, error) {
	empty := true
	for k := range r.index.Ascend(c.GetKey(), c.GetRangeEnd(), r.revision) {
		empty = false
		if ok, err := r.holdsFor(c, k); !ok || err != nil {
			return false, err
		}
	}
	return !empty || c.GetTarget() != pb.Compare_VALUE && compareResult(c, compareTarget(c, &mvccpb.KeyValue{})), nil
}

func (r *reading) holdsFor(c *pb.Compare, k index.Key) (bool, error) {
	kv := mvccpb.KeyValue{Version: k.Version, CreateRevision: k.Created, ModRevision: k.Modified.Main}
	if c.Target == pb.Compare_VALUE || c.Target == pb.Compare_LEASE {
		data, _, err := r.find(k.Modified, false)
		if err != nil {
			return false, err
		}
		if err := decodeKeyValue(&kv, data); err != nil {
			return false, err
		}
	}
	return compareResult(c, compareTarget(c, &kv)), nil
}

func compareTarget(c *pb.Compare, kv *mvccpb.KeyValue) int {
	switch c.GetTarget() {
	case pb.Compare_VALUE:
		return bytes.Compare(kv.Value, c.GetValue())
	case pb.Compare_CREATE:
		return cmp.Compare(kv.CreateRevision, c.GetCreateRevision())
	case pb.Compare_MOD:
		return cmp.Compare(kv.ModRevision, c.GetModRevision())
	case pb.Compare_VERSION:
		return cmp.Compare(kv.Version, c.GetVersion())
	case pb.Compare_LEASE:
		return cmp.Compare(kv.Lease, c.GetLease())
	default:
		return 0
	}
}

func compareResult(c *pb.Compare, order int) bool {
	switch c.GetResult() {
	case pb.Compare_EQUAL:
		return order == 0
	case pb.Compare_NOT_EQUAL:
		return order != 0
	case pb.Compare_GREATER:
		return order > 0
	case pb.Compare_LESS:
		return order < 0
	default:
		return true
	}
}

func (r *reading) rangeOp(ctx context.Context, req *pb.RangeRequest) (*pb.ResponseOp, error) {
	response, err := r.rangeKeys(ctx, req)
	if err != nil {
		return nil, err
	}
	return &pb.ResponseOp{Response: &pb.ResponseOp_ResponseRange{ResponseRange: response}}, nil
}

func (s *Store) applyTxn(req *pb.TxnRequest) (*pb.TxnResponse, error) {
	s.counts.Txns.Add(1)
	r := s.reading()
	response, err := s.plan(r, req)
	r.close()
	if err == nil && len(s.current.limits.all) > 0 {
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
			r := s.reading()
			answer, err := r.rangeOp(context.Background(), op.RequestRange)
			r.close()
			must(err)
			response.Responses[i] = answer
		case *pb.RequestOp_RequestPut:
			response.Responses[i] = &pb.ResponseOp{Response: &pb.ResponseOp_ResponsePut{ResponsePut: s.put(op.RequestPut)}}
		case *pb.RequestOp_RequestDeleteRange:
			response.Responses[i] = &pb.ResponseOp{Response: &pb.ResponseOp_ResponseDeleteRange{ResponseDeleteRange: s.deleteRange(op.RequestDeleteRange)}}
		case *pb.RequestOp_RequestTxn:
			s.execute(op.RequestTxn, response.Responses[i].GetResponseTxn())
		}
	}
}
