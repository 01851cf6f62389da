package main

import (
	"context"
	"strings"
	"sync/atomic"
	"testing"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"google.golang.org/grpc"
)

// electingServer has no leader for its first watch or transaction, and fails the later ones with another error.
type electingServer struct {
	pb.UnimplementedKVServer
	pb.UnimplementedWatchServer
	later error
	calls atomic.Int32
}

func (s *electingServer) start(t *testing.T) (endpoint string) {
	t.Helper()
	server := grpc.NewServer()
	pb.RegisterKVServer(server, s)
	pb.RegisterWatchServer(server, s)
	return serveOnLoopback(t, server)
}

func (s *electingServer) answer() error {
	if s.calls.Add(1) == 1 {
		return rpctypes.ErrGRPCNoLeader
	}
	return s.later
}

func (s *electingServer) Watch(stream pb.Watch_WatchServer) error {
	if _, err := stream.Recv(); err != nil {
		return err
	}
	return s.answer()
}

func (s *electingServer) Txn(context.Context, *pb.TxnRequest) (*pb.TxnResponse, error) {
	return nil, s.answer()
}

func (s *electingServer) Range(context.Context, *pb.RangeRequest) (*pb.RangeResponse, error) {
	return &pb.RangeResponse{}, nil
}

func TestWatchOutlastsAnElection(t *testing.T) {
	t.Parallel()
	server := &electingServer{later: rpctypes.ErrGRPCCorrupt}
	if _, _, stderr := runLine(t, "--command-timeout 1m --endpoints "+server.start(t)+" watch a"); server.calls.Load() != 2 {
		t.Errorf("it has watched %d times, want twice:\n%s", server.calls.Load(), stderr)
	}
}

func TestMirrorRepeatsOnlyWhatWasRefused(t *testing.T) {
	t.Parallel()
	_, _, source := locker(t)
	if _, err := source.Put(t.Context(), "a", "at revision 2"); err != nil {
		t.Fatal(err)
	}
	destination := &electingServer{later: rpctypes.ErrGRPCTimeout}
	_, _, stderr := runLine(t, "--endpoints "+source.Endpoints()[0]+" make-mirror --rev 2 "+destination.start(t))
	if destination.calls.Load() != 2 || !strings.Contains(stderr, "again with --rev 2") {
		t.Errorf("it has written %d times, want twice, and how to continue:\n%s", destination.calls.Load(), stderr)
	}
}
