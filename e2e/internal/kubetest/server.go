// Package kubetest runs the real API server of Kubernetes for tests. The test stands in for the kubelets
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

// Tool returns the path of a program in bin/kubernetes or bin/kubernetes-node, or else in PATH.
func Tool(t *testing.T, name string) string {
	t.Helper()
	for _, dir := range []string{"kubernetes", "kubernetes-node"} {
		path, err := filepath.Abs(filepath.Join("../../bin", dir, "bin", name))
		testenv.Must(t, err)
		if _, err := os.Stat(path); err == nil {
			return path
		}
	}

	path, err := exec.LookPath(name)
	testenv.Need(t, err)
	return path
}

// Server is an API server. The token of each user is its name.
type Server struct {
	url    string
	ca     []byte // PEM
	client *http.Client

	dir     string
	argv    []string
	process *exec.Cmd
}

// Start runs a server with the roles of deploy/locksmith-rbac.yaml at an IP address of this host, until the test ends.
func Start(t *testing.T, ip string) *Server {
	t.Helper()
	kubectl, store := Tool(t, "kubectl"), harness.StartSpec(t, cluster.Spec{Plain: true})
	s := StartOn(t, ip, "--etcd-servers="+store.Endpoints()[0])
	harness.WriteFile(t, s.dir+"/kubeconfig", []byte(s.Kubeconfig("admin")))
	harness.RunInRoot(t, kubectl, "--kubeconfig="+s.dir+"/kubeconfig", "--cache-dir="+s.dir, "apply", "--validate=false", "-f", "deploy/locksmith-rbac.yaml")
	return s
}

// StartOn is [Start] without those roles, on the store that the flags name.
func StartOn(t *testing.T, ip string, storeFlags ...string) *Server {
	t.Helper()
	_, port, _ := net.SplitHostPort(harness.FreeAddress(t))
	s := &Server{url: "https://" + net.JoinHostPort(ip, port), dir: t.TempDir()}
	s.writeCredentials(t, s.dir, ip)
	s.argv = append([]string{
		Tool(t, "kube-apiserver"),
		"--bind-address=" + ip, "--secure-port=" + port, "--advertise-address=" + ip, "--endpoint-reconciler-type=none",
		"--tls-cert-file=api.crt", "--tls-private-key-file=api.key", "--token-auth-file=tokens", "--authorization-mode=RBAC",
		"--service-account-issuer=" + s.url, "--service-account-key-file=api.crt", "--service-account-signing-key-file=api.key",
		"--service-cluster-ip-range=198.51.100.0/24", "--disable-admission-plugins=ServiceAccount",
	}, storeFlags...)
	t.Cleanup(func() {
		s.Stop()
		if text := s.Log(t); t.Failed() {
			t.Logf("the log of the API server ends with\n%s", text[max(0, len(text)-1000):])
		}
	})
	s.Restart(t)
	return s
}

// Restart replaces the server's process, and waits until the new one is ready.
func (s *Server) Restart(t *testing.T) {
	t.Helper()
	s.Stop()
	log, err := os.OpenFile(s.dir+"/log", os.O_CREATE|os.O_WRONLY|os.O_APPEND, 0o600)
	testenv.Must(t, err)
	defer log.Close()
	cmd := exec.CommandContext(t.Context(), s.argv[0], s.argv[1:]...)
	cmd.Dir, cmd.Env, cmd.Stdout, cmd.Stderr, cmd.SysProcAttr = s.dir, []string{"GOGC=400"}, log, log, local.Apart() // saves CPU time
	testenv.Must(t, cmd.Start())
	s.process = cmd
	harness.AwaitEvery(t, 250*time.Millisecond, "the API server is not ready", func() bool {
		status, _, _ := s.Call(t, http.MethodGet, "/readyz", "")
		return status == http.StatusOK
	})
}

// Stop kills the server.
func (s *Server) Stop() {
	if s.process != nil {
		_ = s.process.Process.Kill() // it may have ended
		_ = s.process.Wait()         // reports the signal
	}
}

// Log returns what the server has logged since its first start.
func (s *Server) Log(t *testing.T) string { return string(harness.ReadFile(t, s.dir+"/log")) }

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

// Call sends a request as the user admin.
func (s *Server) Call(t *testing.T, method, path, body string) (status int, answer []byte, err error) {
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
	status, answer, err := s.Call(t, method, path, body)
	if err != nil || status >= http.StatusMultipleChoices && (method != http.MethodGet || status != http.StatusNotFound) {
		t.Fatalf("%s %s: %v: %s", method, path, err, answer)
	}
	testenv.Must(t, json.Unmarshal(answer, &o))
	return o
}
