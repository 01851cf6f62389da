package rpc

import (
	"context"
	"errors"
	"slices"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/protobuf/proto"

	"github.com/coordd/coordd/coordd/internal/cluster/raftnode"
	"github.com/coordd/coordd/coordd/internal/transport/grpcserver"
	"github.com/coordd/coordd/kvcore"
)

// ServeRange answers a Range request for the caller of ctx.
func (s *Server) ServeRange(ctx context.Context, r *pb.RangeRequest) (*pb.RangeResponse, error) {
	return Query(ctx, s, r, r.GetSerializable(), func(options kvcore.ReadOptions) (*pb.RangeResponse, error) {
		return s.ReadRange(ctx, r, options)
	})
}

// ServeTxn answers a Txn request for the caller of ctx.
func (s *Server) ServeTxn(ctx context.Context, r *pb.TxnRequest) (*pb.TxnResponse, error) {
	if !kvcore.IsReadOnly(r) {
		return Propose[*pb.TxnResponse](ctx, s, r)
	}
	return Query(ctx, s, r, isSerializable(r), func(options kvcore.ReadOptions) (*pb.TxnResponse, error) {
		response, err := s.Store.Txn(ctx, r, options)
		if err == nil {
			s.fill(response.Header)
		}
		return response, err
	})
}

// ReadRange reads keys from the store, without any check.
func (s *Server) ReadRange(ctx context.Context, r *pb.RangeRequest, options kvcore.ReadOptions) (*pb.RangeResponse, error) {
	begin := time.Now()
	response, err := s.Store.RangeWith(ctx, r, options)
	s.rangeTimes[err == nil].Observe(time.Since(begin).Seconds())
	if err != nil {
		return nil, err
	}
	s.fill(response.Header)
	return response, nil
}

// Query is Server.Read for a response that may be large. That reserves memory until the client has received it. If no
// memory is free, because clients have not read earlier responses, the call waits for memory and then reads again. A
// waiting call holds no permit of the limiter, but counts toward its user's share.
func Query[R proto.Message](ctx context.Context, s *Server, r proto.Message, serializable bool, read func(kvcore.ReadOptions) (R, error)) (response R, err error) {
	attempt := func(options kvcore.ReadOptions) (proto.Message, error) {
		err := s.Read(ctx, r, serializable || scopeOf(ctx).caughtUp, func() (err error) {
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
	if err = c.readWithinBudget(reply, attempt); !errors.Is(err, grpcserver.ErrNoMemory) {
		return response, err
	}
	var none R
	response = none // nothing counts its memory while the call waits
	clientID := s.ClientID(ctx)
	if !s.Limits.Calls.Acquire(clientID, 1) {
		return response, raftnode.ErrTooManyRequests
	}
	defer s.Limits.Calls.Release(clientID, 1)
	c.Release(false)
	err = reply.InTurn(ctx, func() error { return c.readWithinBudget(reply, attempt) })
	return response, err
}

// load completes the response to a write, as Query does for a read. The write has succeeded, so no limit may refuse the call
// now: it keeps its permit while it waits for memory.
func load(ctx context.Context, r proto.Message, pending *kvcore.Pending) (proto.Message, error) {
	c := scopeOf(ctx).call
	if c == nil || payloadOf(c.request) != r {
		return pending.Load(kvcore.ReadOptions{})
	}
	reply := grpcserver.ReplyOf(ctx)
	attempt := func() error { return c.readWithinBudget(reply, pending.Load) }
	err := attempt()
	if errors.Is(err, grpcserver.ErrNoMemory) {
		err = reply.InTurn(ctx, attempt)
	}
	if err != nil {
		return nil, err
	}
	return pending.Message, nil
}

// readWithinBudget reserves memory for the response while it reads. A read of many keys produces
// an encoded response for a gRPC client.
func (c *unaryCall) readWithinBudget(reply *grpcserver.Reply, read func(kvcore.ReadOptions) (proto.Message, error)) error {
	var options kvcore.ReadOptions
	reserved := 0
	if r, ok := c.request.(*pb.RangeRequest); !ok || !r.CountOnly {
		options.Budget = kvcore.NewBudget(func(bytes int) error {
			reserved += bytes
			return reply.Reserve(bytes)
		})
		if isMany := !ok || len(r.RangeEnd) > 0; isMany && reply.Encodes() && c.server.Namespace == "" { // only decoded keys can lose the prefix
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

// ErrLargeChunk is for a budget whose reader tries again with fewer keys.
var ErrLargeChunk = errors.New("rpc: large chunk")

// BudgetOf returns a budget that fails with an error when more than the given bytes are spent.
func BudgetOf(left int, exceeded error) *kvcore.Budget {
	return kvcore.NewBudget(func(bytes int) error {
		if left -= bytes; left < 0 {
			return exceeded
		}
		return nil
	})
}
