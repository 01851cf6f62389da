package rpc

import (
	"context"
	"errors"
	"fmt"
	"sync/atomic"
	"testing"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/encoding"
	"google.golang.org/grpc/mem"
	"google.golang.org/grpc/status"

	"github.com/coordd/coordd/coordd/internal/api/admission"
	"github.com/coordd/coordd/coordd/internal/api/apitest"
	"github.com/coordd/coordd/coordd/internal/cluster/raftnode"
)

// unlimited is a limit of calls in flight that no test reaches.
const unlimited = 8192

// fallBehind makes a server count as behind, with a full backlog of writes.
func fallBehind(s *Server) {
	s.Admission = admission.NewController(func() raftnode.Lag { return raftnode.Lag{Behind: true} }, hostOf)
	for {
		permit, err := s.Admission.Acquire(context.Background(), pb.KV_Put_FullMethodName)
		if err != nil {
			return
		}
		permit.Release(false)
	}
}

// TestClosedLimiterRefusesKeyRequests checks that a closed limiter refuses requests for keys and still admits those that
// the cluster needs.
func TestClosedLimiterRefusesKeyRequests(t *testing.T) {
	for _, c := range []struct {
		name          string
		close         func(*Server)
		reads, writes bool // are refused
	}{
		{"writes", func(s *Server) { s.Admission.SetLimits(unlimited, 0) }, false, true},
		{"reads", func(s *Server) { s.Admission.SetLimits(0, unlimited) }, true, false},
		{"behind", fallBehind, false, true},
	} {
		t.Run(c.name, func(t *testing.T) {
			r := newHarness(t, nil)
			c.close(r.server)
			r.changed()
			check := func(what string, refused bool, err error) {
				t.Helper()
				if refused != errors.Is(err, rpctypes.ErrTooManyRequests) || !refused && err != nil {
					t.Errorf("%s returned %v, want a refusal: %t", what, err, refused)
				}
			}
			ctx := t.Context()
			_, err := r.Client.Put(ctx, "k", "")
			check("put", c.writes, err)
			_, err = r.Client.Delete(ctx, "k")
			check("delete", c.writes, err)
			_, err = r.Client.Txn(ctx).Then(clientv3.OpPut("k", "")).Commit()
			check("txn", c.writes, err)
			_, err = r.Client.Get(ctx, "k")
			check("get", c.reads, err)
			lease, err := r.Client.Grant(ctx, 60)
			check("grant", false, err)
			_, err = r.Client.KeepAliveOnce(ctx, lease.ID)
			check("keepalive", false, err)
			_, err = r.Client.Revoke(ctx, lease.ID)
			check("revoke", false, err)
			_, err = r.Client.MemberList(ctx)
			check("member list", false, err)
		})
	}
}

// unreadable encodes every message as invalid data.
type unreadable struct{ encoding.CodecV2 }

func (unreadable) Name() string { return "proto" }

func (unreadable) Marshal(any) (mem.BufferSlice, error) {
	return mem.BufferSlice{mem.SliceBuffer([]byte{0xff})}, nil
}

// TestEveryCallReleasesItsPermit checks that a call leaves the limiter no matter how it ends.
func TestEveryCallReleasesItsPermit(t *testing.T) {
	r := newHarness(t, nil)
	kv := pb.NewKVClient(r.Conn)
	put := &pb.PutRequest{Key: []byte("k")}
	if _, err := kv.Put(t.Context(), put); err != nil {
		t.Fatal(err)
	}
	if _, err := kv.Put(t.Context(), &pb.PutRequest{}); err == nil {
		t.Error("a put without a key succeeded")
	}
	if _, err := kv.Put(t.Context(), put, grpc.ForceCodecV2(unreadable{encoding.GetCodecV2("proto")})); status.Code(err) != codes.Internal {
		t.Errorf("a put with an invalid body returned %v, want Internal", err)
	}
	gone, cancel := context.WithCancel(t.Context())
	cancel()
	if _, err := kv.Put(gone, put); status.Code(err) != codes.Canceled {
		t.Errorf("a canceled put returned %v, want Canceled", err)
	}
	ctx, done := context.WithTimeout(t.Context(), time.Minute)
	defer done()
	apitest.Eventually(ctx, t, func() bool { return !r.server.Admission.Busy() })
}

// TestFloodIsBounded sends far more requests than the limit. Refused requests must fail with
// ResourceExhausted, and every acknowledged write must exist.
func TestFloodIsBounded(t *testing.T) {
	r := newHarness(t, nil)
	r.server.Admission.SetLimits(unlimited, 50)
	kv := pb.NewKVClient(r.Conn)
	const calls = 2000
	var acknowledged, refused atomic.Int64
	ended := make(chan error, calls)
	for i := range calls {
		go func() {
			_, err := kv.Put(t.Context(), &pb.PutRequest{Key: fmt.Append(nil, i)})
			switch {
			case err == nil:
				acknowledged.Add(1)
			case status.Code(err) == codes.ResourceExhausted:
				refused.Add(1)
				err = nil
			}
			ended <- err
		}()
	}
	for range calls {
		if err := <-ended; err != nil {
			t.Fatal(err)
		}
	}
	got, err := r.Client.Get(t.Context(), "", clientv3.WithPrefix(), clientv3.WithCountOnly())
	if err != nil || got.Count != acknowledged.Load() {
		t.Errorf("the store has %d keys, %v; but %d puts were acknowledged, %d refused", got.Count, err, acknowledged.Load(), refused.Load())
	}
	if term := r.Node.Status().Term; term != 2 {
		t.Errorf("term %d, want 2: the flood caused an election", term)
	}
}

// TestWaitingLargeReadsDoNotBlockOthers checks that large reads that wait for a slow client do not block small reads,
// and are answered when the client reads.
func TestWaitingLargeReadsDoNotBlockOthers(t *testing.T) {
	r := newHarness(t, func(c *Config) { c.Connections.MaxUnsent = 1 << 20 })
	r.fillRange(t, 2000, 1000)
	idle := r.readLater(t)
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	apitest.Eventually(ctx, t, func() bool { return r.server.GRPC.Unsent() >= 1<<20 })

	const many = 20
	r.server.Admission.SetLimits(many/4, unlimited)
	ended := make(chan error, many)
	for range many {
		go func() {
			for {
				_, err := pb.NewKVClient(r.Conn).Range(t.Context(), &pb.RangeRequest{Key: []byte("large/"), RangeEnd: []byte("large0")})
				if status.Code(err) != codes.ResourceExhausted {
					ended <- err
					return
				}
			}
		}()
	}
	read := r.server.methods[pb.KV_Range_FullMethodName]
	apitest.Eventually(ctx, t, func() bool {
		return read.started.Load() == many+1 && !r.server.Admission.Busy()
	})
	if _, err := pb.NewKVClient(r.Conn).Range(ctx, &pb.RangeRequest{Key: []byte("small")}); err != nil {
		t.Error(err)
	}
	if err := idle.RecvMsg(new(pb.RangeResponse)); err != nil {
		t.Error(err)
	}
	for range many {
		if err := <-ended; err != nil {
			t.Error(err)
		}
	}
	apitest.Eventually(ctx, t, func() bool { return !r.server.Admission.Busy() && r.server.GRPC.Unsent() == 0 })
}
