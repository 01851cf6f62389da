package rpc

import (
	"context"
	"errors"
	"math"
	"slices"

	"github.com/coordd/coordd/coordd/raftnode"
	"github.com/coordd/coordd/kvcore"
	"github.com/coordd/coordd/kvcore/auth"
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

type headed interface {
	proto.Message
	GetHeader() *pb.ResponseHeader
}

// propose commits a write and completes the header of the response. A refused write has changed nothing.
func propose[R headed](ctx context.Context, s *Server, r proto.Message) (response R, err error) {
	m, err := s.commit(&operation{ctx: ctx, request: r})
	if err != nil {
		return response, err
	}
	response = m.(R)
	s.fill(response.GetHeader())
	return response, nil
}

// commit takes a write through the checks and replicates it.
func (s *Server) commit(o *operation) (response proto.Message, err error) {
	for {
		if err := s.pass(o); err != nil {
			return nil, err
		}
		command, err := o.command()
		if err != nil {
			return nil, err
		}
		response, err = s.Node.Propose(o.ctx, command)
		if !s.isOutdated(o, err) {
			return response, err
		}
	}
}

func (s *etcdServer) Range(ctx context.Context, r *pb.RangeRequest) (response *pb.RangeResponse, err error) {
	err = s.read(ctx, r, r.GetSerializable(), func() (err error) {
		response, err = s.readRange(ctx, r, readOptionsOf(ctx))
		return err
	})
	return response, err
}

func (s *etcdServer) Txn(ctx context.Context, r *pb.TxnRequest) (response *pb.TxnResponse, err error) {
	if !kvcore.IsReadOnly(r) {
		return propose[*pb.TxnResponse](ctx, s.Server, r)
	}
	err = s.read(ctx, r, isSerializable(r), func() (err error) {
		if response, err = s.Store.Txn(ctx, r, readOptionsOf(ctx)); err == nil {
			s.fill(response.Header)
		}
		return err
	})
	return response, err
}

// read calls read if the caller may make the request. If users or roles change meanwhile, it checks the permission
// again: data must not be newer than the permission to read them.
func (s *Server) read(ctx context.Context, r proto.Message, serializable bool, read func() error) error {
	table, err := s.prepare(ctx, r, serializable)
	if err != nil {
		return err
	}
	if err := read(); err != nil {
		return err
	}
	_, err = s.permitAgain(ctx, r, table)
	return err
}

// prepare takes a request that changes no data through the checks. Unless it is serializable, this member has then applied
// every write that was acknowledged before. prepare returns the users and roles that decided about the permission.
func (s *Server) prepare(ctx context.Context, r proto.Message, serializable bool) (*auth.Table, error) {
	o := operation{ctx: ctx, request: r, reads: true, serializable: serializable, users: s.Store.Auth()}
	err := s.pass(&o)
	return o.users, err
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
	if ctx.Err() != nil {
		return context.Cause(ctx)
	}
	return err
}

func (s *etcdServer) RangeStream(r *pb.RangeRequest, stream pb.KV_RangeStreamServer) error {
	switch {
	case r.GetSortOrder() != pb.RangeRequest_NONE && (r.GetSortOrder() != pb.RangeRequest_ASCEND || r.GetSortTarget() != pb.RangeRequest_KEY):
		return status.Error(codes.Unimplemented, "RangeStream does not support custom sort orders")
	case r.GetMinModRevision() != 0, r.GetMaxModRevision() != 0, r.GetMinCreateRevision() != 0, r.GetMaxCreateRevision() != 0:
		return status.Error(codes.Unimplemented, "RangeStream does not support revision filters")
	}
	table, err := s.prepare(stream.Context(), r, r.GetSerializable())
	if err != nil {
		return err
	}
	return s.sendChunks(r, table, stream)
}

// sendChunks answers with as many messages as necessary, all at the revision of the first. The caller has checked the
// request with table. If users or roles change, sendChunks checks it again. Only the last message has header, more
// and count.
func (s *etcdServer) sendChunks(r *pb.RangeRequest, table *auth.Table, stream pb.KV_RangeStreamServer) error {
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
		options.Budget = s.chunkBudget(keys)
		response, err := s.readRange(ctx, chunk, options)
		if errors.Is(err, errLargeChunk) {
			keys = (keys + 3) / 4 // values are larger than in the chunks before
			continue
		}
		if err != nil {
			return err
		}
		if table, err = s.permitAgain(ctx, r, table); err != nil {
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

// chunkBudget bounds the memory of a chunk, unless the chunk has one key.
func (s *etcdServer) chunkBudget(keys int64) *kvcore.Budget {
	if keys == 1 {
		return nil
	}
	left := 2 * s.MaxRequestBytes
	return kvcore.NewBudget(func(bytes int) error {
		if left -= bytes; left < 0 {
			return errLargeChunk
		}
		return nil
	})
}

// checkParts refuses a transaction with too many parts before it is decoded.
func (s *Server) checkParts(request []byte, into any) error {
	if _, ok := into.(*pb.TxnRequest); !ok {
		return nil
	}
	return kvcore.CheckParts(request, s.MaxTxnOps)
}
