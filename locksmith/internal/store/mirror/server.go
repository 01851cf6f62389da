package mirror

import (
	"cmp"
	"context"
	"slices"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/mvccpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"

	"github.com/coordd/coordd/proto/storeerr"
)

var errUnsupported = status.Error(codes.Unimplemented, "mirror: a copy serves only plain reads")

// server answers the transactions of a mirror's client. So the code that reads the store reads a copy unchanged.
type server struct {
	pb.KVClient // nil: locksmith sends only transactions
	mirror      *Mirror
}

// Txn executes reads. If the store cannot list a range at the revision of the copy, the copy first moves to the present.
func (s server) Txn(ctx context.Context, request *pb.TxnRequest, _ ...grpc.CallOption) (*pb.TxnResponse, error) {
	if s.mirror.feed == nil {
		if err := s.mirror.verify(ctx); err != nil {
			return nil, err
		}
	}
	for {
		revision := s.mirror.revision
		resp, err := s.readAll(ctx, request)
		if !storeerr.Is(err, rpctypes.ErrCompacted) && !storeerr.Is(err, rpctypes.ErrFutureRev) {
			return resp, err
		}
		if err := s.mirror.verify(ctx); err != nil {
			return nil, err
		}
		namesRevision := slices.ContainsFunc(request.Success, func(op *pb.RequestOp) bool { return op.GetRequestRange().GetRevision() != 0 })
		if namesRevision || s.mirror.revision == revision {
			return nil, rpctypes.ErrCompacted
		}
	}
}

func (s server) readAll(ctx context.Context, request *pb.TxnRequest) (*pb.TxnResponse, error) {
	if len(request.Compare) > 0 {
		return nil, errUnsupported
	}
	resp := &pb.TxnResponse{Header: &pb.ResponseHeader{ClusterId: s.mirror.cluster, Revision: s.mirror.revision}, Succeeded: true}
	for _, op := range request.Success {
		answer, err := s.read(ctx, op.GetRequestRange())
		if err != nil {
			return nil, err
		}
		resp.Responses = append(resp.Responses, &pb.ResponseOp{Response: &pb.ResponseOp_ResponseRange{ResponseRange: answer}})
	}
	return resp, nil
}

func (s server) read(ctx context.Context, r *pb.RangeRequest) (*pb.RangeResponse, error) {
	if !isSupported(r) {
		return nil, errUnsupported
	}
	if r.Revision != 0 && r.Revision != s.mirror.revision {
		return nil, rpctypes.ErrCompacted
	}
	kvs, err := s.mirror.get(ctx, string(r.Key), cmp.Or(string(r.RangeEnd), successor(r.Key)))
	if err != nil {
		return nil, err
	}
	answer := &pb.RangeResponse{Count: int64(len(kvs))}
	if r.CountOnly {
		return answer, nil
	}
	answer.Kvs = slices.Clone(kvs)
	if isNewestFirst(r) {
		slices.SortStableFunc(answer.Kvs, func(a, b *mvccpb.KeyValue) int { return cmp.Compare(b.ModRevision, a.ModRevision) })
	}
	if r.Limit > 0 && r.Limit < answer.Count {
		answer.Kvs, answer.More = answer.Kvs[:r.Limit], true
	}
	return answer, nil
}

// isSupported reports whether r is a read that has only the options which read knows.
func isSupported(r *pb.RangeRequest) bool {
	if r == nil {
		return false
	}
	known := &pb.RangeRequest{Key: r.Key, RangeEnd: r.RangeEnd, Limit: r.Limit, Revision: r.Revision, CountOnly: r.CountOnly}
	if isNewestFirst(r) {
		known.SortTarget, known.SortOrder = r.SortTarget, r.SortOrder
	}
	return proto.Equal(r, known)
}

func isNewestFirst(r *pb.RangeRequest) bool {
	return r.SortTarget == pb.RangeRequest_MOD && r.SortOrder == pb.RangeRequest_DESCEND
}
