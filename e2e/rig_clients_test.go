package e2e

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"io"
	"net/http"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/coordd/coordd/e2e/cluster"
	"github.com/coordd/coordd/recipes"
	"go.etcd.io/etcd/api/v3/authpb"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"
	"go.uber.org/zap"
	"golang.org/x/sync/errgroup"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
)

// newClient connects the official client to endpoints until the test ends.
func newClient(t *testing.T, endpoints ...string) *clientv3.Client {
	t.Helper()
	return connect(t, cluster.Config(endpoints...))
}

// login is newClient for another user. Without a name, the client does not log in.
func login(t *testing.T, name, password string, endpoints ...string) *clientv3.Client {
	t.Helper()
	config := cluster.Config(endpoints...)
	config.Username, config.Password = name, password
	return connect(t, config)
}

func connect(t *testing.T, config clientv3.Config) *clientv3.Client {
	t.Helper()
	config.DialTimeout, config.Logger = patience, zap.NewNop()
	c := repeated(t, func(context.Context) (*clientv3.Client, error) { return clientv3.New(config) })
	t.Cleanup(func() { c.Close() })
	return c
}

// dialMember returns a connection that sends no token by itself.
func dialMember(t *testing.T, url string) *grpc.ClientConn {
	t.Helper()
	_, address, _ := strings.Cut(url, "://")
	conn, err := grpc.NewClient(address, grpc.WithTransportCredentials(cluster.Credentials(url)))
	must(t, err)
	t.Cleanup(func() { conn.Close() })
	return conn
}

// token returns a token for HTTP requests; empty if the cluster has no users.
func token(t *testing.T, url string) string {
	t.Helper()
	return repeated(t, func(ctx context.Context) (string, error) { return cluster.Login(ctx, url) })
}

// repeated makes a call until it succeeds. It repeats after the given errors, and after those that a busy machine
// causes: a lost leader, a timeout, overload. Other errors fail the test.
func repeated[R any](t *testing.T, call func(context.Context) (R, error), also ...error) R {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), patience)
	defer cancel()
	for ; ; time.Sleep(100 * time.Millisecond) {
		r, err := call(ctx)
		if err == nil {
			return r
		}
		if !isTransient(err) && !slices.Contains(also, err) || ctx.Err() != nil {
			t.Fatal(err)
		}
	}
}

func isTransient(err error) bool {
	if known, ok := errors.AsType[rpctypes.EtcdError](err); ok {
		return known.Code() == codes.Unavailable || known == rpctypes.ErrTooManyRequests
	}
	return status.Code(err) == codes.Unavailable
}

// put writes a key, and returns the revision.
func put(t *testing.T, c *clientv3.Client, key, value string, opts ...clientv3.OpOption) int64 {
	t.Helper()
	return repeated(t, func(ctx context.Context) (*clientv3.PutResponse, error) { return c.Put(ctx, key, value, opts...) }).Header.Revision
}

func get(t *testing.T, c *clientv3.Client, key string, opts ...clientv3.OpOption) *clientv3.GetResponse {
	t.Helper()
	return repeated(t, func(ctx context.Context) (*clientv3.GetResponse, error) { return c.Get(ctx, key, opts...) })
}

// wantKeys checks that n keys begin with a prefix.
func wantKeys(t *testing.T, c *clientv3.Client, prefix string, n int, opts ...clientv3.OpOption) {
	t.Helper()
	if got := get(t, c, prefix, append(opts, clientv3.WithPrefix(), clientv3.WithCountOnly())...).Count; got != int64(n) {
		t.Errorf("%s has %d keys that begin with %q, want %d", c.Endpoints(), got, prefix, n)
	}
}

// awaitKeys waits until there are n keys under prefix.
func awaitKeys(t *testing.T, client *clientv3.Client, prefix string, n int) {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	got, err := client.Get(ctx, prefix, clientv3.WithPrefix(), clientv3.WithCountOnly())
	must(t, err)
	changes := client.Watch(ctx, prefix, clientv3.WithPrefix(), clientv3.WithRev(got.Header.Revision+1))
	for count := int(got.Count); count != n; {
		resp, ok := <-changes
		if !ok || resp.Err() != nil {
			t.Fatalf("%d keys begin with %s, want %d: %v", count, prefix, n, resp.Err())
		}
		for _, ev := range resp.Events {
			switch {
			case ev.IsCreate():
				count++
			case ev.Type == clientv3.EventTypeDelete:
				count--
			}
		}
	}
}

