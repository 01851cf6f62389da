package coordapi

import (
	"context"
	"os"
	"path/filepath"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/coordd/coordd/coordd/internal/api/apitest"
	"github.com/coordd/coordd/coordd/internal/api/rpc"
	"github.com/coordd/coordd/coordd/internal/api/token"
	"github.com/coordd/coordd/proto/coordv1"
)

// watchAs opens a watch of mine/ with a caller's identity.
func (r *harness) watchAs(t *testing.T, ctx context.Context) *apitest.WatchStream {
	t.Helper()
	client, err := pb.NewWatchClient(r.Conn).Watch(ctx)
	if err != nil {
		t.Fatal(err)
	}
	s := &apitest.WatchStream{T: t, Watch_WatchClient: client}
	s.Create(&pb.WatchCreateRequest{Key: []byte("mine/"), RangeEnd: []byte("mine0")})
	if got := s.Next(); !got.Created || got.Canceled {
		t.Fatalf("a permitted watch was not created: %v", got)
	}
	return s
}

func TestWatchEndsAfterRevocation(t *testing.T) {
	r := newAuthHarness(t, nil)
	root, alice := r.WithAlice(t)
	s, other := r.watchAs(t, alice), r.watchAs(t, root)
	if _, err := r.Client.RoleAdd(root, "other"); err != nil {
		t.Fatal(err)
	}
	if _, err := r.Client.Put(root, "mine/a", "1"); err != nil {
		t.Fatal(err)
	}
	s.WantEvent("mine/a")
	other.WantEvent("mine/a") // before the next put, or one response could have both events
	if _, err := r.Client.UserRevokeRole(root, "alice", "role"); err != nil {
		t.Fatal(err)
	}
	if _, err := r.Client.Put(root, "mine/b", "secret"); err != nil {
		t.Fatal(err)
	}
	if got := s.Next(); !got.Canceled || got.Created || got.WatchId != 0 || got.CancelReason != rpctypes.ErrGRPCPermissionDenied.Error() {
		t.Errorf("the watch returned %v, want it canceled: permission denied", got)
	}
	other.WantEvent("mine/b")
}

func TestWatchesEndWhenAuthIsEnabled(t *testing.T) {
	r := newHarness(t, nil)
	s := r.watchAs(t, t.Context())
	r.EnableAuth(t)
	if _, err := r.Client.Put(r.Login(t, "root", "r"), "mine/a", "secret"); err != nil {
		t.Fatal(err)
	}
	s.WantEnd(codes.Unavailable)
}

// TestNewPasswordEndsStreams checks that a new password ends the user's streams, and that a client with the new
// password can continue.
func TestNewPasswordEndsStreams(t *testing.T) {
	r := newAuthHarness(t, nil)
	root, alice := r.WithAlice(t)
	watch, other := r.watchAs(t, alice), r.watchAs(t, root)
	renewals, err := pb.NewLeaseClient(r.Conn).LeaseKeepAlive(alice)
	if err != nil {
		t.Fatal(err)
	}
	if err := renewals.Send(&pb.LeaseKeepAliveRequest{ID: 1}); err != nil {
		t.Fatal(err)
	}
	if _, err := renewals.Recv(); err != nil {
		t.Fatal(err)
	}
	if _, err := r.Client.UserChangePassword(root, "alice", "new"); err != nil {
		t.Fatal(err)
	}
	watch.WantEnd(codes.Unavailable)
	if _, err := renewals.Recv(); status.Code(err) != codes.Unavailable {
		t.Errorf("the keep-alive stream ended with %v, want Unavailable", err)
	}
	if _, err := r.Client.Put(root, "mine/a", "1"); err != nil {
		t.Fatal(err)
	}
	other.WantEvent("mine/a")
}

