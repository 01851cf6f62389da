package rpc

import (
	"context"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"
	"google.golang.org/grpc"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/peer"
	"google.golang.org/protobuf/proto"

	"github.com/coordd/coordd/kvcore"
	"github.com/coordd/coordd/kvcore/auth"
	"github.com/coordd/coordd/proto/coordv1"
	"github.com/coordd/coordd/proto/storeerr"
)

// Conn returns a connection to this member's services for servers of other protocols in this process. Its calls are
// admitted, counted and checked like calls over gRPC. The caller's identity is in the metadata or the peer of a
// call's context.
func (s *Server) Conn() grpc.ClientConnInterface {
	return s.GRPC.InProcess(s.GRPC.Unary, s.GRPC.Stream)
}

// InProcess returns a client of this member's KV service, whose calls are checked like calls over gRPC. They have the
// identity of user if users are enabled. If user is empty, they have the identity in the certificate of the context's
// peer. If onlyProven is set, calls for a peer without a commonName do not act as user. The client stops with the server.
func (s *Server) InProcess(user string, onlyProven bool) *clientv3.Client {
	return KVClient(s.Stopping, s.connAs(user, onlyProven))
}

// InProcessWithMembers is InProcess with a Cluster that is also a [coordv1.MembersClient]. The client cannot dial the
// other members, so it learns their state from this member.
func (s *Server) InProcessWithMembers(user string, onlyProven bool) *clientv3.Client {
	conn := s.connAs(user, onlyProven)
	c := KVClient(s.Stopping, conn)
	c.Cluster = struct {
		clientv3.Cluster
		coordv1.MembersClient
	}{clientv3.NewClusterFromClusterClient(pb.NewClusterClient(conn), c), coordv1.NewMembersClient(conn)}
	return c
}

// connAs returns the connection of a client of InProcess.
func (s *Server) connAs(user string, onlyProven bool) grpc.ClientConnInterface {
	asUser := func(ctx context.Context) context.Context {
		_, outside := peer.FromContext(ctx)
		if _, proven := commonName(ctx); user != "" && (proven || !outside || !onlyProven) {
			return scope{identity: &streamIdentity{named: true, user: user, member: true}}.in(ctx)
		}
		return ctx
	}
	unary := func(ctx context.Context, req any, info *grpc.UnaryServerInfo, handler grpc.UnaryHandler) (any, error) {
		c := &unaryCall{server: s, method: s.methods[info.FullMethod], request: req.(proto.Message)}
		return c.respond(asUser(ctx), handler)
	}
	stream := func(srv any, stream grpc.ServerStream, info *grpc.StreamServerInfo, handler grpc.StreamHandler) error {
		uncounted := new(method) // s.stream counts the messages
		named := &servedStream{ServerStream: stream, ctx: asUser(stream.Context()), method: uncounted}
		return s.stream(srv, named, info, handler)
	}
	return s.GRPC.InProcess(unary, stream)
}

// KVClient returns a client that has only the KV service of a connection, until ctx ends.
func KVClient(ctx context.Context, conn grpc.ClientConnInterface) *clientv3.Client {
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
			_, err := s.Prepare(ctx, r, true)
			if IsRefusal(err) { // this member may not know the permission yet
				_, err = s.Prepare(ctx, r, false)
			}
			if err != nil {
				return WireError(err)
			}
		}
		err := do(scope{identity: &streamIdentity{named: true, user: auth.Root, member: true, revision: table.Revision()}}.in(ctx))
		refused := storeerr.Is(err, rpctypes.ErrAuthOldRevision) || storeerr.Is(err, rpctypes.ErrUserEmpty)
		if !refused || s.Store.Auth() == table {
			return err
		}
	}
}

// AsCaller returns a function that gives another context all that identifies the caller of ctx. The other
// context keeps its own request for the reserve.
func AsCaller(ctx context.Context) func(context.Context) context.Context {
	md, _ := metadata.FromIncomingContext(ctx)
	from, outside := peer.FromContext(ctx)
	long := scope{identity: scopeOf(ctx).identity, caughtUp: scopeOf(ctx).caughtUp}
	return func(other context.Context) context.Context {
		if outside {
			other = peer.NewContext(other, from)
		}
		if reserve := metadata.ValueFromIncomingContext(other, coordv1.ReserveHeader); len(reserve) > 0 {
			return long.in(metadata.NewIncomingContext(other, metadata.Join(md, metadata.MD{coordv1.ReserveHeader: reserve})))
		}
		return long.in(metadata.NewIncomingContext(other, md))
	}
}

// isRead reports whether a request of recipes changes nothing.
func isRead(req any) bool {
	_, isRange := req.(*pb.RangeRequest)
	txn, isTxn := req.(*pb.TxnRequest)
	return isRange || isTxn && kvcore.IsReadOnly(txn)
}

// ConnFor returns a connection to this member's services whose calls have the permissions of the caller of ctx. They are
// not admitted or counted again.
func (s *Server) ConnFor(ctx context.Context) grpc.ClientConnInterface {
	as := AsCaller(ctx)
	return s.GRPC.InProcess(func(ctx context.Context, req any, _ *grpc.UnaryServerInfo, handler grpc.UnaryHandler) (any, error) {
		if ctx = as(ctx); !isRead(req) {
			// A write waits for its outcome even if the caller has gone: the outcome must be known to undo the write.
			ctx = context.WithoutCancel(ctx)
		}
		response, err := handler(ctx, req)
		return response, WireError(err)
	}, func(srv any, stream grpc.ServerStream, _ *grpc.StreamServerInfo, handler grpc.StreamHandler) error {
		uncounted := new(method)
		return WireError(handler(srv, &servedStream{ServerStream: stream, ctx: as(stream.Context()), method: uncounted}))
	})
}
