package console

import (
	"io"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
)

// budget is the maximum compressed size of the whole page.
const budget = 120 << 10

func TestPageIsSmall(t *testing.T) {
	sum := 0
	for name, f := range load() {
		t.Logf("%-14s %5d bytes", name, len(f.zipped))
		sum += len(f.zipped)
	}
	if t.Logf("together %d bytes", sum); sum > budget {
		t.Errorf("the page has %d bytes, more than %d", sum, budget)
	}
}

func get(t *testing.T, h http.Handler, path string, header http.Header) *http.Response {
	t.Helper()
	r := httptest.NewRequest(http.MethodGet, path, nil)
	r.Header = header
	w := httptest.NewRecorder()
	h.ServeHTTP(w, r)
	return w.Result()
}

func TestFiles(t *testing.T) {
	h := New()
	for path, contentType := range map[string]string{
		"/console/": "text/html; charset=utf-8", "/console/app.js": "text/javascript; charset=utf-8",
		"/console/style.css": "text/css; charset=utf-8", "/console/icon.svg": "image/svg+xml",
	} {
		for _, encoding := range []string{"", "gzip"} {
			first := get(t, h, path, http.Header{"Accept-Encoding": {encoding}})
			if got := first.Header.Get("Content-Type"); first.StatusCode != http.StatusOK || got != contentType || first.Header.Get("Content-Encoding") != encoding {
				t.Errorf("GET %s with encoding %q: status %d, type %s, header %v", path, encoding, first.StatusCode, got, first.Header)
			}
			again := get(t, h, path, http.Header{"Accept-Encoding": {encoding}, "If-None-Match": {first.Header.Get("ETag")}})
			if again.StatusCode != http.StatusNotModified {
				t.Errorf("GET %s with encoding %q and its ETag: status %d, want 304", path, encoding, again.StatusCode)
			}
		}
	}
	for _, path := range []string{"/console/none", "/console/page/app.js", "/console/../console.go"} {
		if got := get(t, h, path, nil).StatusCode; got != http.StatusNotFound {
			t.Errorf("GET %s: status %d, want 404", path, got)
		}
	}
}

// TestModulesLoadTogether checks that index.html lists every module. A module that only another module imports would
// load later.
func TestModulesLoadTogether(t *testing.T) {
	index, err := embedded.ReadFile("page/index.html")
	if err != nil {
		t.Fatal(err)
	}
	for name := range load() {
		if strings.HasSuffix(name, ".js") && !strings.Contains(string(index), `"`+name+`"`) {
			t.Errorf("index.html does not name %s", name)
		}
	}
}

// TestPolicy checks that browsers load nothing from other hosts, run no inline scripts, and show the page in no
// frame.
func TestPolicy(t *testing.T) {
	h := New()
	for name := range load() {
		header := get(t, h, Path+name, nil).Header
		policy := header.Get("Content-Security-Policy")
		for _, rule := range []string{"default-src 'none'", "script-src 'self'", "connect-src 'self'", "frame-ancestors 'none'", "require-trusted-types-for 'script'"} {
			if !strings.Contains(policy, rule) {
				t.Errorf("%s: the policy lacks %s: %q", name, rule, policy)
			}
		}
		if strings.Contains(policy, "unsafe") || header.Get("X-Content-Type-Options") != "nosniff" {
			t.Errorf("%s has unsafe headers: %v", name, header)
		}
	}
}

func TestOnlyBrowsersAreRedirected(t *testing.T) {
	h := http.HandlerFunc(RedirectBrowsers)
	for accept, want := range map[string]int{
		"text/html,application/xhtml+xml,*/*;q=0.8": http.StatusFound, "*/*": http.StatusNotFound, "application/json": http.StatusNotFound, "": http.StatusNotFound,
	} {
		response := get(t, h, "/", http.Header{"Accept": {accept}})
		if response.StatusCode != want || want == http.StatusFound && response.Header.Get("Location") != Path {
			body, _ := io.ReadAll(response.Body)
			t.Errorf("GET / with Accept %q: status %d, body %s", accept, response.StatusCode, body)
		}
	}
}
