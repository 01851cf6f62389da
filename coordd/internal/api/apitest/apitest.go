// Package apitest has the clients with which the tests of rpc, etcdapi and coordapi call a member. It imports none of
// the three, so that their internal tests can use it.
package apitest

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"crypto/x509/pkix"
	"errors"
	"io"
	"net"
	"testing"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"
	"go.etcd.io/raft/v3/raftpb"
	"go.uber.org/zap"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/credentials"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/peer"
	"google.golang.org/grpc/status"
	"google.golang.org/grpc/test/bufconn"

	"github.com/coordd/coordd/coordd/internal/cluster/raftnode"
	"github.com/coordd/coordd/kvcore"
	"github.com/coordd/coordd/proto/coordpb"
	"github.com/coordd/coordd/proto/coordv1"
	"github.com/coordd/coordd/recipes/retry"
)

// The IDs of the member and its cluster.
const (
	MemberID  = 0xab
	ClusterID = 0xc00d
)

// Harness is one member with clients.
type Harness struct {
	Node   *raftnode.Node
	Store  *kvcore.Store
	Conn   *grpc.ClientConn
	Client *clientv3.Client
}

// Self returns the record of the member.
func Self() *coordpb.Member {
	return &coordpb.Member{Id: MemberID, Name: "m", PeerUrls: []string{"http://127.0.0.1:1"}, ClientUrls: []string{"http://127.0.0.1:2"}}
}

// Connect opens a port on loopback, calls serve with it, and connects to it until the test ends.
func Connect(t testing.TB, node *raftnode.Node, store *kvcore.Store, serve func(net.Listener)) *Harness {
	t.Helper()
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	serve(l)
	return dial(t, node, store, l.Addr().String())
}

// ConnectInMemory is [Connect] without a socket, so that the clock of a bubble of testing/synctest can move.
func ConnectInMemory(t testing.TB, node *raftnode.Node, store *kvcore.Store, serve func(net.Listener)) *Harness {
	t.Helper()
	const bufferBytes = 1 << 20
	l := bufconn.Listen(bufferBytes)
	serve(l)
	return dial(t, node, store, "127.0.0.1:2", grpc.WithContextDialer(func(ctx context.Context, _ string) (net.Conn, error) {
		return l.DialContext(ctx)
	}))
}

func dial(t testing.TB, node *raftnode.Node, store *kvcore.Store, address string, options ...grpc.DialOption) *Harness {
	t.Helper()
	r := &Harness{Node: node, Store: store}
	var err error
	if r.Conn, err = grpc.NewClient(address, append(options, grpc.WithTransportCredentials(insecure.NewCredentials()))...); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { r.Conn.Close() })
	if r.Client, err = clientv3.New(clientv3.Config{Endpoints: []string{address}, DialOptions: options, Logger: zap.NewNop()}); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { r.Client.Close() })
	return r
}

// Put writes a key and returns the revision.
func (r *Harness) Put(t *testing.T, key, value string) (revision int64) {
	t.Helper()
	response, err := r.Client.Put(t.Context(), key, value)
	if err != nil {
		t.Fatalf("put %s: %v", key, err)
	}
	return response.Header.Revision
}

