package httpapi

import (
	"net/http"
	"net/url"
	"slices"
	"strings"
)

// GuardOrigin decides which web pages may call the member from a user's browser. Pages of the
// origins may, or all if there are none. Other pages can neither change anything nor read answers. Programs other
// than browsers may always call. A request without TLS must use one of hosts as this member's name;
// "*" or an empty list allows any name. This prevents DNS rebinding: an attacker's host name could
// lead to this member, and a page under that name would have the member's own origin.
func GuardOrigin(next http.Handler, origins, hosts []string) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		host := (&url.URL{Host: r.Host}).Hostname()
		if r.TLS == nil && len(hosts) > 0 && !slices.Contains(hosts, "*") && !slices.Contains(hosts, host) {
			http.Error(w, "this member is not known by that host name: it is not in --host-whitelist", http.StatusMisdirectedRequest)
			return
		}
		allowed := "*"
		if len(origins) > 0 {
			allowed = r.Header.Get("Origin")
		}
		switch {
		case len(origins) == 0 || slices.Contains(origins, originOf(r)):
			w.Header().Add("Access-Control-Allow-Methods", "POST, GET, OPTIONS, PUT, DELETE")
			w.Header().Add("Access-Control-Allow-Origin", allowed)
			w.Header().Add("Access-Control-Allow-Headers", "accept, content-type, authorization")
		case r.Method == http.MethodGet || r.Method == http.MethodHead || r.Method == http.MethodOptions:
			// These change nothing. Browsers also send them for links and images, but the page cannot read the answer.
		case isCrossOrigin(r):
			http.Error(w, "this web page may not call the member: its origin is not in --cors", http.StatusForbidden)
			return
		}
		if r.Method == http.MethodOptions {
			w.WriteHeader(http.StatusOK)
			return
		}
		next.ServeHTTP(w, r)
	})
}

// ProbesOnly serves only metrics and health checks. The rest of the API is not available on a port
// for monitoring.
func ProbesOnly(next http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		first, _, _ := strings.Cut(strings.TrimPrefix(r.URL.Path, "/"), "/")
		switch first {
		case "metrics", "health", "livez", "readyz":
			next.ServeHTTP(w, r)
		default:
			http.NotFound(w, r)
		}
	})
}

// ParseOrigins reads the values of --cors: "*" for every page, or origins such as
// https://console.example.com:8443. It also returns the names that match no page. Those
// names stay in the list, because an empty list would allow every page.
func ParseOrigins(names []string) (origins, unusable []string) {
	if slices.Contains(names, "*") {
		return nil, nil
	}
	for _, name := range names {
		if name == "" {
			continue // an extra comma
		}
		origin, ok := parseOrigin(strings.TrimSuffix(name, "/"))
		if !ok {
			origin, unusable = "!"+name, append(unusable, name)
		}
		origins = append(origins, origin)
	}
	return origins, unusable
}

// parseOrigin returns an origin as browsers send it: in lower case and without the default
// port. It returns false for "null", which any page can send.
func parseOrigin(s string) (string, bool) {
	u, err := url.Parse(strings.ToLower(s))
	if err != nil || u.Scheme == "" || u.Hostname() == "" || *u != (url.URL{Scheme: u.Scheme, Host: u.Host}) {
		return "", false
	}
	if strings.ContainsFunc(u.Host, func(r rune) bool { return r == '*' || r > '~' }) { // browsers send neither
		return "", false
	}
	impliedPort := map[string]string{"http": ":80", "https": ":443"}[u.Scheme]
	return u.Scheme + "://" + strings.TrimSuffix(u.Host, impliedPort), true
}

// originOf returns the origin of the page that sends a request, or "" if it is unknown.
func originOf(r *http.Request) string {
	sent := r.Header.Values("Origin")
	if len(sent) != 1 {
		return ""
	}
	origin, _ := parseOrigin(sent[0])
	return origin
}

// isCrossOrigin reports whether a browser sends the request from a page that this member did
// not serve. Browsers tell this in Sec-Fetch-Site, except for http to another machine. Then
// the page's host must be the host of the request. The schemes may differ, because a proxy
// may terminate TLS.
func isCrossOrigin(r *http.Request) bool {
	switch r.Header.Get("Sec-Fetch-Site") {
	case "same-origin", "none": // none: the user typed the address
		return false
	case "":
		if len(r.Header.Values("Origin")) == 0 {
			return false // not a browser
		}
		page := originOf(r)
		scheme, _, _ := strings.Cut(page, "://")
		own, ok := parseOrigin(scheme + "://" + r.Host)
		return !ok || own != page
	}
	return true
}
