//go:build long

package authz

import (
	"context"
	"crypto/x509"
	"io"
	"net/http"
	"strings"
	"testing"

	"go.etcd.io/etcd/api/v3/authpb"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	clientv3 "go.etcd.io/etcd/client/v3"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"

	"github.com/coordd/coordd/coordd/certs"
	"github.com/coordd/coordd/e2e/internal/cluster"
	"github.com/coordd/coordd/e2e/internal/harness"
	"github.com/coordd/coordd/e2e/testenv"
)

const needsUsers = "counts only while user authentication is enabled"

// TestMarkedCertificate has a cluster like that of deploy/kubernetes, and an application whose certificate needs users.
func TestMarkedCertificate(t *testing.T) {
	t.Parallel()
	ca := harness.NewCA(t, "clients")
	flags := append(ca.ClientFlags(ca.CA.Issue(t, ca.Dir, "server", "coordd", func(c *x509.Certificate) { certs.SetHosts(c, "127.0.0.1") })),
		"--enable-v2", "--fleet-lock")
	url := harness.StartSpec(t, cluster.Spec{ClientScheme: "https", Flags: flags}).Members[0].ClientURL
	marked := ca.Config(t, ca.CA.Issue(t, ca.Dir, "shop", "shop", func(c *x509.Certificate) {
		c.Subject.OrganizationalUnit = []string{certs.NeedsUsers}
	}))
	root := harness.NewTLSClient(t, ca.Config(t, ca.Issue(t, "root")), url)
	shop := harness.NewTLSClient(t, marked, url)
	web := harness.NewHTTPClient(t, &http.Transport{TLSClientConfig: marked})

	wantRefusals(t, shop, web, url)

	harness.AddUser(t, root, "shop", "/shop/", authpb.Permission_READWRITE)
	harness.EnableAuth(t, root)
	harness.Put(t, shop, "/shop/a", "1")
	watch, err := pb.NewWatchClient(shop.ActiveConnection()).Watch(harness.Context(t))
	testenv.Must(t, err)
	create := &pb.WatchRequest_CreateRequest{CreateRequest: &pb.WatchCreateRequest{Key: []byte("/shop/a")}}
	testenv.Must(t, watch.Send(&pb.WatchRequest{RequestUnion: create}))
	_, err = watch.Recv()
	testenv.Must(t, err)

	_, err = root.AuthDisable(harness.Context(t))
	testenv.Must(t, err)
	if response, err := watch.Recv(); status.Code(err) != codes.Unavailable {
		t.Errorf("a watch outlasts the users: %v, %v", response, err)
	}
	wantRefusals(t, shop, web, url)
	harness.WantKeys(t, root, "/bank/", 0)
}

// wantRefusals tries each door.
func wantRefusals(t *testing.T, c *clientv3.Client, web *http.Client, url string) {
	t.Helper()
	ctx := harness.Context(t)
	asGateway := metadata.AppendToOutgoingContext(ctx, "grpcgateway-accept", "*/*")
	for name, err := range map[string]error{
		"put":          errorOf(c.Put(ctx, "/bank/a", "1")),
		"as a gateway": errorOf(c.Put(asGateway, "/bank/a", "1")),
		"get":          errorOf(c.Get(ctx, "/bank/a", clientv3.WithSerializable())),
		"transaction":  errorOf(c.Txn(ctx).Then(clientv3.OpPut("/bank/a", "1")).Commit()),
		"lease":        errorOf(c.Grant(ctx, 60)),
		"members":      errorOf(c.MemberList(ctx)),
		"user":         errorOf(c.UserAdd(ctx, "root", "mine")),
		"login":        errorOf(c.Authenticate(ctx, "shop", "any")),
		"watch":        firstWatchError(ctx, c),
	} {
		if err == nil || !strings.Contains(err.Error(), needsUsers) {
			t.Errorf("%s: %v, want a refusal", name, err)
		}
	}

	for _, route := range []string{
		"POST /v3/kv/range", "POST /v3beta/kv/range", "POST /coord.v1/members", "GET /v2/keys", "POST /fleetlock/v1/pre-reboot",
		"GET /locksmith/v1/groups", "GET /status/v1", "GET /console/",
	} {
		method, path, _ := strings.Cut(route, " ")
		request, err := http.NewRequestWithContext(ctx, method, url+path, strings.NewReader(`{"key": "YQ=="}`))
		testenv.Must(t, err)
		response, err := web.Do(request)
		testenv.Must(t, err)
		body, _ := io.ReadAll(response.Body) // a short one fails below
		response.Body.Close()
		if response.StatusCode != http.StatusForbidden || !strings.Contains(string(body), needsUsers) {
			t.Errorf("%s: %s: %s, want a refusal", route, response.Status, body)
		}
	}
}

func errorOf[T any](_ T, err error) error { return err }

func firstWatchError(ctx context.Context, c *clientv3.Client) error {
	watch, err := pb.NewWatchClient(c.ActiveConnection()).Watch(ctx)
	if err != nil {
		return err
	}
	return errorOf(watch.Recv())
}
