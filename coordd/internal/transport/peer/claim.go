package peer

import (
	"context"
	"crypto/tls"
	"net"

	"google.golang.org/grpc/credentials"
	grpcpeer "google.golang.org/grpc/peer"

	"github.com/coordd/coordd/coordd/internal/cluster/member"
)

// Claim is what a member believes when it opens a message stream: that the called machine is the member To of its cluster.
type Claim struct {
	Cluster, From, To uint64
	Logs              member.Logs // that the caller knows
	PeerURL           string      // of the caller
	Authenticated     bool        // the caller has shown a trusted certificate, or one of the secret
}

// reportClaim calls OnClaim for the message stream of ctx, unless its metadata are incomplete.
func (s *Server) reportClaim(ctx context.Context) {
	id, err := incomingIdentity(ctx)
	if err != nil || s.OnClaim == nil {
		return
	}
	urls, err := member.Normalize(incomingOrigin(ctx).URLs)
	logs := incomingLogs(ctx)
	if err != nil || len(urls) == 0 || len(logs) == 0 {
		return
	}
	s.OnClaim(ctx, Claim{
		Cluster: id.cluster, From: id.from, To: id.to, Logs: logs, PeerURL: urls[0], Authenticated: isAuthenticated(ctx),
	})
}

// isAuthenticated reports whether the listener has verified a certificate of the caller.
func isAuthenticated(ctx context.Context) bool {
	caller, ok := grpcpeer.FromContext(ctx)
	if !ok {
		return false
	}
	info, ok := caller.AuthInfo.(credentials.TLSInfo)
	return ok && len(info.State.VerifiedChains) > 0
}

// listenerTLS passes the result of a listener's TLS handshake on to the calls of that connection.
type listenerTLS struct {
	credentials.TransportCredentials // for connections without TLS
}

// ServerHandshake implements [credentials.TransportCredentials].
func (l listenerTLS) ServerHandshake(conn net.Conn) (net.Conn, credentials.AuthInfo, error) {
	if secured, ok := conn.(*tls.Conn); ok {
		return conn, credentials.TLSInfo{State: secured.ConnectionState()}, nil
	}
	return l.TransportCredentials.ServerHandshake(conn)
}
