//go:build long

package abuse

import (
	"context"
	"crypto/hmac"
	"crypto/sha256"
	"crypto/sha512"
	"encoding/base64"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/coordd/coordd/e2e/internal/cluster"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"
)

const rootSecret, aliceSecret = "roots-own-secret", "secret-of-alice"

// lock enables authentication with the users root and alice. alice may only use /alice/.
func (s *siege) lock(t *testing.T) (root *clientv3.Client) {
	t.Helper()
	c, ctx := s.client(t), t.Context()
	var failed []error
	note := func(_ any, err error) { failed = append(failed, err) }
	note(c.UserAdd(ctx, "root", rootSecret))
	note(c.RoleAdd(ctx, "root"))
	note(c.UserGrantRole(ctx, "root", "root"))
	note(c.UserAdd(ctx, "alice", aliceSecret))
	note(c.RoleAdd(ctx, "a"))
	note(c.RoleGrantPermission(ctx, "a", "/alice/", "/alice0", clientv3.PermissionType(clientv3.PermReadWrite)))
	note(c.UserGrantRole(ctx, "alice", "a"))
	note(c.Put(ctx, "/secret/there", "hidden-value"))
	note(c.AuthEnable(ctx))
	if err := errors.Join(failed...); err != nil {
		t.Fatal(err)
	}
	root = newClient(t, clientv3.Config{Endpoints: []string{s.member.ClientURL}, Username: "root", Password: rootSecret})
	s.witness = observe(t, root)
	return root
}

// raw returns a connection for calls with any token.
func (s *siege) raw(t *testing.T) *grpc.ClientConn {
	t.Helper()
	conn, err := grpc.NewClient("passthrough:///"+s.address(), grpc.WithTransportCredentials(insecure.NewCredentials()))
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { conn.Close() })
	return conn
}

func with(ctx context.Context, token string) context.Context {
	return metadata.AppendToOutgoingContext(ctx, rpctypes.TokenFieldNameGRPC, token)
}

func besiegeQuietly(t *testing.T, flags ...string) *siege {
	s := besiege(t, flags...)
	s.witness.stop() // it has no user
	return s
}

// TestFloodOfLogins guesses many passwords. Other clients must still be served, and the errors must reveal nothing.
func TestFloodOfLogins(t *testing.T) {
	s := besiegeQuietly(t)
	s.lock(t)
	s.endure(t, 128*mib, func(t *testing.T) func() {
		ctx, cancel := context.WithCancel(t.Context())
		conn := s.raw(t)
		var guessers sync.WaitGroup
		var mu sync.Mutex
		answers := map[string]bool{}
		for i := range 60 {
			guessers.Go(func() {
				for n := 0; ctx.Err() == nil && n < strength(2, 500); n++ {
					name := []string{"root", "alice", "nobody", "", strings.Repeat("x", 1<<16)}[(i+n)%5]
					_, err := pb.NewAuthClient(conn).Authenticate(ctx, &pb.AuthenticateRequest{Name: name, Password: strings.Repeat("p", n)})
					if ctx.Err() == nil && err == nil {
						t.Errorf("a guessed password of %.10q was accepted", name)
					}
					if name == "root" || name == "alice" || name == "nobody" {
						mu.Lock()
						answers[err.Error()] = true
						mu.Unlock()
					}
				}
			})
		}
		s.witness.await(t, 10)
		guessers.Wait()
		cancel()
		for text := range answers {
			if !strings.Contains(text, rpctypes.ErrAuthFailed.Error()) && !strings.Contains(text, "too many requests") && !strings.Contains(text, "canceled") && !strings.Contains(text, "timed out") {
				t.Errorf("a guessed password got the unexpected error %q", text)
			}
		}
		return func() {}
	})
}

