package rpc

import (
	"context"
	"errors"
	"sync/atomic"
	"syscall"
	"time"

	"github.com/coordd/coordd/coordd/internal/cluster/raftnode"
	"github.com/coordd/coordd/coordd/internal/transport/grpcserver"
	"github.com/coordd/coordd/kvcore"
	"github.com/coordd/coordd/proto/coordv1"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc/metadata"
	"google.golang.org/protobuf/proto"
)

// registerFastPath lets the goroutines that read connections start the calls of the KV service, and fallbacks.
func (s *Server) registerFastPath() {
	for name, request := range map[string]func() proto.Message{
		pb.KV_Range_FullMethodName:       func() proto.Message { return new(pb.RangeRequest) },
		pb.KV_Put_FullMethodName:         func() proto.Message { return new(pb.PutRequest) },
		pb.KV_DeleteRange_FullMethodName: func() proto.Message { return new(pb.DeleteRangeRequest) },
		pb.KV_Txn_FullMethodName:         func() proto.Message { return new(pb.TxnRequest) },

		coordv1.Fallbacks_Commit_FullMethodName: func() proto.Message { return new(coordv1.FallbackRequest) },
	} {
		m := s.methods[name]
		s.GRPC.SetFastHandler(name, func(client *grpcserver.Call, encoded []byte) {
			in, err := s.Admission.Acquire(client, name)
			if err != nil {
				client.Respond(nil, err)
				return
			}
			r := request()
			if err := s.GRPC.Decode(encoded, r); err != nil {
				in.Release(false)
				client.Respond(nil, err)
				return
			}
			c := &fastCall{unaryCall: unaryCall{Permit: in, server: s, method: m, request: r}, client: client}
			c.begin(client)
			c.start()
		})
	}
}

// fastCall is a call that no goroutine waits for. Only one goroutine at a time takes it further.
type fastCall struct {
	unaryCall
	client  *grpcserver.Call
	op      operation
	outcome kvcore.Result // of the last wait for the cluster
}

// start answers a read of one key, or proposes a write. Other reads may take long.
func (c *fastCall) start() {
	c.op = writeOf(c.client, c.request)
	long := false
	switch r := c.request.(type) {
	case *pb.RangeRequest:
		c.op.reads, c.op.serializable = true, r.Serializable
		long = len(r.RangeEnd) > 0 || c.server.cold.isCold(c.Start)
	case *pb.TxnRequest:
		long = kvcore.IsReadOnly(r)
	}
	if long {
		c.wait()
	} else {
		c.proceed()
	}
}

// wait answers the call in a goroutine.
func (c *fastCall) wait() {
	c.client.Run(func(ctx context.Context) (any, error) {
		response, err := c.respond(ctx, c.handle)
		c.end(ctx, err)
		return response, err
	})
}

// handle is the handler of these methods.
func (c *fastCall) handle(ctx context.Context, _ any) (any, error) {
	if refusal := c.op.refusal; refusal != nil {
		response, err := c.server.commitFromReserve(new(writeOf(ctx, c.request)), refusal)
		if err == nil {
			c.server.fill(response.(HeaderResponse).GetHeader())
		}
		return response, err
	}
	switch r := c.request.(type) {
	case *pb.RangeRequest:
		return c.server.ServeRange(ctx, r)
	case *pb.TxnRequest:
		return c.server.ServeTxn(ctx, r)
	}
	return Propose[HeaderResponse](ctx, c.server, c.request)
}

// proceed takes the call as far as possible without waiting. If it needs the cluster, it continues in Answer.
func (c *fastCall) proceed() {
	s := c.server
	wait, err := s.examine(&c.op)
	switch {
	case errors.Is(err, errNotCurrent) && s.Node.KnowsAll():
		c.op.current = true
		c.proceed()
		return
	case errors.Is(err, errNotCurrent):
		err = s.Node.ReadIndexThen(c.client, c)
	case wait != nil:
		c.wait()
		return
	case err != nil:
	case !c.op.reads:
		var command proto.Message
		if command, err = s.command(&c.op); err == nil {
			err = s.Node.ProposeThen(c.client, command, c)
		}
	default:
		c.read()
		return
	}
	if err != nil {
		c.finish(nil, err)
	}
}

