package rpc

import (
	"cmp"
	"context"
	"errors"
	"math"
	"slices"
	"time"

	"github.com/coordd/coordd/coordd/internal/cluster/raftnode"
	"github.com/coordd/coordd/coordd/internal/transport/grpcserver"
	"github.com/coordd/coordd/kvcore"
	"github.com/coordd/coordd/proto/coordv1"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"
)

func (s *etcdServer) Put(ctx context.Context, r *pb.PutRequest) (*pb.PutResponse, error) {
	return propose[*pb.PutResponse](ctx, s.Server, r)
}

func (s *etcdServer) DeleteRange(ctx context.Context, r *pb.DeleteRangeRequest) (*pb.DeleteRangeResponse, error) {
	return propose[*pb.DeleteRangeResponse](ctx, s.Server, r)
}

func (s *etcdServer) Range(ctx context.Context, r *pb.RangeRequest) (*pb.RangeResponse, error) {
	return query(ctx, s.Server, r, r.GetSerializable(), func(options kvcore.ReadOptions) (*pb.RangeResponse, error) {
		return s.readRange(ctx, r, options)
	})
}

func (s *Server) readRange(ctx context.Context, r *pb.RangeRequest, options kvcore.ReadOptions) (*pb.RangeResponse, error) {
	begin := time.Now()
	response, err := s.Store.RangeWith(ctx, r, options)
	s.rangeTimes[err == nil].Observe(time.Since(begin).Seconds())
	if err != nil {
		return nil, err
	}
	s.fill(response.Header)
	return response, nil
}

func (s *etcdServer) Txn(ctx context.Context, r *pb.TxnRequest) (*pb.TxnResponse, error) {
	if !kvcore.IsReadOnly(r) {
		return propose[*pb.TxnResponse](ctx, s.Server, r)
	}
	return query(ctx, s.Server, r, isSerializable(r), func(options kvcore.ReadOptions) (*pb.TxnResponse, error) {
		response, err := s.Store.Txn(ctx, r, options)
		if err == nil {
			s.fill(response.Header)
		}
		return response, err
	})
}

// query is Server.read for a response that may be large. That reserves memory until the client has received it. If no
// memory is free, because clients have not read earlier responses, the call waits for memory and then reads again. A
// waiting call holds no place in the gate, but counts toward its user's share. Reads in a transaction that writes are not
// bounded: they run when the log is applied.
func query[R proto.Message](ctx context.Context, s *Server, r proto.Message, serializable bool, read func(kvcore.ReadOptions) (R, error)) (response R, err error) {
	attempt := func(options kvcore.ReadOptions) (proto.Message, error) {
		err := s.read(ctx, r, serializable, func() (err error) {
			response, err = read(options)
			return err
		})
		return response, err
	}
	c := scopeOf(ctx).call
	if c == nil || c.request != r { // a handler reads for itself, and no client gets the response
		_, err = attempt(kvcore.ReadOptions{})
		return response, err
	}
	reply := grpcserver.ReplyOf(ctx)
	if err = c.inRoom(reply, attempt); !errors.Is(err, grpcserver.ErrNoRoom) {
		return response, err
	}
	whose := s.ShareOf(ctx)
	if !s.Limits.Calls.Take(whose, 1) {
		return response, raftnode.ErrTooManyRequests
	}
	defer s.Limits.Calls.GiveBack(whose, 1)
	c.leave(false)
	err = reply.InTurn(ctx, func() error { return c.inRoom(reply, attempt) })
	return response, err
}

// inRoom reads, and reserves memory for the response. A read of many keys reserves memory while it reads, and produces
// an encoded response for a gRPC client.
func (c *unaryCall) inRoom(reply *grpcserver.Reply, read func(kvcore.ReadOptions) (proto.Message, error)) error {
	var options kvcore.ReadOptions
	reserved := 0
	if r, ok := c.request.(*pb.RangeRequest); !ok || len(r.RangeEnd) > 0 && !r.CountOnly {
		options.Budget = kvcore.NewBudget(func(bytes int) error {
			reserved += bytes
			return reply.Reserve(bytes)
		})
		if reply.Encodes() && c.server.Namespace == "" { // only decoded keys can lose the prefix
			options.Buffer = grpcserver.Buffer
		}
	}
	response, err := read(options)
	if err != nil {
		return err
	}
	return reserve(reply, response, reserved)
}

