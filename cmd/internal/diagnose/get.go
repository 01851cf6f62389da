package diagnose

import (
	"context"
	"crypto/tls"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/url"
	"strings"
)

// maxBodyBytes is more than the metrics of a member take.
const maxBodyBytes = 64 << 20

// Get requests a path of an endpoint over HTTP and returns the body. secure is as for Probe.
func Get(ctx context.Context, endpoint, path string, secure *tls.Config) ([]byte, error) {
	to := url.URL{Scheme: "http", Host: Address(endpoint), Path: path}
	if isEncrypted(endpoint, secure) {
		to.Scheme = "https"
	}
	if strings.HasPrefix(endpoint, "unix") {
		to.Host = "localhost"
	}
	request, err := http.NewRequestWithContext(ctx, http.MethodGet, to.String(), nil)
	if err != nil {
		return nil, err
	}
	transport := &http.Transport{TLSClientConfig: secure, DisableKeepAlives: true, DialContext: func(ctx context.Context, _, _ string) (net.Conn, error) {
		return dial(ctx, endpoint)
	}}
	response, err := transport.RoundTrip(request)
	if err != nil {
		return nil, err
	}
	defer response.Body.Close()
	if response.StatusCode != http.StatusOK {
		return nil, fmt.Errorf("%s: %s", to.String(), response.Status)
	}
	return io.ReadAll(io.LimitReader(response.Body, maxBodyBytes))
}
