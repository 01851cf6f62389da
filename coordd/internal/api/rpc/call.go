package rpc

import (
	"context"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"

	"github.com/coordd/coordd/coordd/internal/api/admission"
	"github.com/coordd/coordd/coordd/internal/cluster/raftnode"
	"github.com/coordd/coordd/kvcore"
	"github.com/coordd/coordd/proto/coordv1"
	"github.com/coordd/coordd/proto/storeerr"
)

// All unary calls take the same steps:
//
//  1. The limiter admits the call or refuses it: package admission.
//  2. This member may answer now, and the caller may ask: accept, identity.go.
//  3. The service takes the request through the checks, and proposes or reads: checks.go.
//  4. The client gets the answer, and the call is counted: end.
//
// Most calls concern a single key, and wait only for the cluster. They take the steps without a goroutine: fastpath.go.

// unaryCall is a unary call from its admission to its answer.
type unaryCall struct {
	admission.Permit
	server  *Server
	method  *method
	request proto.Message
	times   raftnode.Timings // for the log of slow requests
}

// scope is the only value that this package adds to contexts. It cannot be an argument: it must pass the generated
// handlers of gRPC, etcd's client and the handlers of net/http.
type scope struct {
	identity *streamIdentity // nil: the metadata and the connection identify the caller
	call     *unaryCall      // nil within streams and long calls, whose requests may run in parallel
	caughtUp bool            // see CaughtUp
}

// CaughtUp marks the context of a call that has made a linearizable read. The member then has every write from before the
// call. So further reads for this call are linearizable too, without another round trip to the leader for each.
func CaughtUp(ctx context.Context) context.Context {
	s := scopeOf(ctx)
	s.caughtUp = true
	return s.in(ctx)
}

type scopeKey struct{}

func (sc scope) in(ctx context.Context) context.Context {
	return context.WithValue(ctx, scopeKey{}, sc)
}

func scopeOf(ctx context.Context) scope {
	sc, _ := ctx.Value(scopeKey{}).(scope)
	return sc
}

// TimesOf returns where a handler adds the time that it waits for the cluster.
func TimesOf(ctx context.Context) *raftnode.Timings {
	if c := scopeOf(ctx).call; c != nil {
		return &c.times
	}
	return new(raftnode.Timings)
}

// ReleasePermit ends the admission of a unary call that goes on to wait for other clients: that wait is no overload.
func ReleasePermit(ctx context.Context) { scopeOf(ctx).call.Release(true) }

// ReadIndex is Node.ReadIndex for a handler.
func (s *Server) ReadIndex(ctx context.Context) error {
	begin := time.Now()
	defer func() { TimesOf(ctx).ReadIndex += time.Since(begin) }()
	return s.Node.ReadIndex(ctx)
}

// unary is the interceptor of all calls that have a goroutine from the start.
func (s *Server) unary(ctx context.Context, req any, info *grpc.UnaryServerInfo, handler grpc.UnaryHandler) (any, error) {
	in, err := s.Admission.Acquire(ctx, info.FullMethod)
	if err != nil {
		return nil, err
	}
	m := s.methods[info.FullMethod]
	c := &unaryCall{Permit: in, server: s, method: m, request: m.prefix.add(req.(proto.Message))}
	c.begin(ctx)
	response, err := c.respond(ctx, handler)
	c.end(ctx, err)
	if err != nil {
		return nil, err
	}
	return m.prefix.remove(response.(proto.Message)), nil
}

// respond calls the handler if the call is accepted. Its errors are in wire form. Handlers may return a response with an
// error: the client gets only the error.
func (c *unaryCall) respond(ctx context.Context, handler grpc.UnaryHandler) (response any, err error) {
	ctx = scope{identity: scopeOf(ctx).identity, call: c}.in(ctx)
	err = c.server.accept(ctx, c.method, c.request, func() (err error) {
		response, err = handler(ctx, c.request)
		return err
	})
	return response, wireErrorOf(c.method.name, err)
}

func (c *unaryCall) begin(ctx context.Context) {
	c.method.started.Add(1)
	c.method.received.Add(1)
	c.server.clients.count(ctx, "unary")
}

// end counts a call that ended, and logs it if it was slow.
func (c *unaryCall) end(ctx context.Context, err error) {
	c.Release(ctx.Err() == nil)
	s, m := c.server, c.method
	took := time.Since(c.Start)
	m.end(err, took)
	if err == nil {
		m.sent.Add(1)
	}
	if s.SlowRequest > 0 && took >= s.SlowRequest && !m.waits {
		c.logSlow(err, took)
	}
}

