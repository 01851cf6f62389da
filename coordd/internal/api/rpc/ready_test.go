package rpc

import (
	"context"
	"runtime"
	"testing"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/health/grpc_health_v1"
	"google.golang.org/grpc/status"

	"github.com/coordd/coordd/coordd/internal/api/apitest"
)

// TestOpening checks that a joining member refuses calls, and that a member without a quorum answers from its own
// state.
func TestOpening(t *testing.T) {
	for _, c := range []struct {
		name   string
		joins  bool
		others []uint64 // voters that do not exist, so there is no leader
		want   codes.Code
	}{
		{"a member that joins", true, nil, codes.Unavailable},
		{"a member without a quorum", false, []uint64{1, 2}, codes.OK},
	} {
		t.Run(c.name, func(t *testing.T) {
			caughtUp := make(chan struct{})
			r := newHarness(t, func(cfg *Config) { cfg.CaughtUp, cfg.Joins, cfg.HasServed = caughtUp, c.joins, !c.joins }, c.others...)
			read := func() error {
				_, err := pb.NewKVClient(r.Conn).Range(t.Context(), &pb.RangeRequest{Key: []byte("a"), Serializable: true})
				return err
			}
			watch := func() error {
				ctx, cancel := context.WithCancel(t.Context())
				defer cancel()
				s, err := pb.NewWatchClient(r.Conn).Watch(ctx)
				if err != nil {
					return err
				}
				(&apitest.WatchStream{T: t, Watch_WatchClient: s}).Create(&pb.WatchCreateRequest{Key: []byte("a")})
				_, err = s.Recv()
				return err
			}
			for name, call := range map[string]func() error{"read": read, "watch": watch} {
				if err := call(); status.Code(err) != c.want {
					t.Errorf("%s: %v, want %v", name, err, c.want)
				}
			}
			if _, err := grpc_health_v1.NewHealthClient(r.Conn).Check(t.Context(), &grpc_health_v1.HealthCheckRequest{}); err != nil {
				t.Errorf("the health check failed: %v", err)
			}
			close(caughtUp)
			if err := read(); err != nil {
				t.Errorf("a read failed after the member had caught up: %v", err)
			}
		})
	}
}

// TestFirstClientWaits checks that the first client of a new cluster waits for the first leader.
func TestFirstClientWaits(t *testing.T) {
	caughtUp := make(chan struct{})
	r := newHarness(t, func(cfg *Config) { cfg.CaughtUp = caughtUp })
	answered := make(chan error)
	go func() {
		_, err := pb.NewKVClient(r.Conn).Put(t.Context(), &pb.PutRequest{Key: []byte("early")})
		answered <- err
	}()
	for r.server.methods[pb.KV_Put_FullMethodName].started.Load() == 0 {
		runtime.Gosched()
	}
	close(caughtUp)
	if err := <-answered; err != nil {
		t.Error(err)
	}
}
