package rpc

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/coordd/coordd/coordd/internal/api/apitest"
	"github.com/coordd/coordd/coordd/internal/cluster/maintenance"
	"github.com/coordd/coordd/kvcore"
	"github.com/coordd/coordd/proto/coordpb"
	"github.com/coordd/coordd/proto/coordv1"
)

const smallQuota = 8 << 20

func withSmallQuota(c *Config) {
	c.Quota = &maintenance.Quota{Member: maintenance.NewMember(c.Node, c.Store, c.Logger), Bytes: smallQuota}
}

func (r *harness) limit(t *testing.T, prefix string, keys, bytes int64) {
	t.Helper()
	if _, err := coordv1.NewSpaceClient(r.Conn).Limit(t.Context(), &coordv1.LimitRequest{Prefix: []byte(prefix), MaxKeys: &keys, MaxBytes: &bytes}); err != nil {
		t.Fatal(err)
	}
}

func putInTxn(ctx context.Context, kv clientv3.KV, key string, bytes int) error {
	_, err := kv.Txn(ctx).Then(clientv3.OpPut(key, strings.Repeat("v", bytes))).Commit()
	return err
}

// untilRefused repeats a write, and returns how it is refused.
func untilRefused(t *testing.T, write func(i int) error) error {
	t.Helper()
	for i := range 2000 {
		if err := write(i); err != nil {
			return err
		}
	}
	t.Fatal("no write is refused")
	return nil
}

// TestReserve uses up each kind of space below a/. With the header, writes pass on every way into the server. In a loop, they are
// refused as before, and another prefix still has the reserve.
func TestReserve(t *testing.T) {
	for name, test := range map[string]struct {
		keys, bytes int64
		rewrites    bool
		refusal     string
	}{
		"keys":    {keys: 3, refusal: `coordd: the prefix "a/" has`},
		"bytes":   {bytes: 1 << 20, refusal: `coordd: the prefix "a/" has`},
		"history": {bytes: 1 << 20, rewrites: true, refusal: "bytes of history"},
		"store":   {keys: 1000, refusal: rpctypes.ErrNoSpace.Error()},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			r, ctx, keys := newHarness(t, withSmallQuota), t.Context(), 0
			r.limit(t, "a/", test.keys, test.bytes)
			r.limit(t, "b/", 0, 1)
			write := func(ctx context.Context, kv clientv3.KV) error {
				if !test.rewrites {
					keys++
				}
				return putInTxn(ctx, kv, fmt.Sprint("a/", keys), 100<<10)
			}
			isRefused := func(what string, err error) {
				t.Helper()
				if err == nil || !strings.Contains(err.Error(), test.refusal) {
					t.Fatalf("%s: got %v, want %q", what, err, test.refusal)
				}
			}
			isRefused("without the header", untilRefused(t, func(int) error { return write(ctx, r.Client) }))

			reserve := coordv1.WithReserve(ctx)
			conn := r.server.ConnFor(ctx)
			forCaller, leases := KVClient(ctx, conn), pb.NewLeaseClient(conn)
			for way, kv := range map[string]clientv3.KV{
				"gRPC": r.Client, "Conn": KVClient(ctx, r.server.Conn()), "InProcess": r.server.InProcess("", false), "ConnFor": forCaller,
			} {
				if err := write(reserve, kv); err != nil {
					t.Errorf("%s, with the header: %v", way, err)
				}
				isRefused(way+", without the header", write(ctx, kv))
			}
			if _, err := leases.LeaseGrant(reserve, &pb.LeaseGrantRequest{TTL: 60}); err != nil {
				t.Errorf("a lease, with the header: %v", err)
			}

			isRefused("in a loop", untilRefused(t, func(int) error { return write(reserve, r.Client) }))
			if writes := r.Store.Counts().ReserveWrites.Load(); writes < 10 || writes > 15 {
				t.Errorf("%d writes of 100 KiB came from the reserve, want a third of 4 MiB", writes)
			}
			if err := putInTxn(reserve, r.Client, "b/pause", 200); err != nil {
				t.Errorf("another prefix: %v", err)
			}
		})
	}
}