// TestRevokedTokens checks that a token ends with its user's password, role or account.
func TestRevokedTokens(t *testing.T) {
	s := besiegeQuietly(t)
	root := s.lock(t)
	conn, ctx := s.raw(t), t.Context()
	login := func() string {
		r, err := pb.NewAuthClient(conn).Authenticate(ctx, &pb.AuthenticateRequest{Name: "alice", Password: aliceSecret})
		if err != nil {
			t.Fatal(err)
		}
		return r.Token
	}
	get := func(token string) error {
		_, err := pb.NewKVClient(conn).Range(with(ctx, token), &pb.RangeRequest{Key: []byte("/alice/x")})
		return err
	}
	token := login()
	if err := get(token); err != nil {
		t.Fatal(err)
	}
	other := newSiege(t, cluster.Spec{Size: 1}, nil)
	other.witness.stop()
	other.lock(t)
	if _, err := pb.NewKVClient(other.raw(t)).Range(with(ctx, token), &pb.RangeRequest{Key: []byte("/alice/x")}); status.Code(err) != codes.Unauthenticated {
		t.Errorf("a token of another cluster: %v, want Unauthenticated", err)
	}
	for _, bad := range []string{"", "x", token + "x", token[:len(token)/2], strings.Repeat("x", 10_000), "\x00"} {
		if err := get(bad); err == nil {
			t.Errorf("the member accepts the invalid token %.20q", bad)
		}
	}
	for _, end := range []struct {
		name string
		do   func() error
	}{
		{"a new password", func() error { _, err := root.UserChangePassword(ctx, "alice", aliceSecret); return err }},
		{"the revocation of a role", func() error { _, err := root.UserRevokeRole(ctx, "alice", "a"); return err }},
		{"the deletion of the user", func() error { _, err := root.UserDelete(ctx, "alice"); return err }},
	} {
		token = login()
		if err := end.do(); err != nil {
			t.Fatal(err)
		}
		if err := get(token); err == nil {
			t.Errorf("after %s, the earlier token can still read", end.name)
		}
	}
}

// TestForgedJWT checks that only tokens with the configured key and method are valid.
func TestForgedJWT(t *testing.T) {
	secret := filepath.Join(t.TempDir(), "secret")
	if err := os.WriteFile(secret, []byte("the-key-of-the-cluster-32-bytes!"), 0o600); err != nil {
		t.Fatal(err)
	}
	s := besiegeQuietly(t, "--auth-token", "jwt,priv-key="+secret+",sign-method=HS256,ttl=10m")
	s.lock(t)
	conn := s.raw(t)
	encode := base64.RawURLEncoding.EncodeToString
	forge := func(head, claims, key string) string {
		text := encode([]byte(head)) + "." + encode([]byte(claims))
		method := sha256.New
		if strings.Contains(head, "HS512") {
			method = sha512.New
		}
		mac := hmac.New(method, []byte(key))
		mac.Write([]byte(text))
		return text + "." + encode(mac.Sum(nil))
	}
	good := fmt.Sprintf(`{"username":"root","revision":%%d,"exp":%d}`, time.Now().Add(time.Hour).Unix())
	old := fmt.Sprintf(`{"username":"root","revision":%%d,"exp":%d}`, time.Now().Add(-time.Hour).Unix())
	const hs256, key = `{"alg":"HS256","typ":"JWT"}`, "the-key-of-the-cluster-32-bytes!"
	accepted := 0
	for revision := range 30 {
		claims := fmt.Sprintf(good, revision)
		list := func(token string) error {
			_, err := pb.NewAuthClient(conn).UserList(with(t.Context(), token), &pb.AuthUserListRequest{})
			return err
		}
		if list(forge(hs256, claims, key)) == nil {
			accepted++ // so the other tokens are refused because of their defects
		}
		for name, token := range map[string]string{
			"another key":  forge(hs256, claims, "another key"),
			"no key":       forge(hs256, claims, ""),
			"none":         encode([]byte(`{"alg":"none","typ":"JWT"}`)) + "." + encode([]byte(claims)) + ".",
			"NoNe":         encode([]byte(`{"alg":"NoNe"}`)) + "." + encode([]byte(claims)) + ".",
			"other method": forge(`{"alg":"HS512","typ":"JWT"}`, claims, key),
			"expired":      forge(hs256, fmt.Sprintf(old, revision), key),
		} {
			if err := list(token); err == nil {
				t.Errorf("the member accepts a forged token: %s", name)
			}
		}
	}
	if accepted == 0 {
		t.Error("the member also refuses a token with the right key, so this test proves nothing")
	}
}

