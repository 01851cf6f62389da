package rpc

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync/atomic"
	"testing"
	"time"

	"github.com/coordd/coordd/coordd/internal/cluster/raftnode"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/encoding"
	"google.golang.org/grpc/mem"
	"google.golang.org/grpc/status"
)

func keepsUp() raftnode.Lag  { return raftnode.Lag{} }
func isBehind() raftnode.Lag { return raftnode.Lag{Behind: true} }

// TestMemberThatIsBehindRefusesOnlyUnderLoad checks that writes wait for a slow sync, and that their number is bounded even
// if their callers give up.
func TestMemberThatIsBehindRefusesOnlyUnderLoad(t *testing.T) {
	lag := raftnode.Lag{Behind: true}
	a := newAdmission(func() raftnode.Lag { return lag }, originOf)
	for period := range 2 {
		admitted := 0
		for range 10 * leastUnderWay {
			if in, err := a.enter(t.Context(), pb.KV_Put_FullMethodName); err == nil {
				admitted++
				in.leave(false)
			}
		}
		if admitted != leastUnderWay {
			t.Errorf("period %d behind: %d writes were admitted, want %d", period, admitted, leastUnderWay)
		}
		lag.Lost += 3 * time.Second
	}
}

// TestClosedGateRefusesKeyRequests checks that a closed gate refuses requests for keys and still admits those that
// the cluster needs.
func TestClosedGateRefusesKeyRequests(t *testing.T) {
	for _, c := range []struct {
		name          string
		close         func(*admission)
		reads, writes bool // are refused
	}{
		{"writes", func(a *admission) { a.writes.limit.Store(0) }, false, true},
		{"reads", func(a *admission) { a.reads.limit.Store(0) }, true, false},
		{"behind", func(a *admission) { a.lag, a.backlog.writes = isBehind, leastUnderWay }, false, true},
	} {
		t.Run(c.name, func(t *testing.T) {
			r := newRig(t, nil)
			c.close(r.server.admits)
			check := func(what string, refused bool, err error) {
				t.Helper()
				if refused != errors.Is(err, rpctypes.ErrTooManyRequests) || !refused && err != nil {
					t.Errorf("%s returned %v, want a refusal: %t", what, err, refused)
				}
			}
			ctx := t.Context()
			_, err := r.client.Put(ctx, "k", "")
			check("put", c.writes, err)
			_, err = r.client.Delete(ctx, "k")
			check("delete", c.writes, err)
			_, err = r.client.Txn(ctx).Then(clientv3.OpPut("k", "")).Commit()
			check("txn", c.writes, err)
			_, err = r.client.Get(ctx, "k")
			check("get", c.reads, err)
			lease, err := r.client.Grant(ctx, 60)
			check("grant", false, err)
			_, err = r.client.KeepAliveOnce(ctx, lease.ID)
			check("keepalive", false, err)
			_, err = r.client.Revoke(ctx, lease.ID)
			check("revoke", false, err)
			_, err = r.client.MemberList(ctx)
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

// TestEveryCallLeavesTheGate checks that a call leaves the gate no matter how it ends.
func TestEveryCallLeavesTheGate(t *testing.T) {
	r := newRig(t, nil)
	kv := pb.NewKVClient(r.conn)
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
	eventually(ctx, t, func() bool { return !r.server.admits.busy() })
}

// TestShortDeadlineIsRefusedEarlier checks that a call with a short deadline meets a shorter queue.
func TestShortDeadlineIsRefusedEarlier(t *testing.T) {
	a := newAdmission(keepsUp, originOf)
	a.writes.limit.Store(1000)
	enter := func(left time.Duration) (entered int) {
		ctx, cancel := context.WithTimeout(t.Context(), left)
		defer cancel()
		for {
			in, err := a.enter(ctx, pb.KV_Put_FullMethodName)
			if err != nil {
				return entered
			}
			defer in.leave(true)
			entered++
		}
	}
	if got := enter(time.Minute); got != 1000 {
		t.Errorf("%d calls with a deadline of a minute were admitted, want 1000", got)
	}
	if got := enter(time.Second); got < 400 || got > 500 {
		t.Errorf("%d calls with a deadline of a second were admitted, want 400 to 500", got)
	}
}

// TestLateCallIsNoOverload checks that a call whose deadline has passed ends with that reason, and that it does not
// count as refused for overload.
func TestLateCallIsNoOverload(t *testing.T) {
	a := newAdmission(isBehind, originOf)
	ctx, cancel := context.WithDeadline(t.Context(), time.Now().Add(-time.Second))
	defer cancel()
	for _, method := range []string{pb.KV_Range_FullMethodName, pb.KV_Put_FullMethodName, pb.Lease_LeaseGrant_FullMethodName} {
		if _, err := a.enter(ctx, method); status.Code(err) != codes.DeadlineExceeded {
			t.Errorf("%s: a late call ended with %v, want DeadlineExceeded", method, err)
		}
	}
	if n := a.reads.refused.Load() + a.writes.refused.Load() + a.refusedBehind.Load(); n != 0 {
		t.Errorf("%d late calls count as refused for overload", n)
	}
}

// TestParallelKeepAlives checks that renewals in parallel are answered in the order of their requests.
func TestParallelKeepAlives(t *testing.T) {
	r := newRig(t, nil)
	const n = 3 * keptTogether
	var want, got []int64
	for i := range int64(n) {
		if _, err := pb.NewLeaseClient(r.conn).LeaseGrant(t.Context(), &pb.LeaseGrantRequest{ID: i + 1, TTL: 60}); err != nil {
			t.Fatal(err)
		}
		want = append(want, i+1)
	}
	stream, err := pb.NewLeaseClient(r.conn).LeaseKeepAlive(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	for _, id := range want {
		if err := stream.Send(&pb.LeaseKeepAliveRequest{ID: id}); err != nil {
			t.Fatal(err)
		}
	}
	if err := stream.CloseSend(); err != nil {
		t.Fatal(err)
	}
	for range want {
		response, err := stream.Recv()
		if err != nil {
			t.Fatal(err)
		}
		if response.TTL != 60 {
			t.Errorf("lease %d was renewed for %d s, want 60", response.ID, response.TTL)
		}
		got = append(got, response.ID)
	}
	if !slices.Equal(got, want) {
		t.Errorf("the renewals were answered in the order %v, want ascending ids", got)
	}
}

// TestFloodIsBounded sends far more requests than the limit. Refused requests must fail with
// ResourceExhausted, and every acknowledged write must exist.
func TestFloodIsBounded(t *testing.T) {
	r := newRig(t, nil)
	r.server.admits.writes.limit.Store(50)
	kv := pb.NewKVClient(r.conn)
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
	got, err := r.client.Get(t.Context(), "", clientv3.WithPrefix(), clientv3.WithCountOnly())
	if err != nil || got.Count != acknowledged.Load() {
		t.Errorf("the store has %d keys, %v; but %d puts were acknowledged, %d refused", got.Count, err, acknowledged.Load(), refused.Load())
	}
	if term := r.node.Status().Term; term != 2 {
		t.Errorf("term %d, want 2: the flood caused an election", term)
	}
}

// TestWaitingLargeReadsDoNotBlockOthers checks that large reads that wait for a slow client do not block small reads,
// and are answered when the client reads.
func TestWaitingLargeReadsDoNotBlockOthers(t *testing.T) {
	r := newRig(t, func(c *Config) { c.Connections.MaxUnsent = 1 << 20 })
	r.fillRange(t, 2000, 1000)
	idle := r.readLater(t)
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	eventually(ctx, t, func() bool { return r.server.GRPC.Unsent() >= 1<<20 })

	const many = 20
	r.server.admits.reads.limit.Store(many / 4)
	ended := make(chan error, many)
	for range many {
		go func() {
			for {
				_, err := pb.NewKVClient(r.conn).Range(t.Context(), &pb.RangeRequest{Key: []byte("large/"), RangeEnd: []byte("large0")})
				if status.Code(err) != codes.ResourceExhausted {
					ended <- err
					return
				}
			}
		}()
	}
	read := r.server.methods[pb.KV_Range_FullMethodName]
	eventually(ctx, t, func() bool {
		return read.started.Load() == many+1 && r.server.admits.reads.underWay.Load() == 0
	})
	if _, err := pb.NewKVClient(r.conn).Range(ctx, &pb.RangeRequest{Key: []byte("small")}); err != nil {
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
	eventually(ctx, t, func() bool { return !r.server.admits.busy() && r.server.GRPC.Unsent() == 0 })
}
