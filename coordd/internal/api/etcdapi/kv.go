package etcdapi

import (
	"context"
	"errors"
	"math"
	"slices"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"

	"github.com/coordd/coordd/coordd/internal/api/rpc"
	"github.com/coordd/coordd/coordd/internal/cluster/raftnode"
	"github.com/coordd/coordd/kvcore"
)

func (s *Services) Put(ctx context.Context, r *pb.PutRequest) (*pb.PutResponse, error) {
	return rpc.Propose[*pb.PutResponse](ctx, s.Server, r)
}

func (s *Services) DeleteRange(ctx context.Context, r *pb.DeleteRangeRequest) (*pb.DeleteRangeResponse, error) {
	return rpc.Propose[*pb.DeleteRangeResponse](ctx, s.Server, r)
}

func (s *Services) Range(ctx context.Context, r *pb.RangeRequest) (*pb.RangeResponse, error) {
	return s.ServeRange(ctx, r)
}

func (s *Services) Txn(ctx context.Context, r *pb.TxnRequest) (*pb.TxnResponse, error) {
	return s.ServeTxn(ctx, r)
}

func (s *Services) Compact(ctx context.Context, r *pb.CompactionRequest) (*pb.CompactionResponse, error) {
	response, err := rpc.Propose[*pb.CompactionResponse](ctx, s.Server, r)
	if err == nil && r.GetPhysical() {
		err = s.awaitCompaction(ctx, r.GetRevision())
	}
	return response, err
}

// awaitCompaction returns when the compacted revisions are deleted from this member's backend.
func (s *Services) awaitCompaction(ctx context.Context, revision int64) error {
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	defer context.AfterFunc(s.Stopping, func() { cancel(raftnode.ErrStopped) })()
	err := s.Store.AwaitCompaction(ctx, revision)
	if err == nil {
		err = s.Node.AwaitFlush(ctx)
	}
	if ctx.Err() != nil {
		return context.Cause(ctx)
	}
	return err
}

func (s *Services) RangeStream(r *pb.RangeRequest, stream pb.KV_RangeStreamServer) error {
	switch {
	case r.GetSortOrder() != pb.RangeRequest_NONE && (r.GetSortOrder() != pb.RangeRequest_ASCEND || r.GetSortTarget() != pb.RangeRequest_KEY):
		return status.Error(codes.Unimplemented, "RangeStream does not support custom sort orders")
	case r.GetMinModRevision() != 0, r.GetMaxModRevision() != 0, r.GetMinCreateRevision() != 0, r.GetMaxCreateRevision() != 0:
		return status.Error(codes.Unimplemented, "RangeStream does not support revision filters")
	}
	if _, err := s.Prepare(stream.Context(), r, r.GetSerializable()); err != nil {
		return err
	}
	return s.sendChunks(r, stream)
}

// sendChunks answers with as many messages as necessary, all at the revision of the first. Only the last message has
// header, more and count.
func (s *Services) sendChunks(r *pb.RangeRequest, stream pb.KV_RangeStreamServer) error {
	left := r.GetLimit()
	if left <= 0 {
		left = math.MaxInt64
	}
	chunk := proto.CloneOf(r)
	chunk.SortTarget = pb.RangeRequest_KEY // the request has no order: chunks continue by key
	keys := int64(10)                      // in the first message
	var header *pb.ResponseHeader
	var count int64
	var options kvcore.ReadOptions
	ctx := stream.Context()
	for {
		chunk.Limit = min(keys, left)
		if options.Budget = nil; keys > 1 {
			options.Budget = rpc.BudgetOf(2*s.MaxRequestBytes, rpc.ErrLargeChunk)
		}
		response, err := s.ReadRange(ctx, chunk, options)
		if errors.Is(err, rpc.ErrLargeChunk) {
			keys = (keys + 3) / 4 // values are larger than in the chunks before
			continue
		}
		if err == nil {
			_, _, err = s.Authorize(ctx, r) // data must not be newer than the permission to read them
		}
		if err != nil {
			return err
		}
		if header == nil {
			header, count = response.Header, response.Count
			options.Uncounted = true
			if chunk.Revision <= 0 {
				chunk.Revision = header.Revision
			}
		}
		left -= int64(len(response.Kvs))
		last := !response.More || left == 0 || len(response.Kvs) == 0
		size := proto.Size(response)
		response.Header, response.Count = nil, 0
		if last {
			response.Header, response.Count = header, count
		} else {
			response.More = false
			chunk.Key = append(slices.Clone(response.Kvs[len(response.Kvs)-1].Key), 0)
		}
		if err := stream.Send(&pb.RangeStreamResponse{RangeResponse: response}); err != nil || last {
			return err
		}
		if size < s.MaxRequestBytes/2 {
			keys *= 2
		}
	}
}
