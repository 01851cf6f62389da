package etcdapi

import (
	"context"
	"errors"
	"testing"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"
	"google.golang.org/grpc/status"

	"github.com/coordd/coordd/coordd/internal/api/apitest"
	"github.com/coordd/coordd/coordd/internal/api/rpc"
	"github.com/coordd/coordd/proto/v3electionpb"
	"github.com/coordd/coordd/proto/v3lockpb"
)

// TestLockAndElectionPermissions checks that a call has exactly the permissions of its caller, with a token
// and with a certificate.
func TestLockAndElectionPermissions(t *testing.T) {
	r := newAuthHarness(t, func(c *rpc.Config) { c.ClientCertAuth = true })
	_, alice := r.WithAlice(t)
	locks, elections := v3lockpb.NewLockClient(r.Conn), v3electionpb.NewElectionClient(r.Conn)
	lease, err := r.Client.Grant(alice, 60)
	if err != nil {
		t.Fatal(err)
	}
	calls := func(ctx context.Context, name string) map[string]error {
		_, lock := locks.Lock(ctx, &v3lockpb.LockRequest{Name: []byte(name), Lease: int64(lease.ID)})
		_, bare := locks.Lock(ctx, &v3lockpb.LockRequest{Name: []byte(name)})
		_, campaign := elections.Campaign(ctx, &v3electionpb.CampaignRequest{Name: []byte(name), Lease: int64(lease.ID)})
		leader := &v3electionpb.LeaderKey{Name: []byte(name), Key: []byte(name + "/1"), Rev: 1, Lease: int64(lease.ID)}
		_, proclaim := elections.Proclaim(ctx, &v3electionpb.ProclaimRequest{Leader: leader})
		_, resign := elections.Resign(ctx, &v3electionpb.ResignRequest{Leader: leader})
		_, who := elections.Leader(ctx, &v3electionpb.LeaderRequest{Name: []byte(name)})
		observer, err := elections.Observe(ctx, &v3electionpb.LeaderRequest{Name: []byte(name)})
		if err == nil {
			_, err = observer.Recv()
		}
		return map[string]error{"lock": lock, "lock without lease": bare, "campaign": campaign, "proclaim": proclaim, "resign": resign, "leader": who, "observe": err}
	}
	for call, err := range calls(alice, "other") {
		if status.Convert(err).Message() != rpctypes.ErrPermissionDenied.Error() {
			t.Errorf("%s without permission returned %v", call, err)
		}
	}
	for call, err := range calls(t.Context(), "other") {
		if status.Convert(err).Message() != rpctypes.ErrUserEmpty.Error() {
			t.Errorf("%s without a user returned %v", call, err)
		}
	}
	if _, err := locks.Lock(alice, &v3lockpb.LockRequest{Name: []byte("mine/l"), Lease: int64(lease.ID)}); err != nil {
		t.Error(err)
	}
	server := &Services{Server: r.server}
	if _, err := server.Lock(apitest.Incoming("alice"), &v3lockpb.LockRequest{Name: []byte("mine/certified"), Lease: int64(lease.ID)}); err != nil {
		t.Errorf("Lock with a certificate failed: %v", err)
	}
	if _, err := server.Lock(apitest.Incoming("alice"), &v3lockpb.LockRequest{Name: []byte("other"), Lease: int64(lease.ID)}); !errors.Is(rpc.WireError(err), rpctypes.ErrGRPCPermissionDenied) {
		t.Errorf("Lock with a certificate but without permission returned %v", err)
	}
	left, err := r.Client.Leases(r.Login(t, "root", "r"))
	if err != nil || len(left.Leases) != 1 {
		t.Errorf("the leases are %v, want only the one that the test granted: %v", left, err)
	}
}

// TestLockAfterRevocation checks that a waiter does not get the lock after it has lost the permission.
func TestLockAfterRevocation(t *testing.T) {
	r := newAuthHarness(t, nil)
	root, alice := r.WithAlice(t)
	locks := v3lockpb.NewLockClient(r.Conn)
	holder, err := locks.Lock(root, &v3lockpb.LockRequest{Name: []byte("mine/l")})
	if err != nil {
		t.Fatal(err)
	}
	lease, err := r.Client.Grant(alice, 60)
	if err != nil {
		t.Fatal(err)
	}
	waiting := lockLater(alice, locks, "mine/l", int64(lease.ID))
	keys, cancel := context.WithCancel(root)
	defer cancel()
	for range r.Client.Watch(keys, "mine/l/", clientv3.WithPrefix(), clientv3.WithCreatedNotify()) {
		got, err := r.Client.Get(root, "mine/l/", clientv3.WithPrefix())
		if err != nil {
			t.Fatal(err)
		}
		if len(got.Kvs) == 2 {
			break
		}
	}
	if _, err := r.Client.UserRevokeRole(root, "alice", "role"); err != nil {
		t.Fatal(err)
	}
	root = r.Login(t, "root", "r")
	if _, err := locks.Unlock(root, &v3lockpb.UnlockRequest{Key: holder.GetKey()}); err != nil {
		t.Fatal(err)
	}
	if got := <-waiting; got.err == nil {
		t.Errorf("a waiter got the lock after it had lost the permission: %v", got.response)
	}
}
