package harness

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

	"go.etcd.io/etcd/api/v3/authpb"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"
	"go.uber.org/zap"
	"golang.org/x/sync/errgroup"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/coordd/coordd/e2e/internal/cluster"
	"github.com/coordd/coordd/e2e/testenv"
	"github.com/coordd/coordd/recipes"
)

// NewClient connects the official client to endpoints until the test ends.
func NewClient(t *testing.T, endpoints ...string) *clientv3.Client {
	t.Helper()
	return Connect(t, cluster.Config(endpoints...))
}

// Login is [NewClient] for another user. Without a name, the client does not log in.
func Login(t *testing.T, name, password string, endpoints ...string) *clientv3.Client {
	t.Helper()
	config := cluster.Config(endpoints...)
	config.Username, config.Password = name, password
	return Connect(t, config)
}

// Connect returns a client with this configuration until the test ends.
func Connect(t *testing.T, config clientv3.Config) *clientv3.Client {
	t.Helper()
	config.DialTimeout, config.Logger = Timeout, zap.NewNop()
	c := Retry(t, func(context.Context) (*clientv3.Client, error) { return clientv3.New(config) })
	t.Cleanup(func() { c.Close() })
	return c
}

// DialMember returns a connection that sends no token by itself.
func DialMember(t *testing.T, url string) *grpc.ClientConn {
	t.Helper()
	_, address, _ := strings.Cut(url, "://")
	conn, err := grpc.NewClient(address, grpc.WithTransportCredentials(cluster.Credentials(url)))
	testenv.Must(t, err)
	t.Cleanup(func() { conn.Close() })
	return conn
}

// Token returns a token for HTTP requests; empty if the cluster has no users.
func Token(t *testing.T, url string) string {
	t.Helper()
	return Retry(t, func(ctx context.Context) (string, error) { return cluster.Login(ctx, url) })
}

// retryDelay is the pause before a call is repeated.
const retryDelay = 100 * time.Millisecond

// Retry makes a call until it succeeds. It repeats after the given errors, and after those that a busy machine
// causes: a lost leader, a timeout, overload. Other errors fail the test.
func Retry[R any](t *testing.T, call func(context.Context) (R, error), also ...error) R {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), Timeout)
	defer cancel()
	for ; ; time.Sleep(retryDelay) {
		r, err := call(ctx)
		if err == nil {
			return r
		}
		if !IsTransient(err) && !slices.Contains(also, err) || ctx.Err() != nil {
			t.Fatal(err)
		}
	}
}

// IsTransient reports whether a busy machine can cause an error.
func IsTransient(err error) bool {
	if known, ok := errors.AsType[rpctypes.EtcdError](err); ok {
		return known.Code() == codes.Unavailable || errors.Is(known, rpctypes.ErrTooManyRequests)
	}
	return status.Code(err) == codes.Unavailable
}

// Put writes a key, and returns the revision.
func Put(t *testing.T, c *clientv3.Client, key, value string, opts ...clientv3.OpOption) int64 {
	t.Helper()
	return Retry(t, func(ctx context.Context) (*clientv3.PutResponse, error) { return c.Put(ctx, key, value, opts...) }).Header.Revision
}

// Get reads a key or a range.
func Get(t *testing.T, c *clientv3.Client, key string, opts ...clientv3.OpOption) *clientv3.GetResponse {
	t.Helper()
	return Retry(t, func(ctx context.Context) (*clientv3.GetResponse, error) { return c.Get(ctx, key, opts...) })
}

// WantKeys checks that n keys begin with a prefix.
func WantKeys(t *testing.T, c *clientv3.Client, prefix string, n int, opts ...clientv3.OpOption) {
	t.Helper()
	if got := Get(t, c, prefix, append(opts, clientv3.WithPrefix(), clientv3.WithCountOnly())...).Count; got != int64(n) {
		t.Errorf("%s has %d keys that begin with %q, want %d", c.Endpoints(), got, prefix, n)
	}
}

