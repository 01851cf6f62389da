//go:build long

package api

import (
	"errors"
	"fmt"
	"net/http"
	"regexp"
	"strings"
	"testing"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"google.golang.org/grpc/metadata"

	"github.com/coordd/coordd/e2e/internal/cluster"
	"github.com/coordd/coordd/e2e/internal/harness"
	"github.com/coordd/coordd/e2e/testenv"
)

// certSide is a member that identifies its clients by their certificates.
type certSide struct {
	ca  harness.CA
	url string
}

func newCertSide(t *testing.T, program string) *certSide {
	t.Helper()
	ca := harness.NewCA(t, "ca")
	// etcd serves its gateway on the same port only if its own certificate has no common name.
	server := ca.CA.Issue(t, ca.Dir, "server", "", nil)
	return &certSide{ca, harness.StartSpec(t, cluster.Spec{Program: program, ClientScheme: "https", Flags: ca.ClientFlags(server)}).Members[0].ClientURL}
}

var times = regexp.MustCompile(`[0-9.]+[mµ]?s\b`)

// ctl runs etcdctl with the certificate of a common name.
func (s *certSide) ctl(t *testing.T, as string, args ...string) string {
	t.Helper()
	out, err := harness.RunEtcdctl(t, s.url, s.ca.Args(s.ca.Issue(t, as), args...)...)
	var answer strings.Builder
	for line := range strings.Lines(out) {
		if !strings.HasPrefix(line, "{") { // skip log lines, which contain the time
			answer.WriteString(times.ReplaceAllString(strings.ReplaceAll(line, s.url, "https://member"), "some time"))
		}
	}
	return fmt.Sprintf("%t %s", err == nil, &answer)
}

// certSteps are commands of etcdctl, the same for both sides, and whether they succeed.
var certSteps = []struct {
	as   string
	args string
	ok   bool
}{
	{"anyone", "put before users", true},
	{"anyone", "user add root:r", true},
	{"anyone", "user grant-role root root", true},
	{"anyone", "user add alice --no-password", true},
	{"anyone", "role add app", true},
	{"anyone", "role grant-permission app readwrite app/ app0", true},
	{"anyone", "user grant-role alice app", true},
	{"anyone", "auth enable", true},
	{"alice", "put app/a 1", true},
	{"alice", "get app/a", true},
	{"alice", "get before", false},
	{"alice", "put before 2", false},
	{"alice", "get --prefix app", false},
	{"alice", "del --prefix app/", true},
	{"alice", "user get alice", true},
	{"alice", "user list", false},
	{"alice", "role get app", true},
	{"alice", "member remove 1", false},
	{"alice", "snapshot save /dev/null", false},
	{"alice", "move-leader 1", false},
	{"alice", "compact 2", false},
	{"alice", "defrag", false},
	{"alice", "alarm list", true},
	{"alice", "auth disable", false},
	{"alice", "--user root:r get before", true},
	{"alice", "--user root:wrong get before", false},
	{"mallory", "get app/a", false},
	{"mallory", "put app/a 1", false},
	{"mallory", "alarm list", true}, // no permission is needed
	{"mallory", "user list", false},
	{"", "get app/a", false},
	{"", "alarm list", true},
	{"", "user list", false},
	{"root", "get before", true}, // though root has a password
	{"root", "user revoke-role alice app", true},
	{"alice", "get app/a", false},
	{"root", "user grant-role alice app", true},
	{"root", "user delete alice", true},
	{"alice", "get app/a", false},
	{"root", "auth disable", true},
	{"mallory", "get before", true},
}

// TestCertificateIsUser checks that with --client-cert-auth the common name of
// a client's certificate is its user, as in etcd.
func TestCertificateIsUser(t *testing.T) {
	t.Parallel()
	ours, theirs := newCertSide(t, harness.Coordd), newCertSide(t, harness.Etcd)
	for _, step := range certSteps {
		got, want := ours.ctl(t, step.as, strings.Fields(step.args)...), theirs.ctl(t, step.as, strings.Fields(step.args)...)
		if got != want || strings.HasPrefix(got, "true") != step.ok {
			t.Errorf("%s: %s:\n  coordd: %s\n  etcd:   %s", step.as, step.args, got, want)
		}
	}
}

// TestGatewayIgnoresCertificates checks that over HTTP only a token identifies the user, not the certificate or another
// header. There, etcd even refuses clients whose certificate has a common name.
func TestGatewayIgnoresCertificates(t *testing.T) {
	t.Parallel()
	s := newCertSide(t, harness.Coordd)
	root := s.ca.Config(t, s.ca.Issue(t, "root"))
	client := harness.NewTLSClient(t, root.Clone(), s.url)
	harness.EnableAuth(t, client)
	web := harness.NewHTTPClient(t, &http.Transport{TLSClientConfig: root})
	isServed := func(header http.Header) bool {
		r, err := http.NewRequestWithContext(harness.Context(t), http.MethodPost, s.url+"/v3/kv/range", strings.NewReader(`{"key":"aw=="}`))
		testenv.Must(t, err)
		r.Header = header
		response, err := web.Do(r)
		if err != nil {
			return false // net/http sends no such header
		}
		defer response.Body.Close()
		return response.StatusCode == http.StatusOK
	}
	for _, header := range []http.Header{
		{},
		{"Grpc-Metadata-Token": {"x"}},
		{"Accept": nil, "Grpcgateway-Accept": {""}, "Grpc-Metadata-Grpcgateway-Accept": {""}},
		{"Grpc-Metadata-User": {"root"}, "Grpc-Metadata-Username": {"root"}, "X-Forwarded-User": {"root"}},
		{"Authorization": {"Basic cm9vdDpyb290"}},
		{"Grpc-Metadata-:authority": {"x"}},
		{"Grpc-Metadata-Token-Bin": {"!"}},
		{"Grpc-Metadata-Token": {"x\ty"}},
	} {
		if isServed(header) {
			t.Errorf("a request with the certificate of root and the header %q is served", header)
		}
	}
	login, err := client.Authenticate(harness.Context(t), "root", "root")
	testenv.Must(t, err)
	if !isServed(http.Header{"Authorization": {login.Token}}) {
		t.Error("a request with a token of root is refused")
	}

	// The certificate of a gateway does not identify its callers either.
	harness.Get(t, client, "k")
	asGateway := metadata.AppendToOutgoingContext(harness.Context(t), "grpcgateway-accept", "*/*")
	if _, err := client.Get(asGateway, "k"); !errors.Is(err, rpctypes.ErrUserEmpty) {
		t.Errorf("a gRPC call of a gateway: %v, want ErrUserEmpty", err)
	}
}