// TestProbing checks that without permission, the errors for existing and for missing keys are the same.
func TestProbing(t *testing.T) {
	s := besiegeQuietly(t)
	root := s.lock(t)
	ctx := t.Context()
	grant, err := root.Grant(ctx, 600)
	if err != nil {
		t.Fatal(err)
	}
	if _, err := root.Put(ctx, "/secret/leased", "hidden-value", clientv3.WithLease(grant.ID)); err != nil {
		t.Fatal(err)
	}
	conn := s.raw(t)
	in, err := pb.NewAuthClient(conn).Authenticate(ctx, &pb.AuthenticateRequest{Name: "alice", Password: aliceSecret})
	if err != nil {
		t.Fatal(err)
	}
	kv, leases, cluster, maintenance := pb.NewKVClient(conn), pb.NewLeaseClient(conn), pb.NewClusterClient(conn), pb.NewMaintenanceClient(conn)
	for who, ctx := range map[string]context.Context{"a stranger": ctx, "alice": with(ctx, in.Token)} {
		probe := func(name string, call func(key []byte) error) {
			there, missing := call([]byte("/secret/there")), call([]byte("/secret/missing"))
			if there == nil || missing == nil || there.Error() != missing.Error() {
				t.Errorf("%s, %s: the error for an existing key is %v, for a missing key %v; want the same", who, name, there, missing)
			}
		}
		probe("range", func(key []byte) error { _, err := kv.Range(ctx, &pb.RangeRequest{Key: key}); return err })
		probe("count", func(key []byte) error {
			_, err := kv.Range(ctx, &pb.RangeRequest{Key: key, CountOnly: true})
			return err
		})
		probe("old revision", func(key []byte) error { _, err := kv.Range(ctx, &pb.RangeRequest{Key: key, Revision: 1}); return err })
		probe("put", func(key []byte) error { _, err := kv.Put(ctx, &pb.PutRequest{Key: key, PrevKv: true}); return err })
		probe("put of the same value", func(key []byte) error { _, err := kv.Put(ctx, &pb.PutRequest{Key: key, IgnoreValue: true}); return err })
		probe("delete", func(key []byte) error { _, err := kv.DeleteRange(ctx, &pb.DeleteRangeRequest{Key: key}); return err })
		probe("compare", func(key []byte) error {
			_, err := kv.Txn(ctx, &pb.TxnRequest{Compare: []*pb.Compare{{Key: key, Target: pb.Compare_VERSION, Result: pb.Compare_GREATER, TargetUnion: &pb.Compare_Version{Version: 0}}}})
			return err
		})
		for name, call := range map[string]func() error{
			"members":    func() error { _, err := cluster.MemberList(ctx, &pb.MemberListRequest{}); return err },
			"hash":       func() error { _, err := maintenance.HashKV(ctx, &pb.HashKVRequest{}); return err },
			"defragment": func() error { _, err := maintenance.Defragment(ctx, &pb.DefragmentRequest{}); return err },
			"everything": func() error {
				_, err := kv.Range(ctx, &pb.RangeRequest{Key: []byte{0}, RangeEnd: []byte{0}})
				return err
			},
			"lease": func() error {
				_, err := leases.LeaseRevoke(ctx, &pb.LeaseRevokeRequest{ID: int64(grant.ID)})
				return err
			},
			"snapshot": func() error {
				stream, err := maintenance.Snapshot(ctx, &pb.SnapshotRequest{})
				if err == nil {
					_, err = stream.Recv()
				}
				return err
			},
		} {
			err := call()
			if name == "members" && who == "alice" {
				continue // every user may know where members are
			}
			if err == nil {
				t.Errorf("%s is allowed to request %s", who, name)
			} else if strings.Contains(err.Error(), "secret") || strings.Contains(err.Error(), "hidden") {
				t.Errorf("%s, %s: the error reveals data: %q", who, name, err)
			}
		}
	}
	for place, text := range map[string]string{"log": s.log(t), "/metrics": s.get(t, "/metrics"), "/health": s.get(t, "/health"), "/version": s.get(t, "/version")} {
		for _, secret := range []string{rootSecret, aliceSecret, in.Token, "hidden-value"} {
			if strings.Contains(text, secret) {
				t.Errorf("the secret %q appears in %s", secret, place)
			}
		}
	}
}
