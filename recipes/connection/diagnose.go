package connection

import (
	"context"
	"slices"
	"strings"

	clientv3 "go.etcd.io/etcd/client/v3"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/connectivity"
	"google.golang.org/grpc/status"

	"github.com/coordd/coordd/recipes/credentials"
)

// Diagnose explains the error of a failed attempt to connect to a store. It returns a sentence for people, such as "the
// server does not accept connections without TLS", or "" if it has nothing to add. usesTLS says whether the attempt did.
//
// A client of [Open] adds the diagnosis by itself. Call Diagnose for a client of [New], or for a connection of your own.
func Diagnose(err error, usesTLS bool) string {
	if err == nil {
		return ""
	}

	// gRPC keeps only the text of such errors.
	says := func(parts ...string) bool {
		return slices.ContainsFunc(parts, func(part string) bool { return strings.Contains(err.Error(), part) })
	}
	if !usesTLS {
		// A server that expects TLS hangs up, or sends an alert, which is no frame of HTTP/2.
		if says("EOF", "connection reset", "broken pipe", "frame too large") && !says("Error while dialing") {
			return "the server does not accept connections without TLS"
		}
		return ""
	}

	switch {
	case says("first record does not look like a TLS handshake"):
		return "the server does not use TLS"
	case says("x509: certificate signed by unknown authority"):
		return "give the certificate of the CA that signed it"
	case says("x509: certificate has expired or is not yet valid"):
		return "renew the server's certificate, or correct the clock of this machine"
	case says("x509: certificate is valid for", "x509: certificate is not valid for any", "x509: cannot validate certificate for", "x509: certificate relies on"):
		return "connect to a name or address of the certificate, or give the server one for this address"
	case says("remote error: tls: expired certificate"):
		return "renew the client's certificate, or correct the clock of this machine"
	case says("remote error: tls:") && says("certificate"):
		return "give a client certificate that the server trusts"
	}
	return ""
}

// addDiagnosis returns a dial option that adds the diagnosis to the error of a request that has found no connection.
func addDiagnosis(config clientv3.Config) grpc.DialOption {
	// etcd's client decides by its first endpoint.
	scheme, _, _ := strings.Cut(config.Endpoints[0], ":")
	usesTLS := scheme == "https" || scheme == "unixs" || (config.TLS != nil && scheme != "http")

	return grpc.WithChainUnaryInterceptor(func(
		ctx context.Context, method string, request, reply any, conn *grpc.ClientConn, invoke grpc.UnaryInvoker, opts ...grpc.CallOption,
	) error {
		err := invoke(ctx, method, request, reply, conn, opts...)
		if status.Code(err) != codes.Unavailable || conn.GetState() != connectivity.TransientFailure {
			return err
		}

		diagnosis := Diagnose(err, usesTLS)
		if diagnosis == "" {
			return err
		}
		if !usesTLS {
			diagnosis += ": pass a credentials directory to recipes.Connect, or name it in " + credentials.Variable
		}
		return status.Errorf(codes.Unavailable, "%s: %s", status.Convert(err).Message(), diagnosis)
	})
}