func TestDeletedUserHasNoAccess(t *testing.T) {
	for _, setting := range []string{"simple", "jwt,sign-method=HS256,priv-key="} {
		t.Run(setting[:3], func(t *testing.T) {
			r := newAuthHarness(t, func(c *rpc.Config) { useTokens(t, c, setting, time.Now) })
			root, alice := r.WithAlice(t)
			s := r.watchAs(t, alice)
			if _, err := r.Client.UserDelete(root, "alice"); err != nil {
				t.Fatal(err)
			}
			if got := s.Next(); !got.Canceled || got.CancelReason != rpctypes.ErrGRPCPermissionDenied.Error() {
				t.Errorf("the watch returned %v, want it canceled: permission denied", got)
			}
			_, list := pb.NewClusterClient(r.Conn).MemberList(alice, &pb.MemberListRequest{})
			_, grant := pb.NewLeaseClient(r.Conn).LeaseGrant(alice, &pb.LeaseGrantRequest{TTL: 60})
			for name, err := range map[string]error{"member list": list, "lease grant": grant} {
				if status.Code(err) != codes.Unauthenticated {
					t.Errorf("%s by a deleted user: %v, want Unauthenticated", name, err)
				}
			}
			if n := len(r.Store.Leases().List()); n != 0 {
				t.Errorf("a deleted user got %d leases", n)
			}
		})
	}
}

// useTokens sets the kind of tokens. If the setting ends with "=", useTokens appends the name of a file with a
// secret.
func useTokens(t *testing.T, c *rpc.Config, setting string, now func() time.Time) {
	t.Helper()
	if strings.HasSuffix(setting, "=") {
		secret := filepath.Join(t.TempDir(), "secret")
		if err := os.WriteFile(secret, []byte("secret"), 0o600); err != nil {
			t.Fatal(err)
		}
		setting += secret
	}
	options, err := token.Parse(setting)
	if err != nil {
		t.Fatal(err)
	}
	if c.Tokens, err = options.Open(c.Store.Tokens(), time.Minute, now); err != nil {
		t.Fatal(err)
	}
}

// TestStreamsOutliveTheirToken checks that locks and watches continue after the token that started them has
// expired.
func TestStreamsOutliveTheirToken(t *testing.T) {
	synctest.Test(t, testStreamsOutliveTheirToken)
}

func testStreamsOutliveTheirToken(t *testing.T) {
	var later atomic.Int64 // nanoseconds by which the tokens' clock is ahead
	r := newBubbleHarness(t, func(c *rpc.Config) {
		useTokens(t, c, "jwt,sign-method=HS256,priv-key=", func() time.Time { return time.Now().Add(time.Duration(later.Load())) })
	})
	r.EnableAuth(t)
	root, alice := r.WithAlice(t)
	watch := r.watchAs(t, alice)
	lock, err := coordv1.NewLocksClient(r.Conn).Acquire(root, &coordv1.LockRequest{Name: "nightly", TtlSeconds: 2})
	if err != nil {
		t.Fatal(err)
	}
	for granted := false; !granted; {
		event, err := lock.Recv()
		if err != nil {
			t.Fatal(err)
		}
		granted = event.GetGranted() != nil
	}
	later.Store(int64(time.Hour))
	root = r.Login(t, "root", "r")
	if _, err := r.Client.UserAdd(root, "carol", "c"); err != nil {
		t.Fatal(err)
	}
	if _, err := r.Client.Put(root, "mine/a", "1"); err != nil {
		t.Fatal(err)
	}
	watch.WantEvent("mine/a")
	watch.Create(&pb.WatchCreateRequest{Key: []byte("mine/b")})
	if got := watch.Next(); got.Canceled {
		t.Errorf("a new watch on the old stream was canceled: %v", got)
	}
	for range 2 * beatsPerTTL { // longer than the session's TTL
		if event, err := lock.Recv(); event.GetRenewed() == nil {
			t.Fatalf("the lock's stream returned %v, %v; want a renewal", event, err)
		}
	}
}
