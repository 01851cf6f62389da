//go:build long

package kubernetes

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"encoding/json"
	"fmt"
	"io"
	"net"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/coordd/coordd/coordd/certs"
	"github.com/coordd/coordd/coordd/local"
	"github.com/coordd/coordd/e2e/internal/kubetest"
	"github.com/coordd/coordd/e2e/testenv"
	"github.com/coordd/coordd/recipes/retry"
)

const (
	adminToken = "admin"
	apiName    = "kubernetes.default.svc"
	domain     = ".cluster.local"
	kubeconfig = `{"apiVersion": "v1", "kind": "Config", "current-context": "test",
		"clusters": [{"name": "test", "cluster": {"server": "https://127.0.0.1", "certificate-authority": "ca.crt"}}],
		"users": [{"name": "test", "user": {"token": "` + adminToken + `"}}],
		"contexts": [{"name": "test", "context": {"cluster": "test", "user": "test"}}]}`
)

// controlPlane is the API server and the controllers of Kubernetes, with coordd as their store.
type controlPlane struct {
	*site
	kubectlPath string
	client      *http.Client

	mu     sync.Mutex
	slices map[string]endpointSlice // by UID
}

func startControlPlane(t *testing.T) *controlPlane {
	apiServer, controllers := kubetest.Tool(t, "kube-apiserver"), kubetest.Tool(t, "kube-controller-manager")
	p := &controlPlane{kubectlPath: kubetest.Tool(t, "kubectl"), slices: map[string]endpointSlice{}}
	p.site = newSite(t, p.lookup)
	t.Cleanup(func() { p.showLogs(t, "control-*") })
	p.writeCredentials(t)
	p.start(t, p.dir+"/image/coordd")
	p.start(t, apiServer, "--etcd-servers=http://127.0.0.1:2379", "--secure-port=443", "--advertise-address="+p.control.Address,
		"--tls-cert-file=api.crt", "--tls-private-key-file=api.key", "--token-auth-file=tokens", "--authorization-mode=RBAC",
		"--service-account-issuer=https://"+apiName, "--service-account-key-file=api.crt", "--service-account-signing-key-file=api.key",
		"--service-cluster-ip-range=198.51.100.0/24")
	await(t, "the API server is ready", func() error { return p.call(t.Context(), "GET", "/readyz", "", nil) })
	p.start(t, controllers, "--kubeconfig=kubeconfig", "--leader-elect=false", "--secure-port=0",
		"--controllers=statefulset,deployment,replicaset,job,ttl-after-finished,garbagecollector,endpointslice,disruption,serviceaccount,pvc-protection")
	watch(t, p, "/apis/discovery.k8s.io/v1/endpointslices", func(s endpointSlice, deleted bool) {
		p.mu.Lock()
		defer p.mu.Unlock()
		p.slices[s.Metadata.UID] = s
		if deleted {
			delete(p.slices, s.Metadata.UID)
		}
	})
	return p
}

func (p *controlPlane) writeCredentials(t *testing.T) {
	ca, err := certs.NewCA("kubernetes", nil)
	testenv.Must(t, err)
	pair, err := ca.Issue("api", func(c *x509.Certificate) { certs.SetHosts(c, apiName, p.control.Address, "127.0.0.1") })
	testenv.Must(t, err)
	testenv.Must(t, certs.WriteCert(p.dir+"/ca.crt", ca.Cert))
	testenv.Must(t, certs.WritePair(p.dir+"/api.crt", p.dir+"/api.key", pair))
	testenv.Must(t, os.WriteFile(p.dir+"/tokens", []byte(adminToken+",admin,admin,system:masters\n"), 0o600))
	testenv.Must(t, os.WriteFile(p.dir+"/kubeconfig", []byte(kubeconfig), 0o600))
	roots := x509.NewCertPool()
	roots.AddCert(ca.Cert)
	p.client = &http.Client{Transport: &http.Transport{TLSClientConfig: &tls.Config{RootCAs: roots}, DialContext: p.dial, ForceAttemptHTTP2: true}}
}

func (p *controlPlane) dial(ctx context.Context, _, address string) (net.Conn, error) {
	return p.control.Dial(ctx, address)
}

