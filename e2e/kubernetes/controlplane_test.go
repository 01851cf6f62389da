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
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/coordd/coordd/coordd/certs"
	"github.com/coordd/coordd/e2e/internal/kubetest"
	"github.com/coordd/coordd/e2e/testenv"
	"github.com/coordd/coordd/recipes/retry"
)

const (
	adminToken = "admin"
	apiName    = "kubernetes.default.svc"
	domain     = ".cluster.local"
	kubeconfig = `{"apiVersion": "v1", "kind": "Config", "current-context": "test",
		"clusters": [{"name": "test", "cluster": {"server": "https://` + nodeAddress + `", "certificate-authority": "ca.crt"}}],
		"users": [{"name": "test", "user": {"token": "` + adminToken + `"}}],
		"contexts": [{"name": "test", "context": {"cluster": "test", "user": "test"}}]}`
)

// controlPlane is the API server, the controllers and the scheduler of Kubernetes, with coordd as their store.
type controlPlane struct {
	path   string // the variable PATH, with kubectl and coordctl
	client *http.Client
	held   sync.Map // NAMESPACE/CLAIM of the volumes that must not be provided yet

	mu         sync.Mutex
	slices     map[string]endpointSlice // by UID
	clusterIPs map[string]string        // by the full name of a Service
}

func startControlPlane(t *testing.T) *controlPlane {
	p := &controlPlane{slices: map[string]endpointSlice{}, clusterIPs: map[string]string{}}
	p.path = filepath.Dir(kubetest.Tool(t, "kubectl")) + ":" + filepath.Dir(testenv.Program(t, "coordctl")) + ":" + os.Getenv("PATH")
	t.Cleanup(func() { showLogs(t, nodeDir+"/*.log") })
	p.writeCredentials(t)

	startDaemon(t, testenv.Program(t, "coordd"))
	startDaemon(t, kubetest.Tool(t, "kube-apiserver"), "--etcd-servers=http://127.0.0.1:2379", "--secure-port=443",
		"--advertise-address="+nodeAddress, "--service-cluster-ip-range="+serviceRange, "--kubelet-preferred-address-types=InternalIP",
		"--tls-cert-file=api.crt", "--tls-private-key-file=api.key", "--token-auth-file=tokens", "--authorization-mode=RBAC",
		"--service-account-issuer=https://"+apiName, "--service-account-key-file=api.crt", "--service-account-signing-key-file=api.key")
	await(t, "the API server is ready", func() error { return p.call(t.Context(), "GET", "/readyz", "", nil) })

	alone := []string{"--kubeconfig=kubeconfig", "--leader-elect=false", "--secure-port=0"}
	startDaemon(t, kubetest.Tool(t, "kube-scheduler"), alone...)
	startDaemon(t, kubetest.Tool(t, "kube-controller-manager"),
		append(alone, "--root-ca-file=ca.crt", "--flex-volume-plugin-dir="+nodeDir+"/plugins")...)
	p.serveNames(t)
	p.provideVolumes(t)
	return p
}

func (p *controlPlane) writeCredentials(t *testing.T) {
	ca, err := certs.NewCA("kubernetes", nil)
	testenv.Must(t, err)
	pair, err := ca.Issue("api", func(c *x509.Certificate) { certs.SetHosts(c, apiName, nodeAddress, apiAddress) })
	testenv.Must(t, err)
	testenv.Must(t, certs.WriteCert(nodeDir+"/ca.crt", ca.Cert))
	testenv.Must(t, certs.WritePair(nodeDir+"/api.crt", nodeDir+"/api.key", pair))
	testenv.Must(t, os.WriteFile(nodeDir+"/tokens", []byte(adminToken+",admin,admin,system:masters\n"), 0o600))
	testenv.Must(t, os.WriteFile(nodeDir+"/kubeconfig", []byte(kubeconfig), 0o600))
	roots := x509.NewCertPool()
	roots.AddCert(ca.Cert)
	p.client = &http.Client{Transport: &http.Transport{TLSClientConfig: &tls.Config{RootCAs: roots}, ForceAttemptHTTP2: true}}
}

func (p *controlPlane) request(ctx context.Context, method, path, body string) (io.ReadCloser, error) {
	request, err := http.NewRequestWithContext(ctx, method, "https://"+nodeAddress+path, strings.NewReader(body))
	if err != nil {
		return nil, err
	}
	request.Header.Set("Authorization", "Bearer "+adminToken)
	request.Header.Set("Content-Type", "application/json")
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

type serviceObject struct {
	Metadata metadata
	Spec     struct{ ClusterIP string }
}

// serveNames stands in for the name server of a cluster.
func (p *controlPlane) serveNames(t *testing.T) {
	watch(t, p, "/apis/discovery.k8s.io/v1/endpointslices", func(s endpointSlice, deleted bool) {
		p.mu.Lock()
		defer p.mu.Unlock()
		p.slices[s.Metadata.UID] = s
		if deleted {
			delete(p.slices, s.Metadata.UID)
		}
	})
	watch(t, p, "/api/v1/services", func(s serviceObject, deleted bool) {
		p.mu.Lock()
		defer p.mu.Unlock()
		name := s.Metadata.Name + "." + s.Metadata.Namespace + ".svc" + domain
		p.clusterIPs[name] = s.Spec.ClusterIP
		if deleted || s.Spec.ClusterIP == "None" {
			delete(p.clusterIPs, name)
		}
	})

	conn, err := net.ListenPacket("udp", nodeAddress+":53")
	testenv.Must(t, err)
	serveDNS(t, conn, p.lookup)
}

// lookup returns the addresses of a Service, or of a pod behind one.
func (p *controlPlane) lookup(name string) []string {
	p.mu.Lock()
	address, ok := p.clusterIPs[name]
	p.mu.Unlock()
	if ok {
		return []string{address}
	}
	return p.readyPods(name)
}

// readyPods returns the addresses of the ready pods that a name stands for.
func (p *controlPlane) readyPods(name string) (addresses []string) {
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
