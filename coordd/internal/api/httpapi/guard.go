package httpapi

import (
	"net"
	"net/http"
	"net/url"
	"slices"
	"strings"
)

// everyOrigin stands for all web pages in a list of origins.
const everyOrigin = "*"

// WebAccess says under which names, and from which web pages, a member may be called.
type WebAccess struct {
	Origins    []string // of other pages that may call, from ParseOrigins
	Whitelist  []string // the only host names for requests without TLS; "*" or an empty list allows any
	Advertised []string // the member's own URLs
}

// GuardOrigin decides which web pages may call the member from a user's browser: its own, and those of the origins. Other pages
// can neither change anything nor read answers. Programs other than browsers need only a name on the whitelist.
//
// Without TLS, a browser must also use an address or a known name. This prevents DNS rebinding: an attacker's host name could
// lead to this member, and a page under that name would have the member's own origin.
func GuardOrigin(next http.Handler, access WebAccess) http.Handler {
	known := access.knownNames()
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		host := (&url.URL{Host: r.Host}).Hostname()
		if r.TLS == nil && !access.whitelists(host) {
			http.Error(w, "this member is not known by that host name: it is not in --host-whitelist", http.StatusMisdirectedRequest)
			return
		}

		switch {
		case slices.Contains(access.Origins, everyOrigin):
			allowOrigin(w, everyOrigin)
		case slices.Contains(access.Origins, originOf(r)):
			allowOrigin(w, r.Header.Get("Origin"))
		case mayBeRebound(r, canonicalName(host), known) && !isProbe(r):
			http.Error(w, "without TLS, a browser must reach this member by its address, as localhost or by an advertised name. "+
				"If this name is yours, add http://"+r.Host+" to --cors, or give --host-whitelist '*,"+host+"'", http.StatusForbidden)
			return
		case isHarmless(r):
		case isCrossOrigin(r):
			http.Error(w, "this web page may not call the member: its origin is not in --cors. A reverse proxy must keep the Host header", http.StatusForbidden)
			return
		}
		if r.Method == http.MethodOptions {
			w.WriteHeader(http.StatusOK)
			return
		}
		next.ServeHTTP(w, r)
	})
}

func (a WebAccess) whitelists(host string) bool {
	return len(a.Whitelist) == 0 || slices.Contains(a.Whitelist, "*") || slices.Contains(a.Whitelist, host)
}

// knownNames returns the host names that the settings mention. The operator controls or trusts those.
func (a WebAccess) knownNames() (names []string) {
	for _, host := range a.Whitelist {
		names = append(names, canonicalName(host))
	}
	for _, text := range slices.Concat(a.Advertised, a.Origins) {
		if u, err := url.Parse(strings.TrimSpace(text)); err == nil && strings.HasPrefix(u.Scheme, "http") {
			names = append(names, canonicalName(u.Hostname()))
		}
	}
	return names
}

func canonicalName(host string) string { return strings.ToLower(strings.TrimSuffix(host, ".")) }

// mayBeRebound reports whether a browser reaches this member under a name that somebody else may control. The address of the
// port says nothing about that: the browser may be on the same network, or on the host of a container.
func mayBeRebound(r *http.Request, host string, known []string) bool {
	isLocalhost := host == "localhost" || strings.HasSuffix(host, ".localhost")
	switch {
	case r.TLS != nil, net.ParseIP(host) != nil, isLocalhost, slices.Contains(known, host):
		return false
	case r.Header.Get("Sec-Fetch-Site") != "": // browsers send it only to loopback's own names, and over TLS, which a proxy may end
		return false
	case r.Header.Get("Origin") != "":
		return true
	}

	// A page's own GET has no Origin, and the page may replace User-Agent. It may also empty Accept-Language, but cannot remove it.
	// Node's fetch sends that header too, but with Sec-Fetch-Mode, which a page cannot set and a browser leaves out here.
	_, hasLanguage := r.Header["Accept-Language"]
	return hasLanguage && r.Header.Get("Sec-Fetch-Mode") == ""
}

// allowOrigin tells the browser that the pages of an origin may send requests and read the answers.
func allowOrigin(w http.ResponseWriter, origin string) {
	w.Header().Add("Access-Control-Allow-Methods", "POST, GET, OPTIONS, PUT, DELETE")
	w.Header().Add("Access-Control-Allow-Origin", origin)
	w.Header().Add("Access-Control-Allow-Headers", "accept, content-type, authorization")
}

// isHarmless reports whether a request changes nothing, and the browser hides the answer from another page, as for a link or
// an image. That does not hold for a WebSocket, which also begins with GET: browsers leave its check to the server.
func isHarmless(r *http.Request) bool {
	if r.Header.Get("Upgrade") != "" {
		return false
	}
	return r.Method == http.MethodGet || r.Method == http.MethodHead || r.Method == http.MethodOptions
}

// ProbesOnly serves only metrics and health checks. The rest of the API is not available on a port
// for monitoring.
func ProbesOnly(next http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if !isProbe(r) {
			http.NotFound(w, r)
			return
		}
		next.ServeHTTP(w, r)
	})
}

// isProbe reports whether a request is for metrics or a health check. Monitoring services often call themselves a browser.
func isProbe(r *http.Request) bool {
	first, _, _ := strings.Cut(strings.TrimPrefix(r.URL.Path, "/"), "/")
	return slices.Contains([]string{"metrics", "health", "livez", "readyz"}, first)
}

// ParseOrigins reads the values of --cors: "*" for every page, or origins such as
// https://console.example.com:8443. It also returns the names that match no page.
func ParseOrigins(names []string) (origins, unusable []string) {
	if slices.Contains(names, everyOrigin) {
		return []string{everyOrigin}, nil
	}
	for _, name := range names {
		if name == "" {
			continue // an extra comma
		}
		origin, ok := parseOrigin(strings.TrimSuffix(name, "/"))
		if !ok {
			unusable = append(unusable, name)
			continue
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
