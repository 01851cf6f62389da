package httpapi

import (
	"context"
	"crypto/tls"
	"net/http"
	"net/http/httptest"
	"testing"

	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/peer"
)

// TestWithCaller: a browser adds its user's certificate to requests of any page, so the
// certificate counts only for pages of this member.
func TestWithCaller(t *testing.T) {
	for _, c := range []struct {
		name        string
		header      http.Header
		certificate bool
	}{
		{"a program", http.Header{}, true},
		{"this member's page", http.Header{"Sec-Fetch-Site": {"same-origin"}}, true},
		{"another page", http.Header{"Sec-Fetch-Site": {"cross-site"}}, false},
		{"another page in an old browser", http.Header{"Origin": {"https://elsewhere.example.net"}}, false},
	} {
		r := httptest.NewRequest("POST", "https://member/locksmith/v1/pause", nil)
		r.TLS, r.Header = &tls.ConnectionState{}, c.header
		r.Header.Set("Authorization", "a token")
		withCaller(http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) {
			caller, _ := peer.FromContext(r.Context())
			if ok := caller.AuthInfo != nil; ok != c.certificate {
				t.Errorf("%s: the handler got a certificate: %t", c.name, ok)
			}
			if token := metadata.ValueFromIncomingContext(r.Context(), "authorization"); len(token) != 1 || token[0] != "a token" {
				t.Errorf("%s: the handler got the token %q", c.name, token)
			}
		}), context.WithoutCancel).ServeHTTP(httptest.NewRecorder(), r)
	}
}
