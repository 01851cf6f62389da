package httpapi

import (
	"context"
	"net"
	"net/http"
	"strings"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"google.golang.org/grpc/credentials"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/peer"
)

// rebootsBody bounds the body of a request about reboots, which has only names and a reason.
const rebootsBody = 16 << 10

// withCaller tells services in this process who makes a request: the user of the token in the header
// Authorization, or else of the client's certificate. longCall is rpc.Server.LongCall.
func withCaller(next http.Handler, longCall func(context.Context) context.Context) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		r = withCertificate(r.WithContext(callerOf(r)))
		next.ServeHTTP(w, r.WithContext(longCall(r.Context())))
	})
}

// callerOf returns the context of a request with its client's address and the token in the header Authorization.
func callerOf(r *http.Request) context.Context {
	ip, _, _ := net.SplitHostPort(r.RemoteAddr) // "" for a local socket
	caller := metadata.Pairs("x-forwarded-for", ip)
	if token := r.Header.Get("Authorization"); token != "" {
		caller.Set(rpctypes.TokenFieldNameSwagger, token)
	}
	return metadata.NewIncomingContext(r.Context(), caller)
}

// withFleetLock serves FleetLock before next sees the path. Some clients send a doubled slash, and
// the redirect of ServeMux would lose the method and body of their requests. It also serves /v1/…,
// because Zincati uses these paths if the base URL does not end with a slash.
func withFleetLock(next, fleetLock http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		switch path := r.URL.Path; {
		case path == "/fleetlock" || strings.HasPrefix(path, "/fleetlock/"):
			http.StripPrefix("/fleetlock", fleetLock).ServeHTTP(w, withCertificate(r))
		case path == "/v1/pre-reboot" || path == "/v1/steady-state":
			fleetLock.ServeHTTP(w, withCertificate(r))
		default:
			next.ServeHTTP(w, r)
		}
	})
}

// withCertificate shows the client to the services in the same form as for a gRPC connection: with its
// certificate, if it has one. Browsers send certificates automatically, so the certificate is ignored for
// pages that this member did not serve.
func withCertificate(r *http.Request) *http.Request {
	shown := &peer.Peer{}
	if r.TLS != nil && !isCrossOrigin(r) {
		shown.AuthInfo = credentials.TLSInfo{State: *r.TLS}
	}
	return r.WithContext(peer.NewContext(r.Context(), shown))
}
