package diagnose

import (
	"crypto/tls"
	"net"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"time"

	"github.com/coordd/coordd/coordd/coorddtest"
)

// TestProbe checks that Probe names each reason why a server does not respond, and returns nil for
// a working server.
func TestProbe(t *testing.T) {
	plain := strings.TrimPrefix(coorddtest.Start(t), "http://")
	secure := httptest.NewUnstartedServer(http.NotFoundHandler())
	secure.EnableHTTP2 = true
	secure.StartTLS()
	defer secure.Close()
	strict := httptest.NewUnstartedServer(http.NotFoundHandler())
	strict.EnableHTTP2 = true
	strict.TLS = &tls.Config{ClientAuth: tls.RequireAnyClientCert}
	strict.StartTLS()
	defer strict.Close()
	trusting := secure.Client().Transport.(*http.Transport).TLSClientConfig
	for _, c := range []struct {
		endpoint string
		secure   *tls.Config
		want     string
	}{
		{plain, nil, ""},
		{"http://" + plain, trusting, ""},
		{secure.URL, trusting, ""},
		{"127.0.0.1:1", nil, "connection refused"},
		{"https://" + plain, nil, "write http://"},
		{strings.TrimPrefix(secure.URL, "https://"), nil, "without TLS: give --credentials"},
		{secure.URL, nil, "--cacert"},
		{strict.URL, trusting, "--cert and --key"},
		{"http:/typo", nil, "unknown port"},
		{"127.0.0.1", nil, "the port is missing: write 127.0.0.1:2379"},
		{"http://[::1]", nil, "the port is missing: write http://[::1]:2379"},
		{"htps://" + plain, nil, `the scheme "htps" is unknown`},
		{"unix:/nowhere/socket", nil, "no such file"},
	} {
		switch err := Probe(t.Context(), c.endpoint, c.secure); {
		case c.want == "" && err != nil:
			t.Errorf("Probe(%s) = %v, want nil", c.endpoint, err)
		case c.want != "" && (err == nil || !strings.Contains(err.Error(), c.want)):
			t.Errorf("Probe(%s) = %v, want %q", c.endpoint, err, c.want)
		}
	}
}

func TestSharedProblemIsToldOnce(t *testing.T) {
	var endpoints []string
	for range 2 {
		server := httptest.NewTLSServer(http.NotFoundHandler())
		defer server.Close()
		endpoints = append(endpoints, server.Listener.Addr().String())
	}

	patient := WithProbeTimeout(t.Context(), time.Minute)
	_, problems := ProbeAll(patient, []string{endpoints[0], "127.0.0.1", endpoints[1]}, nil)
	const needsTLS = "the server does not accept connections without TLS"
	want := strings.Join(endpoints, ", ") + ": " + needsTLS
	if !strings.HasPrefix(problems, want) || strings.Count(problems, needsTLS) != 1 {
		t.Errorf("the problems are %q, want %q once", problems, want)
	}
	if !strings.Contains(problems, "; 127.0.0.1: the port is missing") {
		t.Errorf("the problems %q lack that of the other endpoint", problems)
	}
}

func TestProbeWaitsAsLongAsAllowed(t *testing.T) {
	listener, err := new(net.ListenConfig).Listen(t.Context(), "tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer listener.Close()
	go func() {
		conn, err := listener.Accept()
		if err != nil {
			return
		}
		defer conn.Close()
		time.Sleep(2 * probeTimeout)
		_, _ = conn.Write([]byte{0}) // the probe reports a failure
		<-t.Context().Done()
	}()

	if err := Probe(WithProbeTimeout(t.Context(), time.Minute), listener.Addr().String(), nil); err != nil {
		t.Errorf("Probe of a slow server = %v, want nil", err)
	}
}
