package peer

import (
	"crypto/tls"
	"net"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"time"

	"github.com/coordd/coordd/proto/coordpb"
)

// TestNetworkNamesTLSFailures pins the texts of gRPC that TLSFailure relies on.
func TestNetworkNamesTLSFailures(t *testing.T) {
	unknown := httptest.NewUnstartedServer(http.NotFoundHandler())
	unknown.EnableHTTP2 = true
	unknown.StartTLS()
	defer unknown.Close()
	plain := httptest.NewServer(http.NotFoundHandler())
	defer plain.Close()
	n := Network{TLS: func(_ net.Conn, name string, secure bool) *tls.Config {
		if !secure {
			return nil
		}
		return &tls.Config{ServerName: name, MinVersion: tls.VersionTLS13}
	}, MembersTimeout: time.Minute}
	for url, want := range map[string]string{
		unknown.URL: "tls: failed to verify certificate",
		strings.Replace(plain.URL, "http", "https", 1): "does not use TLS",
	} {
		if _, failures := n.Members(t.Context(), []string{url}, &coordpb.MembersRequest{}); !strings.Contains(failures[url], want) {
			t.Errorf("%s: %v, want %q", url, failures, want)
		}
	}
}
