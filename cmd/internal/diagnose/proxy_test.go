package diagnose

import (
	"errors"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"net/url"
	"strings"
	"syscall"
	"testing"

	"github.com/coordd/coordd/coordd/coorddtest"
)

// TestProxies connects through proxies that work, refuse, and do not exist.
func TestProxies(t *testing.T) {
	server := strings.TrimPrefix(coorddtest.Start(t), "http://")
	works := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if user, _, _ := (&http.Request{Header: http.Header{"Authorization": r.Header["Proxy-Authorization"]}}).BasicAuth(); r.Method != http.MethodConnect || user != "me" {
			http.Error(w, "", http.StatusForbidden)
			return
		}
		out, err := net.Dial("tcp", r.Host)
		if err != nil {
			t.Error(err)
			return
		}
		defer out.Close()
		in, buffered, err := http.NewResponseController(w).Hijack()
		if err != nil {
			t.Error(err)
			return
		}
		defer in.Close()
		_, _ = io.WriteString(in, "HTTP/1.1 200 OK\r\n\r\n") // the client reports a failure
		go func() { _, _ = io.Copy(out, buffered) }()        // until either side closes
		_, _ = io.Copy(in, out)                              // the client reports a failure
	}))
	defer works.Close()
	for proxy, want := range map[string]string{
		strings.Replace(works.URL, "//", "//me:secret@", 1): "",
		works.URL:            "its answer is 403 Forbidden): to connect without it, add 127.0.0.1 to NO_PROXY",
		"http://127.0.0.1:1": "the proxy http://127.0.0.1:1, which HTTPS_PROXY names, does not connect",
	} {
		u, err := url.Parse(proxy)
		if err != nil {
			t.Fatal(err)
		}
		conn, err := dialThrough(t.Context(), u, server)
		if err == nil {
			err = handshake(t.Context(), conn)
			conn.Close()
		}
		switch {
		case want == "" && err != nil:
			t.Errorf("the connection through %s failed: %v", proxy, err)
		case want != "" && (err == nil || !strings.Contains(err.Error(), want) || errors.Is(err, syscall.ECONNREFUSED)):
			t.Errorf("the error through %s is %v, want %q, and not that the server refuses connections", proxy, err, want)
		}
	}
}
