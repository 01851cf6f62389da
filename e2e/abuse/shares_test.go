//go:build long

package abuse

import (
	"context"
	"fmt"
	"net/http"
	"strings"
	"testing"

	"github.com/coordd/coordd/proto/coordv1"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	clientv3 "go.etcd.io/etcd/client/v3"
	"golang.org/x/sync/errgroup"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
)

// greedy is a user who takes all of something that users share.
type greedy struct {
	*siege
	client *clientv3.Client
	token  string
}

// TestOneUserLeavesEnough takes each shared limit as one user, until the member refuses more. Another user on the same
// host must still log in, write, read much, call over HTTP, and get a lease and a lock. TestShareOfOneUser does the same
// for streams and watches, and kvcore/auth for login tokens.
func TestOneUserLeavesEnough(t *testing.T) {
	for name, take := range map[string]func(greedy, *testing.T){
		"acquisitions": greedy.waitForLocks, "leases": greedy.grantLeases, "unread responses": greedy.readNothing,
		"JSON calls": greedy.callOverHTTP,
	} {
		t.Run(name, func(t *testing.T) {
			s := besiegeQuietly(t, "--quota-backend-bytes", fmt.Sprint(16*mib), "--bcrypt-cost", "4")
			root := s.lock(t)
			s.witness.stop()
			bob := s.addUser(t, root, "bob")
			alice := s.addUser(t, root, "alice2")
			if _, err := bob.Put(t.Context(), "/coordd/large", strings.Repeat("v", mib)); err != nil {
				t.Fatal(err)
			}
			token := s.token(t, "bob")
			take(greedy{siege: s, client: alice, token: s.token(t, "alice2")}, t)
			s.works(t, bob, token)
		})
	}
}

// addUser creates a user who may use locks. The password is the name.
func (s *siege) addUser(t *testing.T, root *clientv3.Client, name string) *clientv3.Client {
	t.Helper()
	ctx := t.Context()
	_, err := root.RoleAdd(ctx, name)
	if err == nil {
		_, err = root.RoleGrantPermission(ctx, name, "/coordd/", "/coordd0", clientv3.PermissionType(clientv3.PermReadWrite))
	}
	if err == nil {
		_, err = root.UserAdd(ctx, name, name)
	}
	if err == nil {
		_, err = root.UserGrantRole(ctx, name, name)
	}
	if err != nil {
		t.Fatal(err)
	}
	return newClient(t, clientv3.Config{Endpoints: []string{s.member.ClientURL}, Username: name, Password: name, TLS: s.tls})
}

func (s *siege) token(t *testing.T, user string) string {
	t.Helper()
	in, err := pb.NewAuthClient(s.raw(t)).Authenticate(t.Context(), &pb.AuthenticateRequest{Name: user, Password: user})
	if err != nil {
		t.Fatal(err)
	}
	return in.Token
}

// works checks that a user is served, with an old token too.
func (s *siege) works(t *testing.T, c *clientv3.Client, token string) {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), waitTimeout)
	defer cancel()
	if _, err := c.Put(ctx, "/coordd/small", "v"); err != nil {
		t.Errorf("a put of another user: %v", err)
	}
	if _, err := c.Get(ctx, "/coordd/", clientv3.WithPrefix()); err != nil {
		t.Errorf("a large read of another user: %v", err)
	}
	if _, err := c.Grant(ctx, 60); err != nil {
		t.Errorf("a lease of another user: %v", err)
	}
	s.token(t, "bob")
	stream, err := coordv1.NewLocksClient(s.raw(t)).Acquire(with(ctx, token), &coordv1.LockRequest{Name: "free", Try: true})
	for err == nil {
		var e *coordv1.HoldEvent
		if e, err = stream.Recv(); e.GetGranted() != nil {
			break
		}
	}
	if err != nil {
		t.Errorf("a free lock for another user: %v", err)
	}
	if r, err := s.post(ctx, token, "/v3/kv/range", `{"key":"L2Nvb3JkZC9zbWFsbA=="}`); err != nil || r.StatusCode != http.StatusOK {
		t.Errorf("a JSON call of another user: %v, %v", r, err)
	}
}

func (s *siege) post(ctx context.Context, token, path, body string) (*http.Response, error) {
	r, err := http.NewRequestWithContext(ctx, http.MethodPost, s.member.ClientURL+path, strings.NewReader(body))
	if err != nil {
		return nil, err
	}
	r.Header.Set("Authorization", token)
	return s.web.Do(r)
}

// waitForLocks waits at a barrier until the member refuses another wait.
func (g greedy) waitForLocks(t *testing.T) {
	barriers := coordv1.NewBarriersClient(g.raw(t))
	if _, err := barriers.Hold(with(t.Context(), g.token), &coordv1.HoldBarrierRequest{Name: "gate"}); err != nil {
		t.Fatal(err)
	}
	refused := make(chan error)
	for range 4 {
		barriers := coordv1.NewBarriersClient(g.raw(t))
		for range 3000 {
			go func() {
				if _, err := barriers.Wait(with(t.Context(), g.token), &coordv1.WaitBarrierRequest{Name: "gate"}); t.Context().Err() == nil {
					select {
					case refused <- err:
					case <-t.Context().Done():
					}
				}
			}()
		}
	}
	if err := <-refused; status.Code(err) != codes.ResourceExhausted {
		t.Fatalf("the wait of a user with very many waits ended with %v, want ResourceExhausted", err)
	}
}

// grantLeases gets leases until the member refuses one.
func (g greedy) grantLeases(t *testing.T) {
	var grants errgroup.Group
	for range 100 {
		grants.Go(func() error {
			for {
				if _, err := g.client.Grant(t.Context(), 3600); err != nil {
					return err
				}
			}
		})
	}
	if err := grants.Wait(); status.Code(err) != codes.ResourceExhausted && !strings.Contains(err.Error(), "too many leases") {
		t.Fatalf("the last lease: %v, want a refusal because of too many", err)
	}
}

// readNothing asks for far more than the member keeps in memory, on many connections, and reads nothing.
func (g greedy) readNothing(t *testing.T) {
	for range 40 {
		conn := g.raw(t)
		for range 20 {
			stream, err := conn.NewStream(with(t.Context(), g.token), new(grpc.StreamDesc), pb.KV_Range_FullMethodName)
			if err == nil {
				err = stream.SendMsg(&pb.RangeRequest{Key: []byte("/coordd/"), RangeEnd: []byte("/coordd0")})
			}
			if err != nil {
				t.Fatal(err)
			}
		}
	}
}

// callOverHTTP keeps watches open on one connection until the member refuses one.
func (g greedy) callOverHTTP(t *testing.T) {
	var protocols http.Protocols
	protocols.SetUnencryptedHTTP2(true)
	web := &http.Client{Transport: &http.Transport{Protocols: &protocols}}
	t.Cleanup(web.CloseIdleConnections)
	for {
		r, err := http.NewRequestWithContext(t.Context(), http.MethodPost, g.member.ClientURL+"/v3/watch", strings.NewReader(`{"create_request":{"key":"L2Nvb3JkZC94"}}`))
		if err != nil {
			t.Fatal(err)
		}
		r.Header.Set("Authorization", g.token)
		answer, err := web.Do(r)
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { answer.Body.Close() })
		switch answer.StatusCode {
		case http.StatusOK:
		case http.StatusTooManyRequests:
			return
		default:
			t.Fatal(answer.Status)
		}
	}
}
