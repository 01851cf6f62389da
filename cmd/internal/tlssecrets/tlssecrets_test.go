package tlssecrets

import (
	"crypto/tls"
	"crypto/x509"
	"encoding/json"
	"encoding/pem"
	"io"
	"maps"
	"net/http"
	"net/http/httptest"
	"net/url"
	"reflect"
	"strings"
	"testing"
	"testing/fstest"
)

// server keeps Secrets. e2e/kubernetes has tests with the real one.
type server struct {
	secrets map[string]pair
	quota   int // of Secrets
}

// run runs Create against the server.
func (s *server) run(t *testing.T) error {
	t.Helper()
	mux := http.NewServeMux()
	mux.HandleFunc("GET /api/v1/namespaces/ns/secrets/{name}", func(w http.ResponseWriter, r *http.Request) {
		data, ok := s.secrets[r.PathValue("name")]
		if !ok {
			w.WriteHeader(http.StatusNotFound)
		}
		_ = json.NewEncoder(w).Encode(secret{Data: data}) // the client reports a failure
	})
	mux.HandleFunc("POST /api/v1/namespaces/ns/secrets", func(w http.ResponseWriter, r *http.Request) {
		var created secret
		if json.NewDecoder(r.Body).Decode(&created) != nil || len(s.secrets) >= s.quota {
			http.Error(w, `{"message": "exceeded quota"}`, http.StatusForbidden)
			return
		}
		s.secrets[created.Metadata.Name] = created.Data
	})
	web := httptest.NewTLSServer(mux)
	defer web.Close()
	api, err := NewAPI(&url.URL{Scheme: "https", Host: web.Listener.Addr().String()}, fstest.MapFS{
		"token": {Data: []byte("token")}, "namespace": {Data: []byte("ns\n")},
		"ca.crt": {Data: pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: web.Certificate().Raw})},
	})
	if err != nil {
		t.Fatal(err)
	}
	return Create(t.Context(), api, Config{Prefix: "c", Hosts: []string{"c", "127.0.0.1"}, PeerHosts: []string{"*.m"}, Report: io.Discard})
}

// verify checks the certificate of one Secret with the ca.crt of another.
func (s *server) verify(name, by, host string, usage x509.ExtKeyUsage) error {
	cert, err := tls.X509KeyPair(s.secrets[name].Cert, s.secrets[name].Key)
	if err != nil {
		return err
	}
	roots := x509.NewCertPool()
	roots.AppendCertsFromPEM(s.secrets[by].CA)
	_, err = cert.Leaf.Verify(x509.VerifyOptions{Roots: roots, DNSName: host, KeyUsages: []x509.ExtKeyUsage{usage}})
	return err
}

// TestInterruptedRuns fails at each Secret once. The next run must keep all that exist, and add those that fit to them.
func TestInterruptedRuns(t *testing.T) {
	s := &server{secrets: map[string]pair{}}
	for s.quota = range 6 {
		before := maps.Clone(s.secrets)
		if err := s.run(t); (err == nil) != (s.quota == 5) || err != nil && !strings.Contains(err.Error(), "exceeded quota") {
			t.Fatalf("with room for %d Secrets: %v", s.quota, err)
		}
		for name, data := range before {
			if !reflect.DeepEqual(s.secrets[name], data) {
				t.Errorf("Secret %s has changed", name)
			}
		}
	}
	for _, c := range []struct {
		name, by, host string
		usage          x509.ExtKeyUsage
		valid          bool
	}{
		{"c-server", "c-client", "c", x509.ExtKeyUsageServerAuth, true},
		{"c-server", "c-client", "127.0.0.1", x509.ExtKeyUsageServerAuth, true},
		{"c-client", "c-server", "", x509.ExtKeyUsageClientAuth, true},
		{"c-peer", "c-peer", "c-0.m", x509.ExtKeyUsageServerAuth, true},
		{"c-peer", "c-peer", "", x509.ExtKeyUsageClientAuth, true},
		{"c-client", "c-peer", "", x509.ExtKeyUsageClientAuth, false},
	} {
		if err := s.verify(c.name, c.by, c.host, c.usage); (err == nil) != c.valid {
			t.Errorf("%+v: %v", c, err)
		}
	}
}

func TestOwnCertificatesGetNoCA(t *testing.T) {
	s := &server{secrets: map[string]pair{"c-peer": {}, "c-server": {}, "c-client": {}}, quota: 5}
	if err := s.run(t); err != nil || len(s.secrets) != 3 {
		t.Errorf("%v, and there are %d Secrets; want no new one", err, len(s.secrets))
	}
}

func TestCAWithoutKey(t *testing.T) {
	s := &server{secrets: map[string]pair{"c-peer-ca": {Cert: []byte("none")}}, quota: 5}
	if err := s.run(t); err == nil || !strings.Contains(err.Error(), "c-peer: read its authority") || len(s.secrets) != 1 {
		t.Errorf("%v, and there are %d Secrets; want an error and no new one", err, len(s.secrets))
	}
}