// TestReserveIsOnlyForRefusedWrites checks that the log has no command of format 3 while there is room.
func TestReserveIsOnlyForRefusedWrites(t *testing.T) {
	r := newHarness(t, nil)
	r.limit(t, "a/", 1, 0)
	if _, err := r.Client.Grant(coordv1.WithReserve(t.Context()), 60); err != nil {
		t.Fatal(err)
	}
	if writes := r.Store.Counts().ReserveWrites.Load(); writes != 0 {
		t.Errorf("%d writes came from the reserve", writes)
	}
}

// release is another member that reports a format, or does not answer while that is 0.
type release struct {
	coordpb.PeerClient
	format, observer *atomic.Uint32
}

func (r release) State(context.Context, *coordpb.StateRequest, ...grpc.CallOption) (*coordv1.MemberState, error) {
	if r.format.Load() == 0 {
		return nil, status.Error(codes.Unavailable, "down")
	}
	return &coordv1.MemberState{Format: r.format.Load(), Observers: []*coordv1.Observer{{Format: r.observer.Load()}}}, nil
}

// TestReserveWaitsForAllMembers takes another member and its observer through an upgrade, a failure and a downgrade.
func TestReserveWaitsForAllMembers(t *testing.T) {
	other := release{format: new(atomic.Uint32), observer: new(atomic.Uint32)}
	r := newHarness(t, func(c *Config) { c.MaxLearners, c.Member = 1, func(uint64) coordpb.PeerClient { return other } })
	if _, err := r.Client.MemberAddAsLearner(t.Context(), []string{"http://127.0.0.1:3"}); err != nil {
		t.Fatal(err)
	}
	r.Alarm(t, pb.AlarmRequest_ACTIVATE, apitest.MemberID, pb.AlarmType_NOSPACE)
	for _, step := range []struct {
		what             string
		format, observer uint32
		want             error
	}{
		{"has never answered", 0, 0, rpctypes.ErrNoSpace},
		{"runs an earlier release", 2, kvcore.Format, rpctypes.ErrNoSpace},
		{"has an observer of an earlier release", kvcore.Format, 0, rpctypes.ErrNoSpace},
		{"is upgraded", kvcore.Format, kvcore.Format, nil},
		{"is down", 0, 0, nil},
		{"has gone back", 2, kvcore.Format, rpctypes.ErrNoSpace},
	} {
		other.format.Store(step.format)
		other.observer.Store(step.observer)
		r.server.formats.mu.Lock()
		r.server.formats.next = time.Time{}
		r.server.formats.mu.Unlock()
		if _, err := r.Client.Grant(coordv1.WithReserve(t.Context()), 60); !errors.Is(err, step.want) {
			t.Errorf("another member %s: got %v, want %v", step.what, err, step.want)
		}
	}
}

// witness is another member that has heard of formats.
type witness struct {
	coordpb.PeerClient
	heard map[uint64]uint32
}

func (w witness) State(context.Context, *coordpb.StateRequest, ...grpc.CallOption) (*coordv1.MemberState, error) {
	return &coordv1.MemberState{Format: kvcore.Format, HeardFormats: w.heard}, nil
}

// TestReserveAfterARestart has a member that was down when this one started. The third one has heard its format.
func TestReserveAfterARestart(t *testing.T) {
	for format, want := range map[uint32]error{kvcore.Format: nil, 2: rpctypes.ErrNoSpace} {
		var down atomic.Uint64
		r := newHarness(t, func(c *Config) {
			c.MaxLearners, c.Member = 2, func(id uint64) coordpb.PeerClient {
				if id == down.Load() {
					return release{format: new(atomic.Uint32)}
				}
				return witness{heard: map[uint64]uint32{down.Load(): format}}
			}
		})
		for _, url := range []string{"http://127.0.0.1:3", "http://127.0.0.1:4"} {
			added, err := r.Client.MemberAddAsLearner(t.Context(), []string{url})
			if err != nil {
				t.Fatal(err)
			}
			down.CompareAndSwap(0, added.Member.ID)
		}
		r.Alarm(t, pb.AlarmRequest_ACTIVATE, apitest.MemberID, pb.AlarmType_NOSPACE)
		if _, err := r.Client.Grant(coordv1.WithReserve(t.Context()), 60); !errors.Is(err, want) {
			t.Errorf("the member that is down had format %d: got %v, want %v", format, err, want)
		}
		if told := r.server.MemberState().GetHeardFormats()[down.Load()]; told != format {
			t.Errorf("the next member that restarts would hear of format %d, want %d", told, format)
		}
	}
}