// accept calls serve, unless this member may not answer the call now, or its caller may not make it. Meanwhile it counts a
// call that may last long, such as a stream or a wait for a lock. For a stream, the request is nil: it is not read yet.
func (s *Server) accept(ctx context.Context, m *method, request proto.Message, serve func() error) error {
	if !m.health {
		if err := s.awaitReady(ctx); err != nil {
			return err
		}
	}
	if !m.health && !s.Store.Auth().Enabled() && callerNeedsUsers(ctx) { // also for the calls that need no permission
		if err := s.RequireUsers(ctx); err != nil {
			return err
		}
	}
	r, _ := request.(*pb.RangeRequest)
	if err := s.serves(ctx, m.byLearner || r.GetSerializable(), m.data); err != nil {
		return err
	}
	switch request.(type) {
	case *pb.RangeRequest, *pb.PutRequest, *pb.DeleteRangeRequest, *pb.TxnRequest, *coordv1.FallbackRequest: // admission limits them
		return serve()
	}
	clientID := s.ClientID(ctx)
	if !s.Limits.Calls.Acquire(clientID, 1) {
		return raftnode.ErrTooManyRequests
	}
	defer s.Limits.Calls.Release(clientID, 1)
	switch {
	case m.admin:
		if _, err := s.Prepare(ctx, request, !needsNewestUsers(request)); err != nil {
			return err
		}
	case m.acquires:
		leave, ok := s.CountAcquisition(ctx)
		if !ok {
			return errTooManyStreams
		}
		defer leave()
	}
	return serve()
}

// needsNewestUsers reports whether a request is a change whose permission is not checked again when it is applied. So the
// newest users of the cluster must decide: this member may lag. MemberAdd and MemberRemove see to that themselves.
func needsNewestUsers(request proto.Message) bool {
	switch r := request.(type) {
	case *pb.MemberUpdateRequest, *pb.MemberPromoteRequest:
		return true
	case *pb.AlarmRequest:
		return r.GetAction() != pb.AlarmRequest_GET
	}
	return false
}

// These errors refuse a call before it has begun, so clients give it to another member. They have no details, because the
// caller is not authenticated.
var (
	errNotCaughtUp = status.Error(codes.Unavailable, storeerr.CatchingUpText)
	errLacksRoom   = status.Error(codes.Unavailable,
		storeerr.JoiningText+": it cannot catch up, because the disk has no room for a snapshot; its log names the next steps")
)

// awaitReady waits until this member may answer. Before it has caught up, it may not know a change of users that
// excludes the caller. A joining member refuses calls until then, because other members can answer. All others let
// calls wait. If there is no leader for some election timeouts, a machine that has served before answers from its own
// state, with the users that it knows.
func (s *Server) awaitReady(ctx context.Context) error {
	if s.isReady() {
		return nil
	}
	if s.LacksRoom() {
		return errLacksRoom
	}
	if s.Joins {
		return errNotCaughtUp
	}
	timeout := time.After(s.RequestTimeout)
	for !s.isReady() {
		select {
		case <-s.CaughtUp:
		case <-time.After(s.ElectionTimeout): // look again whether there is a leader
		case <-timeout:
			return errNotCaughtUp
		case <-s.Stopping.Done():
			return raftnode.ErrStopped
		case <-ctx.Done():
			return ctx.Err()
		}
	}
	return nil
}

// isReady reports whether this member may answer: see awaitReady.
func (s *Server) isReady() bool {
	select {
	case <-s.CaughtUp: // takes no lock
		return true
	default:
		return s.HasServed && s.stall.isLeaderless()
	}
}

// serves refuses what this member must not answer now: unless learners may answer it, or if it depends on data that may be corrupt. A
// learner that the cluster itself has added continues to serve the clients that it had as an observer.
func (s *Server) serves(ctx context.Context, byLearner, data bool) error {
	switch status := s.Node.Status(); {
	case status.Learner && !byLearner && !s.MemberRecord(s.MemberID).GetKept():
		return rpctypes.ErrGRPCNotSupportedForLearner
	case (status.Leader == 0 || s.stall.isLeaderless()) && RequiresLeader(ctx):
		return rpctypes.ErrGRPCNoLeader
	case data && status.Leader != 0 && s.LacksRoom(): // it would apply no write, and could answer no read
		return errLacksRoom
	case data && s.Store.Corrupt(s.MemberID):
		return kvcore.ErrCorrupt
	}
	return nil
}

// RequiresLeader reports whether the caller wants an error instead of waiting while there is no leader.
func RequiresLeader(ctx context.Context) bool {
	values := metadata.ValueFromIncomingContext(ctx, rpctypes.MetadataRequireLeaderKey)
	return len(values) > 0 && values[0] == rpctypes.MetadataHasLeader
}
