package rpc

import (
	"io"
	"net"
	"net/http"
	"testing"
	"time"

	"github.com/coordd/coordd/coordd/internal/cluster/raftnode"
	"github.com/coordd/coordd/kvcore"
	"github.com/coordd/coordd/proto/coordpb"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	clientv3 "go.etcd.io/etcd/client/v3"
	"go.uber.org/zap"
	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"
)

const (
	testMember  = 0xab
	testCluster = 0xc00d
)

// rig is one member, served on loopback.
type rig struct {
	node   *raftnode.Node
	store  *kvcore.Store
	server *Server
	conn   *grpc.ClientConn
	client *clientv3.Client
}

// StartMember is membertest.Start for this package, which cannot import it. member_test.go sets it.
var StartMember func(t testing.TB, self *coordpb.Member, others []uint64, change func(*Config), l net.Listener) *Server

// NewGateway is httpapi.NewHandler in the same way.
var NewGateway func(*Server) http.Handler

// newRig starts a cluster whose voters are this member and others that do not exist. With others, the cluster has no
// leader.
func newRig(t testing.TB, change func(*Config), others ...uint64) *rig {
	t.Helper()
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	self := &coordpb.Member{Id: testMember, Name: "m", PeerUrls: []string{"http://127.0.0.1:1"}, ClientUrls: []string{"http://127.0.0.1:2"}}
	s := StartMember(t, self, others, func(c *Config) {
		c.ElectionTimeout, c.StrictReconfigCheck, c.Connections.MinPingInterval = 50*time.Millisecond, false, 0
		if change != nil {
			change(c)
		}
	}, l)
	r := &rig{node: s.Node, store: s.Store, server: s}
	if r.conn, err = grpc.NewClient(l.Addr().String(), grpc.WithTransportCredentials(insecure.NewCredentials())); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { r.conn.Close() })
	if r.client, err = clientv3.New(clientv3.Config{Endpoints: []string{r.conn.Target()}, Logger: zap.NewNop()}); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { r.client.Close() })
	return r
}

// changed must follow each change that a test makes in the running server. The race detector does not see that the server
// receives later requests after it.
func (r *rig) changed() {
	for _, m := range r.server.methods {
		m.started.Add(0)
	}
}

func (r *rig) put(t *testing.T, key, value string) (revision int64) {
	t.Helper()
	response, err := r.client.Put(t.Context(), key, value)
	if err != nil {
		t.Fatalf("put %s: %v", key, err)
	}
	return response.Header.Revision
}

// watch opens a stream for etcd's raw watch messages.
func (r *rig) watch(t *testing.T) *stream {
	t.Helper()
	s, err := pb.NewWatchClient(r.conn).Watch(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	return &stream{t, s}
}

type stream struct {
	t *testing.T
	pb.Watch_WatchClient
}

func (s *stream) create(r *pb.WatchCreateRequest) {
	s.t.Helper()
	s.request(&pb.WatchRequest{RequestUnion: &pb.WatchRequest_CreateRequest{CreateRequest: r}})
}

func (s *stream) cancel(id int64) {
	s.t.Helper()
	s.request(&pb.WatchRequest{RequestUnion: &pb.WatchRequest_CancelRequest{CancelRequest: &pb.WatchCancelRequest{WatchId: id}}})
}

func (s *stream) progress() {
	s.t.Helper()
	s.request(&pb.WatchRequest{RequestUnion: &pb.WatchRequest_ProgressRequest{ProgressRequest: &pb.WatchProgressRequest{}}})
}

func (s *stream) request(r *pb.WatchRequest) {
	s.t.Helper()
	if err := s.Send(r); err != nil && err != io.EOF {
		s.t.Fatal(err)
	}
}

// next returns the stream's next response and checks that its header is complete.
func (s *stream) next() *pb.WatchResponse {
	s.t.Helper()
	r, err := s.Recv()
	if err != nil {
		s.t.Fatalf("watch stream: %v", err)
	}
	if r.CompactRevision > 0 && r.Canceled { // as in etcd, this header has no revision
		r.Header.Revision = r.CompactRevision
	}
	checkHeader(s.t, r.Header)
	return r
}

func checkHeader(t *testing.T, h *pb.ResponseHeader) {
	t.Helper()
	if h.GetClusterId() != testCluster || h.GetMemberId() != testMember || h.GetRaftTerm() == 0 || h.GetRevision() == 0 {
		t.Fatalf("response header %v is not complete", h)
	}
}