// start runs a program until the test ends.
func (p *controlPlane) start(t *testing.T, program string, args ...string) {
	log, err := os.Create(filepath.Join(p.dir, "control-"+filepath.Base(program)+".log"))
	testenv.Must(t, err)
	defer log.Close()
	cmd := exec.Command(program, args...)
	cmd.Dir, cmd.Env, cmd.Stdout, cmd.Stderr, cmd.SysProcAttr = p.dir, []string{}, log, log, local.Apart()
	testenv.Must(t, p.control.Do(cmd.Start))
	t.Cleanup(func() { cmd.Process.Kill(); _ = cmd.Wait() }) // it was killed
}

// kubectl runs kubectl in the root of the repository. A warning is an error.
func (p *controlPlane) kubectl(ctx context.Context, namespace string, args ...string) (string, error) {
	ctx, cancel := context.WithTimeout(ctx, waitTimeout)
	defer cancel()
	return output(p.control, p.kubectlCommand(ctx, namespace, args...))
}

func (p *controlPlane) kubectlCommand(ctx context.Context, namespace string, args ...string) *exec.Cmd {
	cmd := exec.CommandContext(ctx, p.kubectlPath, append([]string{"--namespace", namespace, "--warnings-as-errors"}, args...)...)
	cmd.Dir, cmd.Env = "../..", p.environment()
	return cmd
}

// environment returns the variables of kubectl.
func (p *controlPlane) environment() []string {
	return []string{"HOME=" + p.dir, "KUBECONFIG=" + p.dir + "/kubeconfig"}
}

func (p *controlPlane) request(ctx context.Context, method, path, body string) (io.ReadCloser, error) {
	request, err := http.NewRequestWithContext(ctx, method, "https://127.0.0.1"+path, strings.NewReader(body))
	if err != nil {
		return nil, err
	}
	request.Header.Set("Authorization", "Bearer "+adminToken)
	request.Header.Set("Content-Type", "application/json")
	if method == "PATCH" {
		request.Header.Set("Content-Type", "application/merge-patch+json")
	}
	response, err := p.client.Do(request)
	if err != nil {
		return nil, err
	}
	if response.StatusCode >= http.StatusMultipleChoices {
		defer response.Body.Close()
		text, _ := io.ReadAll(response.Body)
		return nil, fmt.Errorf("%s %s: %s: %s", method, path, response.Status, text)
	}
	return response.Body, nil
}

// call sends JSON to the API server, and decodes the answer unless into is nil.
func (p *controlPlane) call(ctx context.Context, method, path, body string, into any) error {
	answer, err := p.request(ctx, method, path, body)
	if err != nil {
		return err
	}
	defer answer.Close()
	if into == nil {
		return nil
	}
	return json.NewDecoder(answer).Decode(into)
}

// watch reports the objects at a path and their changes, until the test ends.
func watch[T any](t *testing.T, p *controlPlane, path string, changed func(object T, deleted bool)) {
	var watching sync.WaitGroup
	t.Cleanup(watching.Wait)
	watching.Go(func() {
		for ; t.Context().Err() == nil; retry.Sleep(t.Context(), pollEvery) {
			events, err := p.request(t.Context(), "GET", path+"?watch=true", "")
			if err != nil {
				continue
			}
			for decoder := json.NewDecoder(events); ; {
				var event struct {
					Type   string
					Object T
				}
				if decoder.Decode(&event) != nil || event.Type == "ERROR" {
					break
				}
				changed(event.Object, event.Type == "DELETED")
			}
			events.Close()
		}
	})
}

type metadata struct {
	Name, Namespace, UID string
	Labels               map[string]string
	DeletionTimestamp    *time.Time
}

type endpointSlice struct {
	Metadata  metadata
	Endpoints []struct {
		Addresses  []string
		Hostname   string
		Conditions struct{ Ready bool }
	}
}

// lookup resolves a name as the DNS of a cluster does. There is no kube-proxy, so each Service resolves to its pods.
func (p *controlPlane) lookup(name string) (addresses []string) {
	p.mu.Lock()
	defer p.mu.Unlock()
	for _, s := range p.slices {
		service := s.Metadata.Labels["kubernetes.io/service-name"] + "." + s.Metadata.Namespace + ".svc" + domain
		for _, e := range s.Endpoints {
			if e.Conditions.Ready && (name == service || name == e.Hostname+"."+service) {
				addresses = append(addresses, e.Addresses...)
			}
		}
	}
	return addresses
}
