package coordd_test

import (
	"context"
	"log/slog"
	"net"
	"net/http"
	"path/filepath"
	"strings"
	"testing"

	"github.com/coordd/coordd/coordd"
	"github.com/prometheus/client_golang/prometheus"
	clientv3 "go.etcd.io/etcd/client/v3"
)

// TestOnlyOwnPagesMayCallByDefault sends what a browser sends without a preflight request, for a page on another local port
// and for the console.
func TestOnlyOwnPagesMayCallByDefault(t *testing.T) {
	cfg := coordd.Defaults()
	cfg.DataDir = t.TempDir()
	cfg.ListenClientURLs = []string{"http://127.0.0.1:0"}
	cfg.AdvertiseClientURLs = cfg.ListenClientURLs
	cfg.ListenPeerURLs = []string{"http://127.0.0.1:0"}
	server, err := coordd.Start(cfg, slog.New(slog.DiscardHandler))
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(server.Stop)
	<-server.Ready()

	own, other := server.ClientURLs()[0], "http://127.0.0.1:3000"
	const text, form = "text/plain", "application/x-www-form-urlencoded"
	for _, c := range []struct {
		page, method, path, kind, body string
		status                         int
	}{
		{own, "POST", "/v3/kv/put", text, `{"key":"aw=="}`, http.StatusOK},
		{other, "POST", "/v3/kv/put", text, `{"key":"aw=="}`, http.StatusForbidden},
		{other, "POST", "/v3/kv/range", text, `{"key":"aw=="}`, http.StatusForbidden},
		{other, "POST", "/v3/kv/deleterange", form, `{"key":"aw=="}`, http.StatusForbidden},
		{other, "POST", "/v2/keys/queue", form, "value=x", http.StatusForbidden},
		{own, "POST", "/v2/keys/queue", form, "value=x", http.StatusCreated},
		{other, "GET", "/v2/keys/queue", "", "", http.StatusOK}, // the browser hides the answer
	} {
		r, err := http.NewRequestWithContext(t.Context(), c.method, own+c.path, strings.NewReader(c.body))
		if err != nil {
			t.Fatal(err)
		}
		r.Header = http.Header{"Origin": {c.page}, "Content-Type": {c.kind}}
		response, err := http.DefaultTransport.RoundTrip(r)
		if err != nil {
			t.Fatal(err)
		}
		response.Body.Close()

		if allowed := response.Header.Get("Access-Control-Allow-Origin"); response.StatusCode != c.status || allowed != "" {
			t.Errorf("%s %s from %s: %s, readable by %q; want %d, and no other reader", c.method, c.path, c.page, response.Status, allowed, c.status)
		}
	}
}

// TestForeignPagesCannotWrite checks that, with --cors, no route accepts a POST from a page that is
// not listed. Browsers send a POST of text/plain without a preflight request.
func TestForeignPagesCannotWrite(t *testing.T) {
	cfg := coordd.Defaults()
	cfg.DataDir = t.TempDir()
	cfg.ListenClientURLs = []string{"http://127.0.0.1:0"}
	cfg.AdvertiseClientURLs = cfg.ListenClientURLs
	cfg.ListenPeerURLs = []string{"http://127.0.0.1:0"}
	cfg.CORS = []string{"https://console.example.com"}
	cfg.FleetLock = coordd.FleetLock{Enabled: true, Open: func(coordd.FleetLock, *clientv3.Client, *slog.Logger) (http.Handler, []prometheus.Collector, error) {
		return http.NotFoundHandler(), nil, nil
	}}
	cfg.OpenReboots = func(coordd.Reboots) http.Handler { return http.NotFoundHandler() }
	server, err := coordd.Start(cfg, slog.New(slog.DiscardHandler))
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(server.Stop)
	for _, path := range []string{
		"/v3/kv/put", "/v3beta/kv/put", "/coord.v1/locks/lock", "/v2/keys/k", "/v2/members",
		"/fleetlock/v1/pre-reboot", "/v1/pre-reboot", "//v3/kv/put", "/locksmith/v1/pause", "/not/yet/served",
	} {
		for page, refused := range map[string]bool{"https://elsewhere.example.net": true, "https://console.example.com": false} {
			r, err := http.NewRequestWithContext(t.Context(), "POST", server.ClientURLs()[0]+path, strings.NewReader("{"))
			if err != nil {
				t.Fatal(err)
			}
			r.Header = http.Header{"Origin": {page}, "Sec-Fetch-Site": {"cross-site"}, "Content-Type": {"text/plain;charset=UTF-8"}}
			response, err := http.DefaultTransport.RoundTrip(r)
			if err != nil {
				t.Fatal(err)
			}
			response.Body.Close()
			if (response.StatusCode == http.StatusForbidden) != refused {
				t.Errorf("POST %s from %s: %s, want it refused: %t", path, page, response.Status, refused)
			}
		}
	}
}

// TestBrowserNeedsAKnownName uses a port that is not on loopback, like that of a container.
func TestBrowserNeedsAKnownName(t *testing.T) {
	socket := filepath.Join(t.TempDir(), "s")
	cfg := coordd.Defaults()
	cfg.DataDir = t.TempDir()
	cfg.ListenClientURLs, cfg.AdvertiseClientURLs = []string{"unix://" + socket}, []string{"http://store.example:2379"}
	cfg.ListenPeerURLs, cfg.InitialAdvertisePeerURLs = []string{"http://127.0.0.1:0"}, []string{"http://member.example:2380"}
	server, err := coordd.Start(cfg, slog.New(slog.DiscardHandler))
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(server.Stop)
	<-server.Ready()

	browser := &http.Transport{DisableKeepAlives: true, DialContext: func(ctx context.Context, _, _ string) (net.Conn, error) {
		return new(net.Dialer).DialContext(ctx, "unix", socket)
	}}
	for _, c := range []struct {
		method, host, path string
		status             int
	}{
		{"POST", "page.example", "/v3/kv/put", http.StatusForbidden},
		{"GET", "page.example", "/v2/keys/", http.StatusForbidden},
		{"GET", "page.example", "/console/", http.StatusForbidden},
		{"GET", "page.example", "/health/../v2/keys/", http.StatusTemporaryRedirect}, // to a path that is refused
		{"GET", "page.example", "/health/%2e%2e/v2/keys/", http.StatusNotFound},
		{"GET", "page.example", "/health", http.StatusOK},
		{"GET", "page.example", "/metrics", http.StatusOK},
		{"POST", "store.example", "/v3/kv/put", http.StatusOK},
		{"POST", "member.example", "/v3/kv/put", http.StatusOK},
		{"POST", "127.0.0.1", "/v3/kv/put", http.StatusOK},
	} {
		page := "http://" + c.host + ":2379"
		r, err := http.NewRequestWithContext(t.Context(), c.method, page+c.path, strings.NewReader(`{"key":"aw=="}`))
		if err != nil {
			t.Fatal(err)
		}
		r.Header.Set("Accept-Language", "") // the least that a page can make a browser send
		if c.method == http.MethodPost {
			r.Header.Set("Origin", page)
		}

		response, err := browser.RoundTrip(r)
		if err != nil {
			t.Fatal(err)
		}
		response.Body.Close()
		if response.StatusCode != c.status {
			t.Errorf("%s %s%s: %s, want %d", c.method, page, c.path, response.Status, c.status)
		}
	}
}
