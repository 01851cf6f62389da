package rpc

import (
	"context"
	"os"
	"path/filepath"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/coordd/coordd/coordd/internal/api/token"
	"github.com/coordd/coordd/proto/coordv1"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
)

// watchAs opens a watch of mine/ with a caller's identity.
func (r *rig) watchAs(t *testing.T, ctx context.Context) *stream {
	t.Helper()
	client, err := pb.NewWatchClient(r.conn).Watch(ctx)
	if err != nil {
		t.Fatal(err)
	}
	s := &stream{t, client}
	s.create(&pb.WatchCreateRequest{Key: []byte("mine/"), RangeEnd: []byte("mine0")})
	if got := s.next(); !got.Created || got.Canceled {
		t.Fatalf("a permitted watch was not created: %v", got)
	}
	return s
}

// wantEnd fails unless the stream ends with the code before another event.
func (s *stream) wantEnd(code codes.Code) {
	s.t.Helper()
	if got, err := s.Recv(); status.Code(err) != code {
		s.t.Errorf("Recv returned %v, %v; want the stream to end with %v", got, err, code)
	}
}

func (s *stream) wantEvent(key string) {
	s.t.Helper()
	if got := s.next(); len(got.Events) != 1 || string(got.Events[0].Kv.Key) != key {
		s.t.Errorf("the watch returned %v, want an event of %s", got, key)
	}
}

func TestWatchEndsAfterRevocation(t *testing.T) {
	r := newAuthRig(t, nil)
	root, alice := r.withAlice(t)
	s, other := r.watchAs(t, alice), r.watchAs(t, root)
	if _, err := r.client.RoleAdd(root, "other"); err != nil {
		t.Fatal(err)
	}
	if _, err := r.client.Put(root, "mine/a", "1"); err != nil {
		t.Fatal(err)
	}
	s.wantEvent("mine/a")
	if _, err := r.client.UserRevokeRole(root, "alice", "role"); err != nil {
		t.Fatal(err)
	}
	if _, err := r.client.Put(root, "mine/b", "secret"); err != nil {
		t.Fatal(err)
	}
	if got := s.next(); !got.Canceled || got.Created || got.WatchId != 0 || got.CancelReason != rpctypes.ErrGRPCPermissionDenied.Error() {
		t.Errorf("the watch returned %v, want it canceled: permission denied", got)
	}
	other.wantEvent("mine/a")
	other.wantEvent("mine/b")
}

func TestWatchesEndWhenAuthIsEnabled(t *testing.T) {
	r := newRig(t, nil)
	s := r.watchAs(t, t.Context())
	r.enableAuth(t)
	if _, err := r.client.Put(r.login(t, "root", "r"), "mine/a", "secret"); err != nil {
		t.Fatal(err)
	}
	s.wantEnd(codes.Unavailable)
}

// TestNewPasswordEndsStreams checks that a new password ends the user's streams, and that a client with the new
// password can continue.
func TestNewPasswordEndsStreams(t *testing.T) {
	r := newAuthRig(t, nil)
	root, alice := r.withAlice(t)
	watch, other := r.watchAs(t, alice), r.watchAs(t, root)
	renewals, err := pb.NewLeaseClient(r.conn).LeaseKeepAlive(alice)
	if err != nil {
		t.Fatal(err)
	}
	if err := renewals.Send(&pb.LeaseKeepAliveRequest{ID: 1}); err != nil {
		t.Fatal(err)
	}
	if _, err := renewals.Recv(); err != nil {
		t.Fatal(err)
	}
	if _, err := r.client.UserChangePassword(root, "alice", "new"); err != nil {
		t.Fatal(err)
	}
	watch.wantEnd(codes.Unavailable)
	if _, err := renewals.Recv(); status.Code(err) != codes.Unavailable {
		t.Errorf("the keep-alive stream ended with %v, want Unavailable", err)
	}
	if _, err := r.client.Put(root, "mine/a", "1"); err != nil {
		t.Fatal(err)
	}
	other.wantEvent("mine/a")
}

func TestDeletedUserHasNoAccess(t *testing.T) {
	for _, setting := range []string{"simple", "jwt,sign-method=HS256,priv-key="} {
		t.Run(setting[:3], func(t *testing.T) {
			r := newAuthRig(t, func(c *Config) { useTokens(t, c, setting, time.Now) })
			root, alice := r.withAlice(t)
			s := r.watchAs(t, alice)
			if _, err := r.client.UserDelete(root, "alice"); err != nil {
				t.Fatal(err)
			}
			if got := s.next(); !got.Canceled || got.CancelReason != rpctypes.ErrGRPCPermissionDenied.Error() {
				t.Errorf("the watch returned %v, want it canceled: permission denied", got)
			}
			_, list := pb.NewClusterClient(r.conn).MemberList(alice, &pb.MemberListRequest{})
			_, grant := pb.NewLeaseClient(r.conn).LeaseGrant(alice, &pb.LeaseGrantRequest{TTL: 60})
			for name, err := range map[string]error{"member list": list, "lease grant": grant} {
				if status.Code(err) != codes.Unauthenticated {
					t.Errorf("%s by a deleted user: %v, want Unauthenticated", name, err)
				}
			}
			if n := len(r.store.Leases().List()); n != 0 {
				t.Errorf("a deleted user got %d leases", n)
			}
		})
	}
}

// useTokens sets the kind of tokens. If the setting ends with "=", useTokens appends the name of a file with a
// secret.
func useTokens(t *testing.T, c *Config, setting string, now func() time.Time) {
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
	t.Parallel()
	var later atomic.Int64 // nanoseconds by which the tokens' clock is ahead
	r := newAuthRig(t, func(c *Config) {
		useTokens(t, c, "jwt,sign-method=HS256,priv-key=", func() time.Time { return time.Now().Add(time.Duration(later.Load())) })
	})
	root, alice := r.withAlice(t)
	watch := r.watchAs(t, alice)
	lock, err := coordv1.NewLocksClient(r.conn).Acquire(root, &coordv1.LockRequest{Name: "nightly", TtlSeconds: 2})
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
	root = r.login(t, "root", "r")
	if _, err := r.client.UserAdd(root, "carol", "c"); err != nil {
		t.Fatal(err)
	}
	if _, err := r.client.Put(root, "mine/a", "1"); err != nil {
		t.Fatal(err)
	}
	watch.wantEvent("mine/a")
	watch.create(&pb.WatchCreateRequest{Key: []byte("mine/b")})
	if got := watch.next(); got.Canceled {
		t.Errorf("a new watch on the old stream was canceled: %v", got)
	}
	for range 2 * beatsPerTTL { // longer than the session's TTL
		if event, err := lock.Recv(); event.GetRenewed() == nil {
			t.Fatalf("the lock's stream returned %v, %v; want a renewal", event, err)
		}
	}
}