// fill writes n keys with random values of a size, several at a time. They begin with "fill/".
func fill(t *testing.T, c *clientv3.Client, n, size int) {
	t.Helper()
	ctx := within(t, patience)
	var g errgroup.Group
	g.SetLimit(8)
	for i := range n {
		g.Go(func() error {
			value := make([]byte, size)
			rand.Read(value)
			for ; ; time.Sleep(100 * time.Millisecond) {
				if _, err := c.Put(ctx, fmt.Sprint("fill/", i), string(value)); !isTransient(err) {
					return err
				}
			}
		})
	}
	must(t, g.Wait())
}

// compact returns when the member that is asked has removed the history before a revision.
func compact(t *testing.T, c *clientv3.Client, revision int64) {
	t.Helper()
	_, err := c.Compact(within(t, patience), revision, clientv3.WithCompactPhysical())
	must(t, err)
}

func grantLease(t *testing.T, c *clientv3.Client, ttlSeconds int64) clientv3.LeaseID {
	t.Helper()
	return repeated(t, func(ctx context.Context) (*clientv3.LeaseGrantResponse, error) { return c.Grant(ctx, ttlSeconds) }).ID
}

func statusOf(t *testing.T, c *clientv3.Client, m *cluster.Member) *clientv3.StatusResponse {
	t.Helper()
	return repeated(t, func(ctx context.Context) (*clientv3.StatusResponse, error) { return c.Status(ctx, m.ClientURL) })
}

func memberID(t *testing.T, c *clientv3.Client, m *cluster.Member) uint64 {
	t.Helper()
	return statusOf(t, c, m).Header.MemberId
}

func listMembers(t *testing.T, c *clientv3.Client) []*pb.Member {
	t.Helper()
	return repeated(t, func(ctx context.Context) (*clientv3.MemberListResponse, error) { return c.MemberList(ctx) }).Members
}

// addUser creates a user, and a role of the same name with a permission for a prefix. The password is the name.
func addUser(t *testing.T, c *clientv3.Client, name, prefix string, kind authpb.Permission_Type) {
	t.Helper()
	ctx := within(t, patience)
	_, errRole := c.RoleAdd(ctx, name)
	_, errKeys := c.RoleGrantPermission(ctx, name, prefix, clientv3.GetPrefixRangeEnd(prefix), clientv3.PermissionType(kind))
	_, errUser := c.UserAdd(ctx, name, name)
	_, errGrant := c.UserGrantRole(ctx, name, name)
	must(t, errors.Join(errRole, errKeys, errUser, errGrant))
}

// addAdmin creates a user with role root. The password is the name.
func addAdmin(t *testing.T, c *clientv3.Client, name string) {
	t.Helper()
	_, errUser := c.UserAdd(within(t, patience), name, name)
	_, errGrant := c.UserGrantRole(within(t, patience), name, "root")
	must(t, errors.Join(errUser, errGrant))
}

// enableAuth creates the user root and enables authentication.
func enableAuth(t *testing.T, c *clientv3.Client) {
	t.Helper()
	addAdmin(t, c, "root")
	repeated(t, c.AuthEnable)
}

// fetch makes a GET request, and returns the status and the body of the response.
func fetch(t *testing.T, client *http.Client, url string) (code int, body string) {
	t.Helper()
	request, err := http.NewRequestWithContext(within(t, patience), http.MethodGet, url, nil)
	must(t, err)
	response, err := client.Do(request)
	must(t, err)
	defer response.Body.Close()
	text, err := io.ReadAll(response.Body)
	must(t, err)
	return response.StatusCode, string(text)
}

// scrape returns the metrics of a member.
func scrape(t *testing.T, url string) string {
	t.Helper()
	_, metrics := fetch(t, http.DefaultClient, url+"/metrics")
	return metrics
}

func newSession(t *testing.T, c *clientv3.Client) *recipes.Session {
	t.Helper()
	session, err := recipes.NewSession(within(t, patience), c, &recipes.SessionOptions{TTLSeconds: 60})
	must(t, err)
	t.Cleanup(func() { session.Close() })
	return session
}