// Answer and Flush make the call a [raftnode.Waiter]. A write that succeeded is answered here. Any other call
// continues among the tasks of its connection, so that connections share the CPUs.
func (c *fastCall) Answer(r kvcore.Result, times *raftnode.Timings) {
	if r.Err == nil && r.Response != nil {
		if err := c.server.confirmDenial(&c.op); err != nil {
			r = kvcore.Result{Err: err}
		}
	}

	c.outcome, c.times = r, *times
	if r.Err == nil && r.Response != nil {
		c.proceedAfter()
		return
	}
	c.client.NewTask(c.proceedAfter).Queue()
}

func (c *fastCall) Flush() { c.client.Flush() }

func (c *fastCall) proceedAfter() {
	pending, isPending := c.outcome.Response.(*kvcore.Pending)
	switch r := c.outcome; {
	case isPending:
		c.answerLarge(pending)
	case r.Err == nil && r.Response == nil: // a read index
		c.op.current = true
		c.proceed()
	case c.server.isOutdated(&c.op, r.Err):
		c.proceed()
	case r.Err != nil:
		c.finish(nil, r.Err)
	default:
		c.server.fill(r.Response.(HeaderResponse).GetHeader())
		if !c.server.Node.Status().IsLeader() {
			_ = c.client.SetTrailer(metadata.Pairs(coordv1.ForwardedTrailer, "true")) // never fails
		}
		c.finish(r.Response, nil)
	}
}

// answerLarge answers a write that has read much, in a goroutine.
func (c *fastCall) answerLarge(pending *kvcore.Pending) {
	c.client.Run(func(ctx context.Context) (any, error) {
		response, err := load(scope{call: &c.unaryCall}.in(ctx), c.op.request, pending)
		if err == nil {
			c.server.fill(response.(HeaderResponse).GetHeader())
		}
		err = wireErrorOf(c.method.name, err)
		c.end(ctx, err)
		return response, err
	})
}

// read reads one key.
func (c *fastCall) read() {
	s := c.server
	began := time.Now()
	if s.cold.isCold(began) {
		c.wait()
		return
	}
	var response *pb.RangeResponse
	err := c.readWithinBudget(&c.client.Reply, func(options kvcore.ReadOptions) (_ proto.Message, err error) {
		response, err = s.ReadRange(c.client, c.request.(*pb.RangeRequest), options)
		return response, err
	})
	s.cold.note(began, time.Now())
	switch {
	case errors.Is(err, grpcserver.ErrNoMemory):
		c.wait()
	case s.Store.Auth() != c.op.users: // data must not be newer than the permission to read them
		c.proceed()
	default:
		c.finish(response, err)
	}
}

// finish answers the call, unless it gets a second try from the reserve.
func (c *fastCall) finish(response proto.Message, err error) {
	if c.op.mayUseReserve(err) {
		c.op.refusal = err
		c.wait()
		return
	}
	err = wireErrorOf(c.method.name, err)
	c.end(c.client, err)
	c.client.Respond(response, err)
}

const (
	// slowRead is the shortest time of a read that may have waited for the disk. Other reads of one key take this
	// long only if the CPU is busy.
	slowRead = time.Millisecond
	// coldTime is how long reads use their own goroutines after a read from the disk.
	coldTime = 100 * time.Millisecond
)

// coldPages remembers that a key was read from the disk. Further reads from the disk must not delay their
// connections.
type coldPages struct {
	until  atomic.Int64 // in nanoseconds since 1970
	faults atomic.Int64 // major page faults of this process at the last slow read
}

func (c *coldPages) isCold(now time.Time) bool { return now.UnixNano() < c.until.Load() }

// note gets the times of a read.
func (c *coldPages) note(began, ended time.Time) {
	var usage syscall.Rusage
	if ended.Sub(began) < slowRead || syscall.Getrusage(syscall.RUSAGE_SELF, &usage) != nil {
		return
	}
	if faults := int64(usage.Majflt); c.faults.Swap(faults) != faults {
		c.until.Store(ended.Add(coldTime).UnixNano())
	}
}
