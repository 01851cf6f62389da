package connection_test

import (
	"context"
	"net"
	"sync/atomic"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"
	"google.golang.org/grpc"
	"google.golang.org/grpc/test/bufconn"

	"github.com/coordd/coordd/recipes/connection"
)

// briefClient returns a client of three members that all answer as m does, and the count of its dials. If first is not
// nil, the first dial ends with its error.
func briefClient(t *testing.T, id connection.Identity, m *member, first func(context.Context) error) (*clientv3.Client, *atomic.Int32) {
	t.Helper()
	listener, dials := bufconn.Listen(1<<16), new(atomic.Int32)
	m.serve(t, listener)
	dial := func(ctx context.Context, _ string) (net.Conn, error) {
		if dials.Add(1) == 1 && first != nil {
			return nil, first(ctx)
		}
		return listener.DialContext(ctx)
	}

	options := append(connection.Brief(), grpc.WithContextDialer(dial))
	return connect(t, id, map[string]*member{"a:1": m, "b:1": m, "c:1": m}, options...), dials
}

func wantCount(t *testing.T, what string, count *atomic.Int32, want int32) {
	t.Helper()
	synctest.Wait()
	if got := count.Load(); got != want {
		t.Errorf("%s: %d, want %d", what, got, want)
	}
}

func TestBriefClientDialsTheOthersLater(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		client, dials := briefClient(t, connection.Identity{}, answering(nil), nil)
		if _, err := client.Put(t.Context(), "k", "v"); err != nil {
			t.Fatal(err)
		}

		time.Sleep(49 * time.Millisecond)
		wantCount(t, "dials after 49 ms", dials, 1)
		time.Sleep(time.Millisecond)
		wantCount(t, "dials after 50 ms", dials, 3)
	})
}

func TestBriefClientDialsTheOthersAfterAFailedRequest(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		client, dials := briefClient(t, connection.Identity{}, answering(rpctypes.ErrGRPCNoLeader), nil)
		if _, err := client.Put(t.Context(), "k", "v"); err == nil {
			t.Fatal("a member without a leader has taken a put")
		}
		wantCount(t, "dials", dials, 3)
	})
}

// The request does not wait for a connection, so it would fail if the client reported the failure of its first member.
func TestBriefClientPassesAMemberThatDoesNotConnect(t *testing.T) {
	for name, row := range map[string]struct {
		dial  func(context.Context) error
		delay time.Duration
	}{
		"down":   {func(context.Context) error { return syscall.ECONNREFUSED }, 0},
		"silent": {silence, 20 * time.Millisecond},
	} {
		synctest.Test(t, func(t *testing.T) {
			begin := time.Now()
			client, _ := briefClient(t, connection.Identity{}, answering(nil), row.dial)
			_, err := pb.NewKVClient(client.ActiveConnection()).Put(t.Context(), &pb.PutRequest{}, grpc.WaitForReady(false))
			if took := time.Since(begin); err != nil || took != row.delay {
				t.Errorf("beside a member that is %s, the put returns %v after %v; want success after %v", name, err, took, row.delay)
			}
		})
	}
}

func TestBriefClientSharesItsFirstLogin(t *testing.T) {
	for name, row := range map[string]struct {
		between func(*testing.T, *clientv3.Client, *countingMember)
		user    string
		logins  int32
	}{
		"at once":      {func(*testing.T, *clientv3.Client, *countingMember) {}, "u", 0},
		"another user": {func(*testing.T, *clientv3.Client, *countingMember) {}, "v", 1},
		"later":        {func(*testing.T, *clientv3.Client, *countingMember) { time.Sleep(250 * time.Millisecond) }, "u", 1},
		"after a failure": {func(t *testing.T, client *clientv3.Client, m *countingMember) {
			m.fail(answering(rpctypes.ErrGRPCPermissionDenied).answer)
			if _, err := client.Put(t.Context(), "k", "v"); err == nil {
				t.Error("the put has succeeded")
			}
			m.illness.Store(nil)
		}, "u", 1},
	} {
		synctest.Test(t, func(t *testing.T) {
			m := newCountingMember()
			client, _ := briefClient(t, connection.Identity{User: "u", Password: "p"}, &m.member, nil)
			row.between(t, client, m)

			m.calls.Store(0)
			if answer, err := client.Authenticate(t.Context(), row.user, "p"); err != nil || answer.Token != "token" {
				t.Errorf("%s: the login returns %v, %v", name, answer, err)
			}
			wantCount(t, name+": logins at the member", &m.calls, row.logins)
		})
	}
}