// smallBytes is the size from which responses are counted.
const smallBytes = 4 << 10

// reserve reserves the memory for a response that is not reserved yet.
func reserve(reply *grpcserver.Reply, response proto.Message, reserved int) error {
	if r, ok := response.(*pb.RangeResponse); ok && len(r.Kvs) == 1 && len(r.Kvs[0].Key)+len(r.Kvs[0].Value) < smallBytes/2 {
		return nil // the most frequent kind is not measured
	}
	if size := proto.Size(response); size >= smallBytes && size > reserved {
		return reply.Reserve(size - reserved)
	}
	return nil
}

// isSerializable reports whether all operations of a transaction are serializable ranges. A transaction with compares
// alone is not serializable: its client did not ask for a stale answer.
func isSerializable(r *pb.TxnRequest) bool {
	ops := slices.Concat(r.GetSuccess(), r.GetFailure())
	return len(ops) > 0 && !slices.ContainsFunc(ops, func(op *pb.RequestOp) bool { return !op.GetRequestRange().GetSerializable() })
}

func (s *etcdServer) Compact(ctx context.Context, r *pb.CompactionRequest) (*pb.CompactionResponse, error) {
	response, err := propose[*pb.CompactionResponse](ctx, s.Server, r)
	if err == nil && r.GetPhysical() {
		err = s.awaitCompaction(ctx, r.GetRevision())
	}
	return response, err
}

// awaitCompaction returns when the compacted revisions are deleted from this member's backend.
func (s *Server) awaitCompaction(ctx context.Context, revision int64) error {
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	defer context.AfterFunc(s.stopping, func() { cancel(raftnode.ErrStopped) })()
	err := s.Store.AwaitCompaction(ctx, revision)
	if err == nil {
		err = s.Node.AwaitFlush(ctx)
	}
	return cmp.Or(context.Cause(ctx), err)
}

func (s *etcdServer) RangeStream(r *pb.RangeRequest, stream pb.KV_RangeStreamServer) error {
	switch {
	case r.GetSortOrder() != pb.RangeRequest_NONE && (r.GetSortOrder() != pb.RangeRequest_ASCEND || r.GetSortTarget() != pb.RangeRequest_KEY):
		return status.Error(codes.Unimplemented, "RangeStream does not support custom sort orders")
	case r.GetMinModRevision() != 0, r.GetMaxModRevision() != 0, r.GetMinCreateRevision() != 0, r.GetMaxCreateRevision() != 0:
		return status.Error(codes.Unimplemented, "RangeStream does not support revision filters")
	}
	if _, err := s.prepare(stream.Context(), r, r.GetSerializable()); err != nil {
		return err
	}
	return s.sendChunks(r, stream)
}

// sendChunks answers with as many messages as necessary, all at the revision of the first. Only the last message has
// header, more and count.
func (s *etcdServer) sendChunks(r *pb.RangeRequest, stream pb.KV_RangeStreamServer) error {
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
			options.Budget = budgetOf(2*s.MaxRequestBytes, errLargeChunk)
		}
		response, err := s.readRange(ctx, chunk, options)
		if errors.Is(err, errLargeChunk) {
			keys = (keys + 3) / 4 // values are larger than in the chunks before
			continue
		}
		if err == nil {
			_, _, err = s.authorize(ctx, r) // data must not be newer than the permission to read them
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

var errLargeChunk = errors.New("rpc: large chunk")

// budgetOf returns a budget that fails with an error when more than the given bytes are spent.
func budgetOf(left int, exceeded error) *kvcore.Budget {
	return kvcore.NewBudget(func(bytes int) error {
		if left -= bytes; left < 0 {
			return exceeded
		}
		return nil
	})
}

// checkParts refuses a request with too many parts before it is decoded.
func (s *Server) checkParts(request []byte, into any) error {
	switch into.(type) {
	case *pb.TxnRequest:
		return kvcore.CheckParts(request, s.MaxTxnOps)
	case *coordv1.RestoreRequest:
		return checkRestoreParts(request)
	}
	return nil
}
