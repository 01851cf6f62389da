package main

import (
	"context"
	"net"
	"strings"
	"sync"
	"testing"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"

	"github.com/coordd/coordd/cmd/coordctl/internal/exit"
	"github.com/coordd/coordd/e2e/testenv"
)

// fakeServer is a server with the responses that a test needs.
type fakeServer struct {
	pb.UnimplementedKVServer
	pb.UnimplementedAuthServer
	pb.UnimplementedLeaseServer
	pb.UnimplementedMaintenanceServer

	leader       uint64
	hasUsers     bool  // Status refuses every caller
	defragmented error // response to Defragment

	mu    sync.Mutex
	calls []string // names of the calls; "…" marks a deadline
}

// start serves until the test ends and returns the address.
func (s *fakeServer) start(t *testing.T) (endpoint string) {
	t.Helper()
	server := grpc.NewServer()
	pb.RegisterKVServer(server, s)
	pb.RegisterAuthServer(server, s)
	pb.RegisterLeaseServer(server, s)
	pb.RegisterMaintenanceServer(server, s)
	return serveOnLoopback(t, server)
}

// serveOnLoopback runs a server until the test ends, and returns its address.
func serveOnLoopback(t *testing.T, server *grpc.Server) (endpoint string) {
	t.Helper()
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	go server.Serve(listener)
	t.Cleanup(server.Stop)
	return listener.Addr().String()
}

func (s *fakeServer) called(ctx context.Context, name string) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if _, limited := ctx.Deadline(); limited {
		name += "…"
	}
	s.calls = append(s.calls, name)
}

// log returns the calls since the last log.
func (s *fakeServer) log() string {
	s.mu.Lock()
	defer s.mu.Unlock()
	calls := strings.Join(s.calls, " ")
	s.calls = nil
	return calls
}

// Put, LeaseTimeToLive and Authenticate do not respond in time, like a member without a quorum.
func (s *fakeServer) Put(ctx context.Context, _ *pb.PutRequest) (*pb.PutResponse, error) {
	<-ctx.Done()
	return nil, ctx.Err()
}

func (s *fakeServer) LeaseTimeToLive(ctx context.Context, _ *pb.LeaseTimeToLiveRequest) (*pb.LeaseTimeToLiveResponse, error) {
	<-ctx.Done()
	return nil, ctx.Err()
}

func (s *fakeServer) Authenticate(ctx context.Context, _ *pb.AuthenticateRequest) (*pb.AuthenticateResponse, error) {
	<-ctx.Done()
	return nil, ctx.Err()
}

// DeleteRange refuses at once, like a member that has just started.
func (s *fakeServer) DeleteRange(context.Context, *pb.DeleteRangeRequest) (*pb.DeleteRangeResponse, error) {
	return nil, status.Error(codes.Unavailable, "not caught up")
}

func (s *fakeServer) Status(ctx context.Context, _ *pb.StatusRequest) (*pb.StatusResponse, error) {
	if s.hasUsers {
		if s.leader == 0 && len(metadata.ValueFromIncomingContext(ctx, rpctypes.MetadataRequireLeaderKey)) > 0 {
			return nil, rpctypes.ErrGRPCNoLeader
		}
		return nil, rpctypes.ErrGRPCUserEmpty
	}
	return &pb.StatusResponse{Header: &pb.ResponseHeader{MemberId: 1}, Leader: s.leader}, nil
}

func (s *fakeServer) Defragment(ctx context.Context, _ *pb.DefragmentRequest) (*pb.DefragmentResponse, error) {
	s.called(ctx, "defragment")
	return &pb.DefragmentResponse{}, s.defragmented
}

func (s *fakeServer) HashKV(ctx context.Context, _ *pb.HashKVRequest) (*pb.HashKVResponse, error) {
	s.called(ctx, "hash")
	return &pb.HashKVResponse{}, nil
}

func (s *fakeServer) Compact(ctx context.Context, r *pb.CompactionRequest) (*pb.CompactionResponse, error) {
	s.called(ctx, "compact")
	return &pb.CompactionResponse{}, nil
}

// runLine runs a command line in this process.
func runLine(t *testing.T, line string) (code int, stdout, stderr string) {
	t.Helper()
	return inProcess(t, strings.Fields(line)...)
}

// TestLongOperationsHaveNoDeadline checks that only --command-timeout gives them a deadline.
func TestLongOperationsHaveNoDeadline(t *testing.T) {
	server := &fakeServer{leader: 1}
	endpoint := server.start(t)
	for command, call := range map[string]string{
		"defrag": "defragment", "endpoint hashkv": "hash", "compaction --physical 5": "compact",
	} {
		for flag, want := range map[string]string{"": call, "--command-timeout 1m ": call + "…"} {
			if code, _, stderr := runLine(t, flag+"--endpoints "+endpoint+" "+command); code != 0 {
				t.Errorf("%s%s: exit code %d\n%s", flag, command, code, stderr)
			}
			if got := server.log(); got != want {
				t.Errorf("%s%s: calls %q, want %q", flag, command, got, want)
			}
		}
	}
	runLine(t, "--endpoints "+endpoint+" compaction 5")
	if got := server.log(); got != "compact…" {
		t.Errorf("compaction without --physical: calls %q, want one with a deadline", got)
	}
}

// TestDefragStops checks that defrag stops after a member that may still be busy, and continues after a refusal.
func TestDefragStops(t *testing.T) {
	testenv.Long(t)
	t.Parallel()
	second := &fakeServer{}
	secondEndpoint := second.start(t)
	for _, c := range []struct {
		answer error
		next   string // call that the second member gets
	}{
		{status.Error(codes.Unavailable, "the connection broke"), ""},
		{status.Error(codes.DeadlineExceeded, "too slow"), ""},
		{status.Error(codes.Canceled, "the server stops"), ""},
		{status.Error(codes.PermissionDenied, "etcdserver: permission denied"), "defragment"},
		{status.Error(codes.Unimplemented, "not here"), "defragment"},
	} {
		first := &fakeServer{defragmented: c.answer}
		code, _, stderr := runLine(t, "--endpoints "+first.start(t)+","+secondEndpoint+" defrag")
		if got := second.log(); got != c.next {
			t.Errorf("after %v: the next member got the call %q, want %q", c.answer, got, c.next)
		}
		if told := strings.Contains(stderr, "Not defragmented: "+secondEndpoint); code != exit.Failure || told != (c.next == "") {
			t.Errorf("after %v: exit code %d and stderr:\n%s", c.answer, code, stderr)
		}
	}
	code, stdout, _ := runLine(t, "--endpoints 127.0.0.1:1,"+secondEndpoint+" defrag")
	if code != exit.Failure || !strings.Contains(stdout, "Finished defragmenting etcd member["+secondEndpoint) {
		t.Errorf("after a member that does not run: exit code %d and stdout:\n%s", code, stdout)
	}
}
