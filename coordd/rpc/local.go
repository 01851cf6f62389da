package rpc

import (
	"context"
	"errors"

	"github.com/coordd/coordd/kvcore"
	"github.com/coordd/coordd/kvcore/auth"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/peer"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"
)

// Conn returns a connection to this member's services for servers of other protocols in this process. Its calls are
// admitted, counted and checked like calls over gRPC. The caller's identity is in the metadata or the peer of a
// call's context.
func (s *Server) Conn() grpc.ClientConnInterface {
	return s.grpc.InProcess(s.grpc.Unary, s.grpc.Stream)
}

// InProcess returns a client of this member's KV service, whose calls are checked like calls over gRPC. They have the
// identity of user if users are enabled. If user is empty, they have the identity in the certificate of the context's
// peer. If onlyProven is set, calls for a peer without a verified certificate have no identity. The client stops with the
// server.
func (s *Server) InProcess(user string, onlyProven bool) *clientv3.Client {
	conn := s.grpc.InProcess(func(ctx context.Context, req any, info *grpc.UnaryServerInfo, handler grpc.UnaryHandler) (any, error) {
		_, outside := peer.FromContext(ctx)
		if _, proven := commonName(ctx); user != "" && (proven || !outside || !onlyProven) {
			ctx = scope{login: &login{named: true, user: user, member: true}}.in(ctx)
		}
		c := &unaryCall{server: s, method: s.methods[info.FullMethod], request: req.(proto.Message)}
		return c.answer(ctx, handler)
	}, nil)
	return kvClient(s.stopping, conn)
}

// kvClient returns a client that has only the KV service of a connection, until ctx ends.
func kvClient(ctx context.Context, conn grpc.ClientConnInterface) *clientv3.Client {
	c := clientv3.NewCtxClient(ctx)
	c.KV = clientv3.NewKVFromKVClient(pb.NewKVClient(conn), c)
	return c
}

// Permitted calls do if the caller of ctx may make every request in needs. KV requests that do makes with its context
// need no further permission. Permitted is for APIs other than v3: needs describes in v3 requests what such a request
// reads and changes.
//
// If users, roles or permissions change meanwhile, the requests of do fail without an effect, and Permitted starts
// again. It returns the error of do, or the refusal in wire form.
func (s *Server) Permitted(ctx context.Context, needs []proto.Message, do func(context.Context) error) error {
	for {
		table := s.Store.Auth()
		for _, r := range needs {
			_, err := s.prepare(ctx, r, true)
			if isRefusal(err) { // this member may not know the permission yet
				_, err = s.prepare(ctx, r, false)
			}
			if err != nil {
				return wireError(err)
			}
		}
		err := do(scope{login: &login{named: true, user: auth.Root, member: true, revision: table.Revision()}}.in(ctx))
		refused := errors.Is(rpctypes.Error(err), rpctypes.ErrAuthOldRevision) || errors.Is(rpctypes.Error(err), rpctypes.ErrUserEmpty)
		if !refused || s.Store.Auth() == table {
			return err
		}
	}
}

// clientFor returns a client of this member's own services for recipes that work on behalf of a client's call. Its
// requests have the permissions of the call's caller. It has no lease service: use the second result.
func (s *Server) clientFor(ctx context.Context) (*clientv3.Client, pb.LeaseClient) {
	as := asCaller(ctx)
	conn := s.grpc.InProcess(func(ctx context.Context, req any, _ *grpc.UnaryServerInfo, handler grpc.UnaryHandler) (any, error) {
		if ctx = as(ctx); !isRead(req) {
			// A write waits for its outcome even if the caller has gone: the outcome must be known to undo the write.
			ctx = context.WithoutCancel(ctx)
		}
		response, err := handler(ctx, req)
		return response, wireError(err)
	}, func(srv any, stream grpc.ServerStream, _ *grpc.StreamServerInfo, handler grpc.StreamHandler) error {
		uncounted := new(method)
		return wireError(handler(srv, &servedStream{ServerStream: stream, ctx: as(stream.Context()), method: uncounted}))
	})
	client := kvClient(context.WithoutCancel(ctx), conn)
	client.Watcher = clientv3.NewWatchFromWatchClient(localWatch{s, as}, client)
	return client, pb.NewLeaseClient(conn)
}

