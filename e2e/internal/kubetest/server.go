// Package kubetest runs the real API server of Kubernetes for tests of drains. The test stands in for the kubelets
// and the controllers. It needs the programs that .ci/run installs in bin/kubernetes.
package kubetest

import (
	"crypto/tls"
	"crypto/x509"
	"encoding/base64"
	"encoding/json"
	"fmt"
	"io"
	"net"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/coordd/coordd/coordd/certs"
	"github.com/coordd/coordd/coordd/local"
	"github.com/coordd/coordd/e2e/internal/cluster"
	"github.com/coordd/coordd/e2e/internal/harness"
	"github.com/coordd/coordd/e2e/testenv"
)

// Tool returns the path of a program in bin/kubernetes, or else in PATH.
func Tool(t *testing.T, name string) string {
	t.Helper()
	path, err := filepath.Abs("../../bin/kubernetes/bin/" + name)
	testenv.Must(t, err)
	if _, err = os.Stat(path); err != nil {
		path, err = exec.LookPath(name)
	}
	testenv.Need(t, err)
	return path
}

// Server is an API server with the roles of deploy/locksmith-rbac.yaml. The token of each user is its name.
type Server struct {
	url    string
	ca     []byte // PEM
	client *http.Client
}

// Start runs a server at an IP address of this host until the test ends.
func Start(t *testing.T, ip string) *Server {
	t.Helper()
	program, kubectl, dir := Tool(t, "kube-apiserver"), Tool(t, "kubectl"), t.TempDir()
	_, port, _ := net.SplitHostPort(harness.FreeAddress(t))
	s := &Server{url: "https://" + net.JoinHostPort(ip, port)}
	s.writeCredentials(t, dir, ip)
	store := harness.StartSpec(t, cluster.Spec{Plain: true})
	log, err := os.Create(dir + "/log")
	testenv.Must(t, err)
	defer log.Close()
	cmd := exec.CommandContext(t.Context(), program, "--etcd-servers="+store.Endpoints()[0],
		"--bind-address="+ip, "--secure-port="+port, "--advertise-address="+ip, "--endpoint-reconciler-type=none",
		"--tls-cert-file=api.crt", "--tls-private-key-file=api.key", "--token-auth-file=tokens", "--authorization-mode=RBAC",
		"--service-account-issuer="+s.url, "--service-account-key-file=api.crt", "--service-account-signing-key-file=api.key",
		"--service-cluster-ip-range=198.51.100.0/24", "--disable-admission-plugins=ServiceAccount")
	cmd.Dir, cmd.Env, cmd.Stdout, cmd.Stderr, cmd.SysProcAttr = dir, []string{}, log, log, local.Apart()
	testenv.Must(t, cmd.Start())
	t.Cleanup(func() {
		_ = cmd.Wait() // it is killed
		if text := harness.ReadFile(t, log.Name()); t.Failed() {
			t.Logf("the log of the API server ends with\n%s", text[max(0, len(text)-1000):])
		}
	})
	harness.AwaitEvery(t, 250*time.Millisecond, "the API server is not ready", func() bool {
		status, _, _ := s.call(t, http.MethodGet, "/readyz", "")
		return status == http.StatusOK
	})
	harness.WriteFile(t, dir+"/kubeconfig", []byte(s.Kubeconfig("admin")))
	harness.RunInRoot(t, kubectl, "--kubeconfig="+dir+"/kubeconfig", "--cache-dir="+dir, "apply", "--validate=false", "-f", "deploy/locksmith-rbac.yaml")
	return s
}

func (s *Server) writeCredentials(t *testing.T, dir, ip string) {
	ca, err := certs.NewCA("kubernetes", nil)
	testenv.Must(t, err)
	pair, err := ca.Issue("api", func(c *x509.Certificate) { c.IPAddresses = []net.IP{net.ParseIP(ip)} })
	testenv.Must(t, err)
	testenv.Must(t, certs.WriteCert(dir+"/ca.crt", ca.Cert))
	testenv.Must(t, certs.WritePair(dir+"/api.crt", dir+"/api.key", pair))
	harness.WriteFile(t, dir+"/tokens", []byte("admin,admin,1,system:masters\nlocksmith,locksmith,2\n"))
	roots := x509.NewCertPool()
	roots.AddCert(ca.Cert)
	s.ca = harness.ReadFile(t, dir+"/ca.crt")
	s.client = &http.Client{Transport: &http.Transport{TLSClientConfig: &tls.Config{RootCAs: roots}}}
}

// Kubeconfig returns the kubeconfig of the user admin or locksmith.
func (s *Server) Kubeconfig(user string) string {
	return fmt.Sprintf(`{"apiVersion": "v1", "kind": "Config", "current-context": "test",
		"clusters": [{"name": "test", "cluster": {"server": %q, "certificate-authority-data": %q}}],
		"users": [{"name": "test", "user": {"token": %q}}],
		"contexts": [{"name": "test", "context": {"cluster": "test", "user": "test"}}]}`, s.url, base64.StdEncoding.EncodeToString(s.ca), user)
}

func (s *Server) call(t *testing.T, method, path, body string) (status int, answer []byte, err error) {
	request, err := http.NewRequestWithContext(harness.Context(t), method, s.url+path, strings.NewReader(body))
	if err != nil {
		return 0, nil, err
	}
	request.Header.Set("Authorization", "Bearer admin")
	request.Header.Set("Content-Type", "application/json")
	if method == http.MethodPatch {
		request.Header.Set("Content-Type", "application/merge-patch+json")
	}
	response, err := s.client.Do(request)
	if err != nil {
		return 0, nil, err
	}
	defer response.Body.Close()
	answer, err = io.ReadAll(response.Body)
	return response.StatusCode, answer, err
}

// Object has the fields of nodes and pods that tests look at.
type Object struct {
	Metadata struct {
		UID                 string // empty: there is no such object
		Labels, Annotations map[string]string
	}
	Spec struct{ Unschedulable bool }
}

// object sends a request that must succeed, except that a GET may find nothing.
func (s *Server) object(t *testing.T, method, path, body string) (o Object) {
	t.Helper()
	status, answer, err := s.call(t, method, path, body)
	if err != nil || status >= http.StatusMultipleChoices && (method != http.MethodGet || status != http.StatusNotFound) {
		t.Fatalf("%s %s: %v: %s", method, path, err, answer)
	}
	testenv.Must(t, json.Unmarshal(answer, &o))
	return o
}