// Watch opens a stream for etcd's raw watch messages.
func (r *Harness) Watch(t *testing.T) *WatchStream {
	t.Helper()
	s, err := pb.NewWatchClient(r.Conn).Watch(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	return &WatchStream{t, s}
}

// WatchStream is a stream of raw watch messages. Its methods fail the test after an error.
type WatchStream struct {
	T *testing.T
	pb.Watch_WatchClient
}

// Create asks for a watcher.
func (s *WatchStream) Create(r *pb.WatchCreateRequest) {
	s.T.Helper()
	s.request(&pb.WatchRequest{RequestUnion: &pb.WatchRequest_CreateRequest{CreateRequest: r}})
}

// Cancel asks to end a watcher.
func (s *WatchStream) Cancel(id int64) {
	s.T.Helper()
	s.request(&pb.WatchRequest{RequestUnion: &pb.WatchRequest_CancelRequest{CancelRequest: &pb.WatchCancelRequest{WatchId: id}}})
}

// Progress asks for a progress response.
func (s *WatchStream) Progress() {
	s.T.Helper()
	s.request(&pb.WatchRequest{RequestUnion: &pb.WatchRequest_ProgressRequest{ProgressRequest: &pb.WatchProgressRequest{}}})
}

func (s *WatchStream) request(r *pb.WatchRequest) {
	s.T.Helper()
	if err := s.Send(r); err != nil && !errors.Is(err, io.EOF) {
		s.T.Fatal(err)
	}
}

// Next returns the stream's next response and checks that its header is complete.
func (s *WatchStream) Next() *pb.WatchResponse {
	s.T.Helper()
	r, err := s.Recv()
	if err != nil {
		s.T.Fatalf("watch stream: %v", err)
	}
	if r.CompactRevision > 0 && r.Canceled { // as in etcd, this header has no revision
		r.Header.Revision = r.CompactRevision
	}
	CheckHeader(s.T, r.Header)
	return r
}

// CheckHeader fails unless a response header is complete.
func CheckHeader(t *testing.T, h *pb.ResponseHeader) {
	t.Helper()
	if h.GetClusterId() != ClusterID || h.GetMemberId() != MemberID || h.GetRaftTerm() == 0 || h.GetRevision() == 0 {
		t.Fatalf("response header %v is not complete", h)
	}
}

// WantEnd fails unless the stream ends with the code before another event.
func (s *WatchStream) WantEnd(code codes.Code) {
	s.T.Helper()
	if got, err := s.Recv(); status.Code(err) != code {
		s.T.Errorf("Recv returned %v, %v; want the stream to end with %v", got, err, code)
	}
}

// WantEvent fails unless the next event is one of key.
func (s *WatchStream) WantEvent(key string) {
	s.T.Helper()
	if got := s.Next(); len(got.Events) != 1 || string(got.Events[0].Kv.Key) != key {
		s.T.Errorf("the watch returned %v, want an event of %s", got, key)
	}
}

// EnableAuth adds the user root with password r, and enables authentication.
func (r *Harness) EnableAuth(t *testing.T) {
	t.Helper()
	_, err := r.Client.UserAdd(t.Context(), "root", "r")
	if err == nil {
		_, err = r.Client.UserGrantRole(t.Context(), "root", "root")
	}
	if err == nil {
		_, err = r.Client.AuthEnable(t.Context())
	}
	if err != nil {
		t.Fatal(err)
	}
}

// Login returns a context with a token of a user.
func (r *Harness) Login(t *testing.T, name, password string) context.Context {
	t.Helper()
	answer, err := r.Client.Authenticate(t.Context(), name, password)
	if err != nil {
		t.Fatal(err)
	}
	return metadata.AppendToOutgoingContext(t.Context(), rpctypes.TokenFieldNameGRPC, answer.Token)
}

// Incoming returns the context of a call as the server gets it.
func Incoming(commonName string, fields ...string) context.Context {
	ctx := metadata.NewIncomingContext(context.Background(), metadata.Pairs(fields...))
	if commonName == "" {
		return ctx
	}
	leaf := &x509.Certificate{Subject: pkix.Name{CommonName: commonName}}
	state := tls.ConnectionState{VerifiedChains: [][]*x509.Certificate{{}, {leaf}}}
	return peer.NewContext(ctx, &peer.Peer{AuthInfo: credentials.TLSInfo{State: state}})
}

// WithAlice adds the user alice with password a. She may read and write keys below "mine/".
func (r *Harness) WithAlice(t *testing.T) (root, alice context.Context) {
	t.Helper()
	root = r.Login(t, "root", "r")
	_, err := r.Client.RoleAdd(root, "role")
	if err == nil {
		_, err = r.Client.RoleGrantPermission(root, "role", "mine/", "mine0", clientv3.PermissionType(clientv3.PermReadWrite))
	}
	if err == nil {
		_, err = r.Client.UserAdd(root, "alice", "a")
	}
	if err == nil {
		_, err = r.Client.UserGrantRole(root, "alice", "role")
	}
	if err != nil {
		t.Fatal(err)
	}
	return root, r.Login(t, "alice", "a")
}

// Acquisition is a stream of coord.v1 that acquires something.
type Acquisition struct {
	T *testing.T
	grpc.ServerStreamingClient[coordv1.HoldEvent]
}

// Acquire asks for a lock.
func (r *Harness) Acquire(t *testing.T, ctx context.Context, request *coordv1.LockRequest) Acquisition {
	t.Helper()
	s, err := coordv1.NewLocksClient(r.Conn).Acquire(ctx, request)
	if err != nil {
		t.Fatal(err)
	}
	return Acquisition{t, s}
}

// Next returns the next event other than a renewal.
func (a Acquisition) Next() (*coordv1.HoldEvent, error) {
	for {
		e, err := a.Recv()
		if err != nil || e.GetRenewed() == nil {
			return e, err
		}
	}
}

// Begun fails unless the next event says that the caller waits.
func (a Acquisition) Begun() *coordv1.Waiting {
	a.T.Helper()
	e, err := a.Next()
	if e.GetWaiting().GetSession() == 0 {
		a.T.Fatalf("the stream returned %v, %v; want Waiting with a session", e, err)
	}
	return e.GetWaiting()
}

// Granted returns the grant.
func (a Acquisition) Granted() *coordv1.Granted {
	a.T.Helper()
	for {
		e, err := a.Next()
		if err != nil {
			a.T.Fatal(err)
		}
		if g := e.GetGranted(); g != nil {
			return g
		}
	}
}

// Ended returns the error that ends the stream. It fails if an event other than Ended arrives first.
func (a Acquisition) Ended() error {
	a.T.Helper()
	e, err := a.Next()
	if e.GetEnded() != nil {
		e, err = a.Recv()
	}
	if err == nil {
		a.T.Fatalf("the stream returned %v, want its end", e)
	}
	return err
}

// Enter puts a key into the queue "q/" and waits for its turn.
func (r *Harness) Enter(t *testing.T, key string, wait time.Duration) <-chan *coordv1.EnterResponse {
	answered := make(chan *coordv1.EnterResponse, 1)
	put := &pb.RequestOp{Request: &pb.RequestOp_RequestPut{RequestPut: &pb.PutRequest{Key: []byte(key)}}}
	go func() {
		response, err := coordv1.NewTurnsClient(r.Conn).Enter(t.Context(), &coordv1.EnterRequest{
			Txn: &pb.TxnRequest{Success: []*pb.RequestOp{put}}, Queue: []byte("q/"), Key: []byte(key), WaitMs: uint32(wait.Milliseconds()),
		})
		if err != nil {
			t.Error(err)
		}
		answered <- response
	}()
	return answered
}

// AwaitWatchers waits until the store has n cursors. Each waiter has two.
func (r *Harness) AwaitWatchers(t *testing.T, n int64) {
	t.Helper()
	for r.Store.Watchers() != n {
		if t.Context().Err() != nil {
			t.Fatalf("the store has %d cursors, want %d", r.Store.Watchers(), n)
		}
		time.Sleep(time.Millisecond)
	}
}

// WantStatus compares code and text, as clients do.
func WantStatus(t *testing.T, what string, got, want error) {
	t.Helper()
	if status.Code(got) != status.Code(want) || status.Convert(got).Message() != status.Convert(want).Message() {
		t.Errorf("%s: %v, want %v", what, got, want)
	}
}

// Eventually waits until done returns true. It fails if ctx ends first.
func Eventually(ctx context.Context, t testing.TB, done func() bool) {
	t.Helper()
	for !done() {
		if ctx.Err() != nil {
			t.Fatal("the condition did not become true")
		}
		time.Sleep(time.Millisecond)
	}
}

// AwaitQueue returns when there are n keys below the name.
func (r *Harness) AwaitQueue(t *testing.T, name string, n int64) {
	t.Helper()
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	for range r.Client.Watch(ctx, name+"/", clientv3.WithPrefix(), clientv3.WithCreatedNotify()) {
		got, err := r.Client.Get(ctx, name+"/", clientv3.WithPrefix(), clientv3.WithCountOnly())
		if err != nil {
			t.Fatal(err)
		}
		if got.Count == n {
			return
		}
	}
	t.Fatal("the watch of the queue ended")
}

// Alarm raises, disarms or lists alarms, and returns the response.
func (r *Harness) Alarm(t *testing.T, action pb.AlarmRequest_AlarmAction, member uint64, kind pb.AlarmType) []*pb.AlarmMember {
	t.Helper()
	response, err := pb.NewMaintenanceClient(r.Conn).Alarm(t.Context(), &pb.AlarmRequest{Action: action, MemberID: member, Alarm: kind})
	if err != nil {
		t.Fatal(err)
	}
	CheckHeader(t, response.Header)
	return response.Alarms
}

// Follow sends the heartbeats of another leader until the test ends. The member has no connection to it. A leader with a higher
// id has a later term.
func (r *Harness) Follow(t *testing.T, leader uint64) {
	heartbeat := func() *raftpb.Message {
		return &raftpb.Message{Type: raftpb.MsgHeartbeat.Enum(), From: &leader, To: new(uint64(MemberID)), Term: new(100 * leader)}
	}
	go func() {
		for r.Node.Step(t.Context(), heartbeat()) == nil && retry.Sleep(t.Context(), time.Millisecond) {
		}
	}()
}

// Minute returns a context that ends after a minute, or with the test.
func Minute(t *testing.T) context.Context {
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	t.Cleanup(cancel)
	return ctx
}
