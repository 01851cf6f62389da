package play

import (
	"io"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"time"
)

// newPage is a playground without members and without a listener, for tests of its handler.
func newPage() *Playground {
	return &Playground{URL: "http://" + own + "/", record: newRecorder(time.Now())}
}

const own = "127.0.0.1:4711"

// TestOtherPages checks that other web pages in the same browser can neither read the playground nor act in it.
func TestOtherPages(t *testing.T) {
	p := newPage()
	for _, c := range []struct {
		what, method, path, host string
		headers                  map[string]string
		status                   int
	}{
		{"the page", "GET", "/", own, nil, 200},
		{"a name that points to loopback", "GET", "/", "evil.example:" + own[strings.IndexByte(own, ':')+1:], nil, 421},
		{"localhost", "POST", "/do", "localhost", nil, 421},
		{"the page's own action", "POST", "/do", own, map[string]string{"Origin": "http://" + own, "Sec-Fetch-Site": "same-origin"}, 204},
		{"a program", "POST", "/do", own, nil, 204},
		{"another origin", "POST", "/do", own, map[string]string{"Origin": "https://evil.example"}, 403},
		{"another port", "POST", "/do", own, map[string]string{"Origin": "http://127.0.0.1:1", "Sec-Fetch-Site": "same-site"}, 403},
		{"another site", "POST", "/do", own, map[string]string{"Sec-Fetch-Site": "cross-site"}, 403},
		{"an action as a link", "GET", "/do", own, nil, 404},
	} {
		r := httptest.NewRequestWithContext(t.Context(), c.method, "http://"+own+c.path, strings.NewReader(`{"do":"heal"}`))
		r.Host = c.host
		for name, value := range c.headers {
			r.Header.Set(name, value)
		}
		w := httptest.NewRecorder()
		p.handler().ServeHTTP(w, r)
		if w.Code != c.status {
			t.Errorf("%s: status %d, want %d: %s", c.what, w.Code, c.status, w.Body)
		}
	}
}

// TestPolicy checks that the page runs only its own scripts and loads nothing from elsewhere.
func TestPolicy(t *testing.T) {
	p := newPage()
	for _, path := range []string{"/", "/app.js", "/style.css", "/nothing"} {
		r := httptest.NewRequestWithContext(t.Context(), http.MethodGet, p.URL[:len(p.URL)-1]+path, nil)
		w := httptest.NewRecorder()
		p.handler().ServeHTTP(w, r)
		if got := w.Header().Get("Content-Security-Policy"); !strings.HasPrefix(got, "default-src 'none'; script-src 'self';") || !strings.Contains(got, "frame-ancestors 'none'") {
			t.Errorf("%s has the Content-Security-Policy %q", path, got)
		}
		body, err := io.ReadAll(w.Body)
		if err != nil {
			t.Fatal(err)
		}
		for _, forbidden := range []string{"https://", "innerHTML", "<style", " style="} {
			if strings.Contains(string(body), forbidden) {
				t.Errorf("%s contains %q", path, forbidden)
			}
		}
	}
}

func TestWrongActions(t *testing.T) {
	p := newPage()
	for body, want := range map[string]string{
		``:                                      "this is no action",
		`{"do":1}`:                              "this is no action",
		`{"do":"kill","more":1}`:                "this is no action",
		`{"do":"` + strings.Repeat("x", 2000):   "this is no action",
		`{"do":"kill"}`:                         `there is no member ""`,
		`{"do":"kill","member":"<b>n1</b>"}`:    `there is no member "<b>n1</b>"`,
		`{"do":"dance","member":"../../etc"}`:   `there is no member`,
		`{"do":"link","member":"n1","to":"n1"}`: "there is no member",
	} {
		r := httptest.NewRequestWithContext(t.Context(), http.MethodPost, p.URL+"do", strings.NewReader(body))
		w := httptest.NewRecorder()
		p.handler().ServeHTTP(w, r)
		if w.Code != 400 && w.Code != 409 || !strings.Contains(w.Body.String(), want) || !strings.HasPrefix(w.Header().Get("Content-Type"), "text/plain") {
			t.Errorf("action %.60s: status %d %s", body, w.Code, w.Body)
		}
	}
}