// asCaller returns a function that gives another context all that identifies the caller of ctx.
func asCaller(ctx context.Context) func(context.Context) context.Context {
	md, _ := metadata.FromIncomingContext(ctx)
	from, outside := peer.FromContext(ctx)
	long := scope{login: scopeOf(ctx).login}
	return func(other context.Context) context.Context {
		if outside {
			other = peer.NewContext(other, from)
		}
		return long.in(metadata.NewIncomingContext(other, md))
	}
}

// isRead reports whether a request of recipes changes nothing.
func isRead(req any) bool {
	switch r := req.(type) {
	case *pb.RangeRequest, *pb.LeaseLeasesRequest:
		return true
	case *pb.TxnRequest:
		return kvcore.IsReadOnly(r)
	}
	return false
}

// localWatch is a client of the Watch service in this process, with a caller's identity. Its streams have no
// goroutines, because waiting locks use many of them.
type localWatch struct {
	server *Server
	as     func(context.Context) context.Context // returns the context with the caller's identity
}

func (l localWatch) Watch(ctx context.Context, _ ...grpc.CallOption) (pb.Watch_WatchClient, error) {
	ctx = l.as(ctx)
	s := &localWatchStream{ctx: ctx, wake: make(chan struct{}, 1)}
	s.watchers = newWatchStream(ctx, l.server, s.push)
	s.watchers.poke, s.watchers.forget = s.poke, s.watchers.onChange(s.poke)
	// The client may stop without another Recv.
	context.AfterFunc(ctx, func() { s.watchers.end(ctx.Err()) })
	return s, nil
}

// localWatchStream is a watch stream with both ends in this process. It has no goroutine: Send handles the request,
// and Recv pulls the events. It reports no progress.
type localWatchStream struct {
	grpc.ClientStream // nil: there are no headers and trailers
	ctx               context.Context
	wake              chan struct{} // wakes Recv; capacity 1

	watchers *watchStream
	ready    []*pb.WatchResponse // for Recv; at most one per request, and those of one turn; guarded by watchers.turn
}

func (s *localWatchStream) Context() context.Context { return s.ctx }

// CloseSend does nothing: the stream ends with its context.
func (s *localWatchStream) CloseSend() error { return nil }

// Send does not wait for Recv: the client calls Send from the goroutine that handles received responses.
func (s *localWatchStream) Send(r *pb.WatchRequest) error {
	err := s.watchers.inTurn(func() error { return s.watchers.handle(r) })
	s.poke()
	return err
}

func (s *localWatchStream) poke() {
	select {
	case s.wake <- struct{}{}:
	default:
	}
}

// Recv must be called by one goroutine only.
func (s *localWatchStream) Recv() (r *pb.WatchResponse, err error) {
	for {
		err = s.watchers.inTurn(func() (err error) {
			if len(s.ready) == 0 {
				err = s.watchers.serveReady()
			}
			if err == nil && len(s.ready) > 0 {
				r, s.ready = s.ready[0], s.ready[1:]
			}
			return err
		})
		if err != nil {
			s.watchers.end(err)
		}
		if r != nil || err != nil {
			return r, err
		}
		select {
		case <-s.wake:
		case <-s.ctx.Done():
			return nil, s.ctx.Err()
		}
	}
}

// push ends the stream if a watch is refused. Otherwise, if several watches of a stream are refused at about the
// same time, etcd's client 3.7.3 may hang forever when it closes the stream.
func (s *localWatchStream) push(r *pb.WatchResponse) error {
	if r.Created && r.Canceled {
		return status.Error(codes.FailedPrecondition, r.CancelReason)
	}
	s.ready = append(s.ready, r)
	return nil
}
