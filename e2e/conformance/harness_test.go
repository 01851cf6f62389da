//go:build long

package conformance

import (
	"context"
	"testing"
	"time"

	"github.com/coordd/coordd/e2e/internal/cluster"
	"github.com/coordd/coordd/proto/v3electionpb"
	"github.com/coordd/coordd/proto/v3lockpb"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc"
	"google.golang.org/grpc/metadata"
	"google.golang.org/protobuf/proto"
)

// callTimeout bounds one unary call.
const callTimeout = 15 * time.Second

// fixture makes a body's calls to one of the servers. The transcript gets all unary calls automatically. Bodies note the
// content of streams themselves, because servers may divide it into messages differently.
type fixture struct {
	testing.TB
	ctx        context.Context
	cluster    *cluster.Cluster
	at         int // index of the called member
	transcript *transcript
	seen       *coverage // nil: not recorded
	token      string    // of the user who calls; empty: nobody

	pb.KVClient
	pb.WatchClient
	pb.LeaseClient
	pb.ClusterClient
	pb.MaintenanceClient
	pb.AuthClient
	v3lockpb.LockClient
	v3electionpb.ElectionClient
	conn *grpc.ClientConn

	behind *grpc.ClientConn // to the member behind an observer; nil without one
}

// newFixture connects to the cluster's first member.
func newFixture(t testing.TB, c *cluster.Cluster, seen *coverage) *fixture {
	t.Helper()
	r := &fixture{TB: t, ctx: t.Context(), cluster: c, transcript: new(transcript), seen: seen}
	return r.again().member(0)
}

// again returns a fixture with a new token of the cluster's user, if it has one.
func (r *fixture) again() *fixture {
	r.Helper()
	token, err := r.cluster.Login(r.ctx)
	if err != nil {
		r.Fatal(err)
	}
	if token == "" {
		return r
	}
	return r.as(token)
}

// member returns a fixture with the same transcript that calls another member.
func (r *fixture) member(i int) *fixture {
	r.Helper()
	at := *r
	at.at = i
	conn, err := grpc.NewClient("passthrough:///"+hostOf(r.cluster.Members[i].ClientURL),
		grpc.WithTransportCredentials(cluster.Credentials(r.cluster.Members[i].ClientURL)),
		grpc.WithChainUnaryInterceptor(at.recordUnary),
		grpc.WithChainStreamInterceptor(at.recordStream),
		grpc.WithDefaultCallOptions(grpc.MaxCallRecvMsgSize(1<<30)))
	if err != nil {
		r.Fatal(err)
	}
	r.Cleanup(func() { conn.Close() })
	at.conn = conn
	at.KVClient, at.WatchClient, at.LeaseClient = pb.NewKVClient(conn), pb.NewWatchClient(conn), pb.NewLeaseClient(conn)
	at.ClusterClient, at.MaintenanceClient, at.AuthClient = pb.NewClusterClient(conn), pb.NewMaintenanceClient(conn), pb.NewAuthClient(conn)
	at.LockClient, at.ElectionClient = v3lockpb.NewLockClient(conn), v3electionpb.NewElectionClient(conn)
	return &at
}

// unnoted returns a fixture for calls whose whole answers are not in the transcript.
func (r *fixture) unnoted() *fixture {
	r.Helper()
	at := *r
	at.transcript = new(transcript)
	return at.member(r.at)
}

// apart returns a fixture for calls whose answers depend on timing, or that run in parallel. They are neither in the
// transcript nor in the coverage.
func (r *fixture) apart() *fixture {
	r.Helper()
	at := *r
	at.seen = nil
	return at.unnoted()
}

// as returns a fixture whose calls have a user's token.
func (r *fixture) as(token string) *fixture {
	at := *r
	at.token, at.ctx = token, metadata.NewOutgoingContext(r.ctx, metadata.Pairs("token", token))
	return &at
}

// note adds a line to the transcript.
func (r *fixture) note(format string, args ...any) { r.transcript.addf(format, args...) }

func (r *fixture) recordUnary(ctx context.Context, method string, req, resp any, conn *grpc.ClientConn, invoke grpc.UnaryInvoker, opts ...grpc.CallOption) error {
	ctx, cancel := context.WithTimeout(ctx, callTimeout)
	defer cancel()
	if r.behind != nil && r.at == 0 && method == pb.Maintenance_MoveLeader_FullMethodName {
		conn = r.behind // only the leader can transfer the leadership, and an observer never leads
	}
	err := invoke(ctx, method, req, resp, conn, opts...)
	r.seen.called(method, req.(proto.Message), err)
	if err == nil {
		r.seen.answered(method, resp.(proto.Message))
	}
	r.transcript.call(method, req.(proto.Message), resp.(proto.Message), err)
	return err
}

func (r *fixture) recordStream(ctx context.Context, desc *grpc.StreamDesc, conn *grpc.ClientConn, method string, start grpc.Streamer, opts ...grpc.CallOption) (grpc.ClientStream, error) {
	stream, err := start(ctx, desc, conn, method, opts...)
	if err != nil {
		return nil, err
	}
	return &countedStream{stream, r.seen, method}, nil
}

// countedStream records the coverage of a stream's messages.
type countedStream struct {
	grpc.ClientStream
	seen   *coverage
	method string
}

func (s *countedStream) SendMsg(m any) error {
	s.seen.called(s.method, m.(proto.Message), nil)
	return s.ClientStream.SendMsg(m)
}

func (s *countedStream) RecvMsg(m any) error {
	err := s.ClientStream.RecvMsg(m)
	if err != nil {
		s.seen.failed(s.method, err)
		return err
	}
	s.seen.answered(s.method, m.(proto.Message))
	return nil
}
