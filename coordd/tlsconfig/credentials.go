package tlsconfig

import (
	"context"
	"crypto/tls"
	"errors"
	"net"

	"google.golang.org/grpc/credentials"
	"google.golang.org/grpc/credentials/insecure"
)

// Secured is a connection with a completed TLS handshake, such as a [tls.Conn].
type Secured interface {
	net.Conn
	ConnectionState() tls.ConnectionState
}

// Handshaken returns transport credentials for a gRPC server whose listeners do
// the TLS handshake. They only report its result: calls on a [Secured]
// connection have [credentials.TLSInfo] with the client's certificates in their
// context. Calls on other connections are reported as insecure.
func Handshaken() credentials.TransportCredentials {
	return handshaken{insecure.NewCredentials()}
}

type handshaken struct {
	credentials.TransportCredentials
}

func (h handshaken) ServerHandshake(conn net.Conn) (net.Conn, credentials.AuthInfo, error) {
	secured, ok := conn.(Secured)
	if !ok {
		return h.TransportCredentials.ServerHandshake(conn)
	}
	return conn, credentials.TLSInfo{
		State:          secured.ConnectionState(),
		CommonAuthInfo: credentials.CommonAuthInfo{SecurityLevel: credentials.PrivacyAndIntegrity},
	}, nil
}

func (handshaken) ClientHandshake(context.Context, string, net.Conn) (net.Conn, credentials.AuthInfo, error) {
	return nil, nil, errors.New("tlsconfig: these credentials are a server's")
}

func (h handshaken) Clone() credentials.TransportCredentials { return h }
