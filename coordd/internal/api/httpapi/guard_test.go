package httpapi

import (
	"crypto/tls"
	"net/http"
	"net/http/httptest"
	"testing"
)

var teapot = http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) { w.WriteHeader(http.StatusTeapot) })

func TestHostWhitelist(t *testing.T) {
	for name, c := range map[string]struct {
		hosts  []string
		secure bool
		status int
	}{
		"any host":            {[]string{"*"}, false, http.StatusTeapot},
		"no list":             {nil, false, http.StatusTeapot},
		"listed host":         {[]string{"example.com"}, false, http.StatusTeapot},
		"other host":          {[]string{"localhost"}, false, http.StatusMisdirectedRequest},
		"other host with TLS": {[]string{"localhost"}, true, http.StatusTeapot},
	} {
		request := httptest.NewRequest("POST", "http://example.com:2379/x", nil)
		if c.secure {
			request.TLS = new(tls.ConnectionState)
		}
		w := httptest.NewRecorder()
		GuardOrigin(teapot, WebAccess{Whitelist: c.hosts}).ServeHTTP(w, request)
		if w.Code != c.status {
			t.Errorf("%s: status %d, want %d", name, w.Code, c.status)
		}
	}
}

func TestPageCannotRebindItsName(t *testing.T) {
	const passes, refused = http.StatusTeapot, http.StatusForbidden
	guarded := GuardOrigin(teapot, WebAccess{
		Origins: []string{"https://app.example"}, Whitelist: []string{"*", "listed.example"},
		Advertised: []string{"http://Member.example:2379", "unix://page.example:2379"},
	})

	for name, c := range map[string]struct {
		url, header, value string // a header that the request has in addition to a browser's Accept-Language
		status             int
	}{
		"a page's read":                {url: "http://page.example/v2/keys", status: refused},
		"a page that hides its agent":  {"http://page.example/v2/keys", "User-Agent", "node", refused},
		"a page without a language":    {"http://page.example/v2/keys", "Accept-Language", "", refused},
		"a page with Node's language":  {"http://page.example/v2/keys", "Accept-Language", "*", refused},
		"a page that sends its origin": {"http://page.example/v2/keys", "Origin", "http://page.example", refused},
		"a page that hides its origin": {"http://page.example/v2/keys", "Origin", "null", refused},
		"below an advertised name":     {url: "http://a.member.example/v2/keys", status: refused},
		"a name that looks local":      {url: "http://localhost.page.example/v2/keys", status: refused},
		"a path that looks like probe": {url: "http://page.example/healthy", status: refused},

		"Node's fetch":           {"http://page.example/v2/keys", "Sec-Fetch-Mode", "cors", passes},
		"a proxy that ends TLS":  {"http://page.example/v2/keys", "Sec-Fetch-Site", "same-origin", passes},
		"a page of --cors":       {"http://balancer.example/v2/keys", "Origin", "https://app.example", passes},
		"TLS":                    {url: "https://page.example/v2/keys", status: passes},
		"localhost":              {url: "http://localhost:2379/v2/keys", status: passes},
		"an IPv4 address":        {url: "http://192.0.2.1:2379/v2/keys", status: passes},
		"an IPv6 address":        {url: "http://[::1]:2379/v2/keys", status: passes},
		"an advertised name":     {url: "http://member.example:8080/v2/keys", status: passes},
		"the same, with its dot": {url: "http://member.example./v2/keys", status: passes},
		"a name of --cors":       {url: "http://app.example:2379/v2/keys", status: passes},
		"a whitelisted name":     {url: "http://listed.example/v2/keys", status: passes},
		"a health check":         {url: "http://page.example/readyz/learner", status: passes},
		"metrics":                {url: "http://page.example/metrics", status: passes},
	} {
		request := httptest.NewRequest(http.MethodGet, c.url, nil)
		if c.header != "Origin" {
			request.Header.Set("Accept-Language", "en")
		}
		if c.header != "" {
			request.Header.Set(c.header, c.value)
		}

		w := httptest.NewRecorder()
		guarded.ServeHTTP(w, request)
		if w.Code != c.status {
			t.Errorf("%s: status %d, want %d", name, w.Code, c.status)
		}
	}
}

func TestProgramMayUseAnyName(t *testing.T) {
	for _, agent := range []string{"", "curl/8", "Mozilla/5.0 (Windows NT 10.0) PowerShell/7.4"} {
		request := httptest.NewRequest(http.MethodGet, "http://balancer.example/v2/keys", nil)
		request.Header.Set("User-Agent", agent)

		w := httptest.NewRecorder()
		GuardOrigin(teapot, WebAccess{}).ServeHTTP(w, request)
		if w.Code != http.StatusTeapot {
			t.Errorf("%q: status %d, want %d", agent, w.Code, http.StatusTeapot)
		}
	}
}

func TestProbesOnly(t *testing.T) {
	for path, want := range map[string]int{
		"/metrics": http.StatusTeapot, "/health": http.StatusTeapot, "/livez": http.StatusTeapot, "/readyz/x": http.StatusTeapot,
		"/": http.StatusNotFound, "/v3/kv/range": http.StatusNotFound, "/version": http.StatusNotFound,
		"/debug/pprof/": http.StatusNotFound, "/metricsx": http.StatusNotFound, "//v3/kv/range": http.StatusNotFound,
	} {
		w := httptest.NewRecorder()
		request := httptest.NewRequest("GET", "http://x/", nil)
		request.URL.Path = path
		ProbesOnly(teapot).ServeHTTP(w, request)
		if w.Code != want {
			t.Errorf("%s: status %d, want %d", path, w.Code, want)
		}
	}
}
