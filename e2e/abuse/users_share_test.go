//go:build long

package abuse

import (
	"context"
	"errors"
	"fmt"
	"io"
	"strings"
	"testing"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"
	"golang.org/x/sync/errgroup"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"
)

// refused reports whether the member refuses one more watch on a stream.
func refused(t *testing.T, stream pb.Watch_WatchClient) bool {
	t.Helper()
	if err := stream.Send(createWatch("/alice/k")); err != nil && !errors.Is(err, io.EOF) {
		t.Fatal(err)
	}
	r, err := stream.Recv()
	if status.Code(err) == codes.ResourceExhausted {
		return true
	}
	if err != nil {
		t.Fatal(err)
	}
	if r.Canceled && r.CancelReason != rpctypes.ErrTooManyRequests.Error() {
		t.Fatalf("the member canceled a watch for another reason: %s", r.CancelReason)
	}
	return r.Canceled
}

// TestShareOfOneUser checks that the limits for watches and streams apply to a user, not to a connection, and that
// other users are not affected.
func TestShareOfOneUser(t *testing.T) {
	s := besiegeQuietly(t, "--max-watches-per-user", "10", "--max-calls-per-user", "5")
	s.lock(t)
	in, err := pb.NewAuthClient(s.raw(t)).Authenticate(t.Context(), &pb.AuthenticateRequest{Name: "alice", Password: aliceSecret})
	if err != nil {
		t.Fatal(err)
	}
	open := func() (stream pb.Watch_WatchClient, end func()) {
		ctx, cancel := context.WithCancel(with(t.Context(), in.Token))
		stream, err := pb.NewWatchClient(s.raw(t)).Watch(ctx)
		if err != nil {
			t.Fatal(err)
		}
		return stream, cancel
	}
	first, endFirst := open()
	for range 8 {
		if refused(t, first) {
			t.Fatal("the member refuses a watch within the user's limit")
		}
	}
	second, _ := open()
	for i, want := range []bool{false, false, true} {
		if refused(t, second) != want {
			t.Errorf("after %d watches on two connections, the member refuses one more: %t", 8+i, !want)
		}
	}
	if !refused(t, first) {
		t.Error("the first connection gets a watch above the user's limit")
	}
	for range 3 {
		stream, _ := open()
		if !refused(t, stream) {
			t.Error("a new connection gets a watch above the user's limit")
		}
	}
	if sixth, _ := open(); !refused(t, sixth) {
		t.Error("the member accepts a sixth stream of one user")
	}
	endFirst()
	s.witness.await(t, 3) // root has its own share; the first stream ends soon
	for {
		if stream, _ := open(); !refused(t, stream) {
			return
		}
		s.witness.await(t, 1)
	}
}

// TestLeaseBomb grants very many leases. Each must need little memory.
func TestLeaseBomb(t *testing.T) {
	n := strength(5000, 100_000)
	s := besiege(t)
	s.endure(t, int64(n)*3<<10+64*mib, func(t *testing.T) func() {
		client, before := s.client(t), s.heap(t)
		var g errgroup.Group
		g.SetLimit(256)
		for range n {
			g.Go(func() error {
				_, err := client.Grant(t.Context(), 3600)
				return err
			})
		}
		if err := g.Wait(); err != nil {
			t.Fatal(err)
		}
		t.Logf("%d bytes of heap for each lease", (s.heap(t)-before)/int64(n))
		return func() { s.revokeAll(t, client) }
	})
}

func (s *siege) revokeAll(t *testing.T, client *clientv3.Client) {
	t.Helper()
	leases, err := client.Leases(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	var g errgroup.Group
	g.SetLimit(256)
	for _, l := range leases.Leases {
		g.Go(func() error {
			_, err := client.Revoke(t.Context(), l.ID)
			return err
		})
	}
	if err := g.Wait(); err != nil {
		t.Fatal(err)
	}
}

// TestLeasesEndAtTheQuota checks that a full store refuses leases like keys.
func TestLeasesEndAtTheQuota(t *testing.T) {
	s := besiegeQuietly(t, "--quota-backend-bytes", fmt.Sprint(mib))
	client := s.client(t)
	value := strings.Repeat("v", 100<<10)
	for i := 0; ; i++ {
		if _, err := client.Put(t.Context(), fmt.Sprint(i), value); err != nil {
			break
		} else if i > 100 {
			t.Fatal("the store accepts more than its quota")
		}
	}
	if _, err := client.Grant(t.Context(), 60); !strings.Contains(fmt.Sprint(err), rpctypes.ErrNoSpace.Error()) {
		t.Errorf("a lease grant in a full store: %v, want ErrNoSpace", err)
	}
}

// TestBusyClientWithinDefaults acts like an API server of Kubernetes: thousands of watches and hundreds of concurrent
// calls on one connection. The default limits must allow that.
func TestBusyClientWithinDefaults(t *testing.T) {
	watches, callers, calls := strength(3000, 10_000), 300, strength(8, 200)
	s := besiege(t)
	client := s.client(t)
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	var watching []clientv3.WatchChan
	for i := range watches {
		own := clientv3.WithRequireLeader(ctx)
		if i%10 == 0 { // on a separate stream
			own = metadata.AppendToOutgoingContext(own, "watch", fmt.Sprint(i))
		}
		watching = append(watching, client.Watch(own, fmt.Sprintf("/registry/%d/", i%callers), clientv3.WithPrefix(), clientv3.WithProgressNotify(), clientv3.WithCreatedNotify()))
	}
	for i, events := range watching {
		if r := <-events; r.Err() != nil || !r.Created {
			t.Fatalf("the member did not create watch %d: %v", i, r.Err())
		}
	}
	var g errgroup.Group
	for i := range callers {
		g.Go(func() error {
			for n := range calls {
				key := fmt.Sprintf("/registry/%d/%d", i, n)
				if _, err := client.Txn(ctx).If(clientv3.Compare(clientv3.ModRevision(key), "=", 0)).Then(clientv3.OpPut(key, "v")).Else(clientv3.OpGet(key)).Commit(); err != nil {
					return fmt.Errorf("create %s: %w", key, err)
				}
				if _, err := client.Get(ctx, fmt.Sprintf("/registry/%d/", i), clientv3.WithPrefix(), clientv3.WithLimit(500)); err != nil {
					return fmt.Errorf("list: %w", err)
				}
			}
			return nil
		})
	}
	if err := g.Wait(); err != nil {
		t.Error(err)
	}
	for i, events := range watching {
		for seen := 0; seen < calls; {
			r := <-events
			if r.Err() != nil {
				t.Fatalf("watch %d failed: %v", i, r.Err())
			}
			seen += len(r.Events)
		}
	}
}
