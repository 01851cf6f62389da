package rpc

import (
	"context"
	"errors"
	"testing"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/peer"

	"github.com/coordd/coordd/coordd/internal/api/apitest"
)

func TestInProcess(t *testing.T) {
	r := newHarness(t, nil)
	c := r.server.InProcess("", false)
	if _, err := c.Put(t.Context(), "a", "1"); err != nil {
		t.Fatal(err)
	}
	txn, err := c.Txn(t.Context()).If(clientv3.Compare(clientv3.Value("a"), "=", "1")).Then(clientv3.OpPut("a", "2"), clientv3.OpDelete("b")).Commit()
	if err != nil || !txn.Succeeded {
		t.Fatalf("Txn returned %+v, %v", txn, err)
	}
	if got, err := c.Get(t.Context(), "a"); err != nil || len(got.Kvs) != 1 || string(got.Kvs[0].Value) != "2" || got.Header.GetMemberId() != apitest.MemberID {
		t.Errorf("Get returned %+v, %v", got, err)
	}
	if gone, err := c.Delete(t.Context(), "a"); err != nil || gone.Deleted != 1 {
		t.Errorf("Delete returned %+v, %v", gone, err)
	}
	if _, err := c.Put(t.Context(), "", ""); !errors.Is(err, rpctypes.ErrEmptyKey) {
		t.Errorf("Put with an empty key returned %v", err)
	}
}

// TestLargeAnswersInProcess checks that large responses arrive complete, and that their memory is released.
func TestLargeAnswersInProcess(t *testing.T) {
	r := newHarness(t, nil)
	r.fillRange(t, 2000, 1000)
	c := r.server.InProcess("", false)
	if got, err := c.Get(t.Context(), "large/", all...); err != nil || len(got.Kvs) != 2000 {
		t.Errorf("Get of 2000 keys failed or missed keys: %v", err)
	}
	if got, err := c.Get(t.Context(), "large/", clientv3.WithPrefix(), clientv3.WithLimit(20)); err != nil || len(got.Kvs) != 20 {
		t.Errorf("Get of 20 keys failed or missed keys: %v", err)
	}
	txn, err := c.Txn(t.Context()).Then(clientv3.OpGet("large/", all...)).Commit()
	if err != nil || len(txn.Responses[0].GetResponseRange().Kvs) != 2000 {
		t.Errorf("Txn with a large Get failed or missed keys: %v", err)
	}
	if gone, err := c.Delete(t.Context(), "large/", clientv3.WithPrefix(), clientv3.WithPrevKV()); err != nil || len(gone.PrevKvs) != 2000 {
		t.Errorf("Delete with previous values failed or missed keys: %v", err)
	}
	if !r.allMemoryFree() {
		t.Error("memory is still reserved after all responses arrived")
	}
}

// TestInProcessPermissions checks that a call in this process has exactly the permissions of its user or
// certificate.
func TestInProcessPermissions(t *testing.T) {
	r := newAuthHarness(t, func(c *Config) { c.ClientCertAuth = true })
	r.WithAlice(t)
	for name, c := range map[string]struct {
		ctx       context.Context
		user, key string
		want      error
	}{
		"no user":                             {t.Context(), "", "mine/k", rpctypes.ErrUserEmpty},
		"alice":                               {t.Context(), "alice", "mine/k", nil},
		"alice, forbidden key":                {t.Context(), "alice", "other", rpctypes.ErrPermissionDenied},
		"unknown user":                        {t.Context(), "bob", "mine/k", rpctypes.ErrPermissionDenied},
		"certificate of alice":                {apitest.Incoming("alice"), "", "mine/k", nil},
		"certificate of alice, forbidden key": {apitest.Incoming("alice"), "", "other", rpctypes.ErrPermissionDenied},
		"alice with root's certificate, forbidden key": {apitest.Incoming("root"), "alice", "other", rpctypes.ErrPermissionDenied},
		"alice with a wrong token":                     {apitest.Incoming("", rpctypes.TokenFieldNameGRPC, "wrong"), "alice", "mine/k", nil},
		"no user with a wrong token":                   {apitest.Incoming("", rpctypes.TokenFieldNameGRPC, "wrong"), "", "mine/k", rpctypes.ErrInvalidAuthToken},
	} {
		client := r.server.InProcess(c.user, false)
		if _, err := client.Put(c.ctx, c.key, ""); !errors.Is(err, c.want) {
			t.Errorf("%s: put: %v, want %v", name, err, c.want)
		}
		if _, err := client.Get(c.ctx, c.key); !errors.Is(err, c.want) {
			t.Errorf("%s: get: %v, want %v", name, err, c.want)
		}
		_, err := client.Txn(c.ctx).Then(clientv3.OpPut(c.key, "")).Commit()
		if !errors.Is(err, c.want) {
			t.Errorf("%s: txn: %v, want %v", name, err, c.want)
		}
	}
}

// TestInProcessNeedsAProof checks that a client that needs a proof acts as its user only for this member and for callers
// with a certificate.
func TestInProcessNeedsAProof(t *testing.T) {
	r := newAuthHarness(t, func(c *Config) { c.ClientCertAuth = true })
	r.WithAlice(t)
	client := r.server.InProcess("alice", true)
	for name, c := range map[string]struct {
		ctx  context.Context
		want error
	}{
		"this member":                  {t.Context(), nil},
		"a caller with a certificate":  {apitest.Incoming("bob"), nil},
		"a caller without certificate": {peer.NewContext(t.Context(), &peer.Peer{}), rpctypes.ErrUserEmpty},
	} {
		if _, err := client.Put(c.ctx, "mine/k", ""); !errors.Is(err, c.want) {
			t.Errorf("%s: %v, want %v", name, err, c.want)
		}
	}
}

// TestInProcessEndsAtTheDeadline checks that reads and writes without a quorum end at the caller's deadline.
func TestInProcessEndsAtTheDeadline(t *testing.T) {
	r := newHarness(t, func(c *Config) { c.RequestTimeout = time.Hour }, 1, 2)
	c := r.server.InProcess("", false)
	ctx, cancel := context.WithTimeout(t.Context(), 20*time.Millisecond)
	defer cancel()
	if _, err := c.Put(ctx, "a", ""); err == nil {
		t.Error("a put succeeded without a quorum")
	}
	if _, err := c.Get(ctx, "a"); err == nil {
		t.Error("a get succeeded without a quorum")
	}
}

// TestCallsInProcessAreCountedAndBounded checks that calls from other protocols are counted and limited like gRPC
// calls.
func TestCallsInProcessAreCountedAndBounded(t *testing.T) {
	r := newHarness(t, nil)
	put := func() error {
		_, err := pb.NewKVClient(r.server.Conn()).Put(t.Context(), &pb.PutRequest{Key: []byte("k")})
		return err
	}
	if err := put(); err != nil {
		t.Fatal(err)
	}
	if got := r.server.methods[pb.KV_Put_FullMethodName].handled[codes.OK].Load(); got != 1 {
		t.Errorf("%d puts were counted, want 1", got)
	}
	if r.server.Admission.Busy() {
		t.Error("the limiter still counts a call that has ended")
	}
	r.server.Admission.SetLimits(unlimited, 0)
	if err := put(); !errors.Is(err, rpctypes.ErrGRPCRequestTooManyRequests) {
		t.Errorf("a put through a closed limiter returned %v", err)
	}
}
