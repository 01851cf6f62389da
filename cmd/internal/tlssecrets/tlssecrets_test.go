package tlssecrets

import (
	"crypto/tls"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/json"
	"encoding/pem"
	"errors"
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
	quota   int             // of Secrets
	rival   map[string]pair // what another run stores just before the first Secret of this one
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
		if s.rival != nil {
			s.secrets, s.rival = s.rival, nil
		}
		if _, exists := s.secrets[created.Metadata.Name]; exists {
			w.WriteHeader(http.StatusConflict)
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

// complete returns the Secrets of a new cluster.
func complete(t *testing.T) map[string]pair {
	t.Helper()
	s := &server{secrets: map[string]pair{}, quota: 5}
	if err := s.run(t); err != nil {
		t.Fatal(err)
	}
	return s.secrets
}

// TestOwnCertificates checks that a run succeeds only with Secrets that work together, and otherwise creates none.
func TestOwnCertificates(t *testing.T) {
	own, other := complete(t), complete(t)
	issue := func(ca string, hosts []string, usages ...x509.ExtKeyUsage) pair {
		p, err := own[ca].issue(pkix.Name{CommonName: "own"}, hosts, usages)
		if err != nil {
			t.Fatal(err)
		}
		return p
	}
	serves, calls := x509.ExtKeyUsageServerAuth, x509.ExtKeyUsageClientAuth
	for _, c := range []struct {
		changed map[string]pair
		deleted string
		want    string // in the error
	}{
		{nil, "c-ca c-peer-ca", ""},
		{map[string]pair{"c-peer": issue("c-peer-ca", []string{"c-0.m", "c-1.m"}, serves, calls)}, "", ""},
		{nil, "c-ca c-client", "a new c-client does not trust the CA of c-server"},
		{nil, "c-ca c-server c-peer", "c-client does not trust the CA of a new c-server"},
		{map[string]pair{"c-ca": other["c-ca"]}, "c-client", "does not trust"},
		{map[string]pair{"c-client": other["c-client"]}, "", "does not trust"},
		{map[string]pair{"c-client": {Cert: own["c-client"].Cert, Key: own["c-client"].Key}}, "", "c-client has no certificate in ca.crt"},
		{map[string]pair{"c-peer": {}}, "", "c-peer has no usable tls.crt"},
		{map[string]pair{"c-server": issue("c-ca", []string{"c"}, serves)}, "", "lacks the name 127.0.0.1"},
		{map[string]pair{"c-peer": issue("c-peer-ca", []string{"*.n"}, serves, calls)}, "", "lacks the name *.m"},
		{map[string]pair{"c-peer": issue("c-peer-ca", []string{"*.m"}, serves)}, "", "c-peer is not valid"},
		{map[string]pair{"c-peer-ca": own["c-ca"]}, "c-peer", "clients could act as members"},
	} {
		s := &server{secrets: maps.Clone(own), quota: 5}
		maps.Copy(s.secrets, c.changed)
		for name := range strings.FieldsSeq(c.deleted) {
			delete(s.secrets, name)
		}
		before := maps.Clone(s.secrets)
		if err := s.run(t); (err == nil) != (c.want == "") || err != nil && !strings.Contains(err.Error(), c.want) {
			t.Errorf("%v, want %q", err, c.want)
		}
		if !reflect.DeepEqual(s.secrets, before) {
			t.Errorf("the run that should say %q has changed the Secrets", c.want)
		}
	}
}

func TestTwoRunsAtOnce(t *testing.T) {
	s := &server{secrets: map[string]pair{}, quota: 5, rival: complete(t)}
	delete(s.rival, "c-client")
	if err := errors.Join(s.run(t), s.verify("c-client", "c-server", "", x509.ExtKeyUsageClientAuth)); err != nil {
		t.Error(err)
	}
}

func TestParseServer(t *testing.T) {
	for text, want := range map[string]string{
		"https://api": "api", "https://192.0.2.1:443": "192.0.2.1:443", "https://2001:db8::1:443": "[2001:db8::1]:443",
		"https://[2001:db8::1]:443": "[2001:db8::1]:443", "https://[2001:db8::1]": "[2001:db8::1]", "http://api": "", "https://": "", "": "",
	} {
		if u, err := ParseServer(text); (err != nil) != (want == "") || err == nil && u.Host != want {
			t.Errorf("%q: %v, %v; want the host %q", text, u, err, want)
		}
	}
}

func TestCAWithoutKey(t *testing.T) {
	s := &server{secrets: map[string]pair{"c-peer-ca": {Cert: []byte("none")}}, quota: 5}
	if err := s.run(t); err == nil || !strings.Contains(err.Error(), "c-peer: read its CA") || len(s.secrets) != 1 {
		t.Errorf("%v, and there are %d Secrets; want an error and no new one", err, len(s.secrets))
	}
}