// AwaitKeys waits until there are n keys under prefix.
func AwaitKeys(t *testing.T, client *clientv3.Client, prefix string, n int) {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	got, err := client.Get(ctx, prefix, clientv3.WithPrefix(), clientv3.WithCountOnly())
	testenv.Must(t, err)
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

// Fill writes n keys with random values of a size, several at a time. They begin with "fill/".
func Fill(t *testing.T, c *clientv3.Client, n, size int) {
	t.Helper()
	ctx := Context(t)
	var g errgroup.Group
	g.SetLimit(8)
	for i := range n {
		g.Go(func() error {
			value := make([]byte, size)
			rand.Read(value)
			for ; ; time.Sleep(100 * time.Millisecond) {
				if _, err := c.Put(ctx, fmt.Sprint("fill/", i), string(value)); !IsTransient(err) {
					return err
				}
			}
		})
	}
	testenv.Must(t, g.Wait())
}

// Compact returns when the member that is asked has removed the history before a revision.
func Compact(t *testing.T, c *clientv3.Client, revision int64) {
	t.Helper()
	_, err := c.Compact(Context(t), revision, clientv3.WithCompactPhysical())
	testenv.Must(t, err)
}

// GrantLease returns a new lease.
func GrantLease(t *testing.T, c *clientv3.Client, ttlSeconds int64) clientv3.LeaseID {
	t.Helper()
	return Retry(t, func(ctx context.Context) (*clientv3.LeaseGrantResponse, error) { return c.Grant(ctx, ttlSeconds) }).ID
}

// StatusOf returns the status of a member.
func StatusOf(t *testing.T, c *clientv3.Client, m *cluster.Member) *clientv3.StatusResponse {
	t.Helper()
	return Retry(t, func(ctx context.Context) (*clientv3.StatusResponse, error) { return c.Status(ctx, m.ClientURL) })
}

// MemberID asks a member for its ID.
func MemberID(t *testing.T, c *clientv3.Client, m *cluster.Member) uint64 {
	t.Helper()
	return StatusOf(t, c, m).Header.MemberId
}

// ListMembers returns the members of the cluster.
func ListMembers(t *testing.T, c *clientv3.Client) []*pb.Member {
	t.Helper()
	return Retry(t, func(ctx context.Context) (*clientv3.MemberListResponse, error) { return c.MemberList(ctx) }).Members
}

// AddUser creates a user, and a role of the same name with a permission for a prefix. The password is the name.
func AddUser(t *testing.T, c *clientv3.Client, name, prefix string, kind authpb.Permission_Type) {
	t.Helper()
	ctx := Context(t)
	_, errRole := c.RoleAdd(ctx, name)
	_, errKeys := c.RoleGrantPermission(ctx, name, prefix, clientv3.GetPrefixRangeEnd(prefix), clientv3.PermissionType(kind))
	_, errUser := c.UserAdd(ctx, name, name)
	_, errGrant := c.UserGrantRole(ctx, name, name)
	testenv.Must(t, errors.Join(errRole, errKeys, errUser, errGrant))
}

// AddAdmin creates a user with role root. The password is the name.
func AddAdmin(t *testing.T, c *clientv3.Client, name string) {
	t.Helper()
	_, errUser := c.UserAdd(Context(t), name, name)
	_, errGrant := c.UserGrantRole(Context(t), name, "root")
	testenv.Must(t, errors.Join(errUser, errGrant))
}

// EnableAuth creates the user root and enables authentication.
func EnableAuth(t *testing.T, c *clientv3.Client) {
	t.Helper()
	AddAdmin(t, c, "root")
	Retry(t, c.AuthEnable)
}

// Fetch makes a GET request, and returns the status and the body of the response.
func Fetch(t *testing.T, client *http.Client, url string) (code int, body string) {
	t.Helper()
	request, err := http.NewRequestWithContext(Context(t), http.MethodGet, url, nil)
	testenv.Must(t, err)
	response, err := client.Do(request)
	testenv.Must(t, err)
	defer response.Body.Close()
	text, err := io.ReadAll(response.Body)
	testenv.Must(t, err)
	return response.StatusCode, string(text)
}

// Scrape returns the metrics of a member.
func Scrape(t *testing.T, url string) string {
	t.Helper()
	_, metrics := Fetch(t, http.DefaultClient, url+"/metrics")
	return metrics
}

// NewSession opens a session of package recipes until the test ends.
func NewSession(t *testing.T, c *clientv3.Client) *recipes.Session {
	t.Helper()
	session, err := recipes.NewSession(Context(t), c, &recipes.SessionOptions{TTLSeconds: 60})
	testenv.Must(t, err)
	t.Cleanup(func() { session.Close() })
	return session
}
