package httpapi

import (
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"testing"
)

func TestParseOrigins(t *testing.T) {
	for names, want := range map[string][]string{
		"":                          nil,
		"*":                         {"*"},
		"https://a.example,*":       {"*"},
		"https://a.example":         {"https://a.example"},
		"HTTPS://A.Example/":        {"https://a.example"},
		"https://a.example:443":     {"https://a.example"},
		"http://a.example:443":      {"http://a.example:443"},
		"http://a.example:80/":      {"http://a.example"},
		"http://[::1]:8080":         {"http://[::1]:8080"},
		"http://my_host:1,app://id": {"http://my_host:1", "app://id"},
		"https://a.example,":        {"https://a.example"},
	} {
		var list []string
		if names != "" {
			list = strings.Split(names, ",")
		}
		if got, unusable := ParseOrigins(list); unusable != nil || !slices.Equal(got, want) {
			t.Errorf("ParseOrigins(%q) = %q, unusable %q; want %q", names, got, unusable, want)
		}
	}
	for _, name := range []string{
		"null", "a.example", "a.example:8080", "//a.example", "https://", "https://:443", "https://a.example/console",
		"https://a.example?", "https://a.example/#x", "https://user@a.example", "https://*.a.example", "https://bücher.example", "https://a.example:port",
	} {
		// A mistake must not open the member to every page.
		if got, unusable := ParseOrigins([]string{name}); !slices.Equal(unusable, []string{name}) || len(got) != 0 {
			t.Errorf("ParseOrigins(%q) = %q, unusable %q; want no origin", name, got, unusable)
		}
	}
}

const named = "https://console.example.com"

// TestGuardOrigin sends requests as browsers and other programs send them to http://member:2379.
func TestGuardOrigin(t *testing.T) {
	const passes, refused = http.StatusTeapot, http.StatusForbidden
	for name, c := range map[string]struct {
		cors    string
		method  string
		headers string // one per line
		status  int
		allowed string // Access-Control-Allow-Origin
	}{
		"no other page by default":                        {"", "POST", "Sec-Fetch-Site: cross-site\nOrigin: https://other.example", refused, ""},
		"no preflight by default":                         {"", "OPTIONS", "Origin: https://other.example", http.StatusOK, ""},
		"no WebSocket by default":                         {"", "GET", "Upgrade: websocket\nOrigin: http://member:3000", refused, ""},
		"a link by default":                               {"", "GET", "Sec-Fetch-Site: cross-site", passes, ""},
		"a program by default":                            {"", "POST", "", passes, ""},
		"the member's own page by default":                {"", "POST", "Origin: http://member:2379", passes, ""},
		"every page":                                      {"*", "POST", "Sec-Fetch-Site: cross-site\nOrigin: https://other.example", passes, "*"},
		"every page's preflight":                          {"*", "OPTIONS", "Origin: https://other.example", http.StatusOK, "*"},
		"a program":                                       {named, "POST", "", passes, ""},
		"a named page":                                    {named, "POST", "Sec-Fetch-Site: cross-site\nOrigin: https://console.example.com", passes, named},
		"a named page, no Sec-Fetch-Site":                 {named, "POST", "Origin: https://console.example.com", passes, named},
		"a named page, other spelling":                    {"HTTPS://Console.Example.com:443/", "POST", "Origin: https://console.example.com", passes, named},
		"a named page's preflight":                        {named, "OPTIONS", "Origin: https://console.example.com", http.StatusOK, named},
		"another page":                                    {named, "POST", "Sec-Fetch-Site: cross-site\nOrigin: https://other.example", refused, ""},
		"another page, no Sec-Fetch-Site":                 {named, "POST", "Origin: https://other.example", refused, ""},
		"another page, no Origin":                         {named, "POST", "Sec-Fetch-Site: cross-site", refused, ""},
		"another page's PUT":                              {named, "PUT", "Origin: https://other.example", refused, ""},
		"another page's DELETE":                           {named, "DELETE", "Origin: https://other.example", refused, ""},
		"another page's custom method":                    {named, "post", "Origin: https://other.example", refused, ""},
		"another page's GET":                              {named, "GET", "Sec-Fetch-Site: cross-site\nOrigin: https://other.example", passes, ""},
		"another page's preflight":                        {named, "OPTIONS", "Origin: https://other.example", http.StatusOK, ""},
		"another port of a named host":                    {named, "POST", "Origin: https://console.example.com:8443", refused, ""},
		"another scheme of a named host":                  {named, "POST", "Origin: http://console.example.com", refused, ""},
		"a page that hides its origin":                    {named, "POST", "Origin: null", refused, ""},
		"a page that hides its origin, no Host":           {named, "POST", "Host:\nOrigin: null", refused, ""},
		"two Origin headers":                              {named, "POST", "Origin: https://console.example.com\nOrigin: https://other.example", refused, ""},
		"two origins in one header":                       {named, "POST", "Origin: https://console.example.com, https://other.example", refused, ""},
		"the member's own page":                           {named, "POST", "Sec-Fetch-Site: same-origin\nOrigin: http://member:2379", passes, ""},
		"the member's own page, no Sec-Fetch-Site":        {named, "POST", "Origin: http://member:2379", passes, ""},
		"the member's own page, another host name":        {named, "POST", "Host: coordd.lan:2379\nOrigin: http://coordd.lan:2379", passes, ""},
		"the member's own page, behind a proxy":           {named, "POST", "Host: Coordd.lan:80\nOrigin: http://coordd.lan", passes, ""},
		"the member's own page, behind a TLS proxy":       {named, "POST", "Host: coordd.lan\nOrigin: https://coordd.lan", passes, ""},
		"the member's own page, host replaced by a proxy": {named, "POST", "Sec-Fetch-Site: same-origin\nOrigin: https://coordd.lan", passes, ""},
		"another port of the member":                      {named, "POST", "Sec-Fetch-Site: same-site\nOrigin: http://member:3000", refused, ""},
		"another port of the member, no Sec-Fetch-Site":   {named, "POST", "Origin: http://member:3000", refused, ""},
	} {
		t.Run(name, func(t *testing.T) {
			origins, _ := ParseOrigins([]string{c.cors})
			request := httptest.NewRequest(c.method, "http://member:2379/x", nil)
			for line := range strings.Lines(c.headers) {
				key, value, _ := strings.Cut(strings.TrimSpace(line), ":")
				if value = strings.TrimSpace(value); key == "Host" {
					request.Host = value
				} else {
					request.Header.Add(key, value)
				}
			}
			w := httptest.NewRecorder()
			GuardOrigin(teapot, WebAccess{Origins: origins, Advertised: []string{"http://member:2379", "http://coordd.lan:2379"}}).ServeHTTP(w, request)
			if allowed := w.Header().Get("Access-Control-Allow-Origin"); w.Code != c.status || allowed != c.allowed {
				t.Errorf("status %d, allowed origin %q; want %d, %q", w.Code, allowed, c.status, c.allowed)
			}
			if w.Code == refused && !strings.HasPrefix(w.Header().Get("Content-Type"), "text/plain") {
				t.Errorf("the refusal has the headers %q, want text/plain", w.Header())
			}
		})
	}
}
