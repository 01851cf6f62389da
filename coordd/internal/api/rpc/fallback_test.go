package rpc

import (
	"context"
	"sync/atomic"
	"testing"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"
	"google.golang.org/grpc/metadata"

	"github.com/coordd/coordd/coordd/internal/api/apitest"
	"github.com/coordd/coordd/e2e/testenv"
	"github.com/coordd/coordd/proto/coordv1"
	"github.com/coordd/coordd/proto/storeerr"
)

// fallbackFixture is a member with the users root and alice. alice may write the keys below "mine/".
type fallbackFixture struct {
	*harness
	root, alice context.Context
	// commit makes a call as alice.
	commit func(*coordv1.FallbackRequest) error
	// afterChecks is called once, between the checks of a fallback and its proposal.
	afterChecks atomic.Pointer[func() error]
}

// byEachFallbackDoor runs a test on the fast path, on the path with a goroutine, and for a user with a certificate.
func byEachFallbackDoor(t *testing.T, test func(*testing.T, *fallbackFixture)) {
	for name, door := range map[string]func(*fallbackFixture, *coordv1.FallbackRequest) error{
		"fast path": func(f *fallbackFixture, r *coordv1.FallbackRequest) error {
			_, err := coordv1.NewFallbacksClient(f.Conn).Commit(f.alice, r)
			return err
		},
		"goroutine": func(f *fallbackFixture, r *coordv1.FallbackRequest) error {
			token, _ := metadata.FromOutgoingContext(f.alice)
			_, err := coordv1.NewFallbacksClient(f.server.Conn()).Commit(metadata.NewIncomingContext(f.alice, token), r)
			return err
		},
		"certificate": func(f *fallbackFixture, r *coordv1.FallbackRequest) error {
			_, err := coordv1.NewFallbacksClient(f.server.Conn()).Commit(apitest.Incoming("alice"), r)
			return err
		},
	} {
		t.Run(name, func(t *testing.T) {
			f := &fallbackFixture{harness: newAuthHarness(t, func(c *Config) { c.ClientCertAuth = true })}
			f.root, f.alice = f.WithAlice(t)
			f.commit = func(r *coordv1.FallbackRequest) error { return door(f, r) }
			f.server.checks = append(f.server.checks, f.changeUsers)
			f.changed()
			test(t, f)
		})
	}
}

func (f *fallbackFixture) changeUsers(_ *Server, o *operation) (wait func() error, err error) {
	if o.fallback == nil {
		return nil, nil
	}
	if change := f.afterChecks.Swap(nil); change != nil {
		return nil, (*change)()
	}
	return nil, nil
}

// expect makes a call, and compares its error and whether it has written.
func (f *fallbackFixture) expect(t *testing.T, what string, r *coordv1.FallbackRequest, want error, wantWritten bool) {
	t.Helper()
	before := f.Store.Revision()
	err := f.commit(r)
	apitest.WantStatus(t, what, err, want)

	if written := f.Store.Revision() != before; written != wantWritten {
		t.Errorf("%s: written is %t, want %t", what, written, wantWritten)
	}
	if wantWritten && !storeerr.MayHaveApplied(err) {
		t.Errorf("%s: clients take %v for proof that nothing was written", what, err)
	}
	if f.afterChecks.Load() != nil {
		t.Errorf("%s: the call has not passed the checks", what)
	}
}

func fallbackOf(key, deniedKey string) *coordv1.FallbackRequest {
	return &coordv1.FallbackRequest{Txn: txnOf(&pb.PutRequest{Key: []byte(key)}), DeniedKey: []byte(deniedKey)}
}

func TestFallbackNeedsADenial(t *testing.T) {
	byEachFallbackDoor(t, func(t *testing.T, f *fallbackFixture) {
		f.expect(t, "the key is denied", fallbackOf("mine/a", "other"), nil, true)
		f.expect(t, "the key is permitted", fallbackOf("mine/a", "mine/b"), errKeyPermitted, false)
		f.expect(t, "the transaction is denied", fallbackOf("other", "other"), rpctypes.ErrGRPCPermissionDenied, false)

		f.expect(t, "no key", fallbackOf("mine/a", ""), errNoFallback, false)
		f.expect(t, "no transaction", &coordv1.FallbackRequest{DeniedKey: []byte("other")}, errNoFallback, false)
		f.expect(t, "no write", &coordv1.FallbackRequest{Txn: &pb.TxnRequest{}, DeniedKey: []byte("other")}, errNoFallback, false)

		_, err := f.Client.UserGrantRole(f.root, "alice", "root")
		testenv.Must(t, err)
		f.expect(t, "the role root", fallbackOf("mine/a", "other"), errKeyPermitted, false)

		_, err = f.Client.UserRevokeRole(f.root, "alice", "root")
		testenv.Must(t, err)
		_, err = f.Client.AuthDisable(f.root)
		testenv.Must(t, err)
		f.expect(t, "authentication is disabled", fallbackOf("mine/a", "other"), errKeyPermitted, false)
	})
}

// TestUsersChangeDuringAFallback puts a change of users into the log between the checks of a call and its command. The
// same happens at a member that is behind, even if the change was acknowledged before the call began.
func TestUsersChangeDuringAFallback(t *testing.T) {
	byEachFallbackDoor(t, func(t *testing.T, f *fallbackFixture) {
		permit := func(key string) error {
			_, err := f.Client.RoleGrantPermission(f.root, "role", key, "", clientv3.PermissionType(clientv3.PermWrite))
			return err
		}
		disable := func() error {
			_, err := f.Client.AuthDisable(f.root)
			return err
		}

		f.afterChecks.Store(new(func() error { return permit("unrelated") }))
		f.expect(t, "another key is permitted", fallbackOf("mine/a", "first"), nil, true)

		f.afterChecks.Store(new(func() error { return permit("first") }))
		f.expect(t, "the key is permitted", fallbackOf("mine/a", "first"), errKeyPermitted, false)

		f.afterChecks.Store(&disable)
		f.expect(t, "authentication is disabled", fallbackOf("mine/a", "second"), errDenialEnded, true)
	})
}

// Enabling authentication does not raise the revision of the users, so disabling it must.
func TestKeyIsPermittedWhileAuthenticationIsDisabled(t *testing.T) {
	byEachFallbackDoor(t, func(t *testing.T, f *fallbackFixture) {
		f.afterChecks.Store(new(func() error {
			if _, err := f.Client.AuthDisable(f.root); err != nil {
				return err
			}
			if _, err := f.Client.UserGrantRole(t.Context(), "alice", "root"); err != nil {
				return err
			}
			_, err := f.Client.AuthEnable(t.Context())
			return err
		}))

		before := f.Store.Revision()
		if err := f.commit(fallbackOf("mine/a", "other")); storeerr.MayHaveApplied(err) || f.Store.Revision() != before {
			t.Errorf("the call returned %v at revision %d, want a refusal at %d", err, f.Store.Revision(), before)
		}
	})
}
