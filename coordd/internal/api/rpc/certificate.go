package rpc

import (
	"context"
	"crypto/x509"
	"errors"
	"fmt"
	"time"

	"google.golang.org/grpc/credentials"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/peer"

	"github.com/coordd/coordd/coordd/secret"
	"github.com/coordd/coordd/kvcore/auth"
)

// A caller's certificate is of one of two kinds. Root's, and those of the operator's own CA, prove their common name. A user
// certificate from the cluster's secret proves its name only while the user has the password for which it was issued.

const (
	// gatewayHeader marks calls from an HTTP gateway. The certificate of such a connection belongs to the gateway, not to
	// its client.
	gatewayHeader = "grpcgateway-accept"
	// refusalLogInterval is the shortest time between two log lines about refused certificates.
	refusalLogInterval = 10 * time.Second
)

// errInvalidCertificate is part of each refusal of a user certificate. The other part decides what the client gets. That is
// never "invalid auth token", after which etcd's clients would try again and again.
var errInvalidCertificate = errors.New("the certificate is not valid")

var (
	errCertificateRevoked    = fmt.Errorf("%w: %w: its user was deleted, or has another password", auth.ErrDenied, errInvalidCertificate)
	errCertificateNeedsUsers = fmt.Errorf("%w: %w while user authentication is disabled", auth.ErrUserEmpty, errInvalidCertificate)
)

// IsRevoked reports whether a user certificate does not belong to the current password of its user. All users without a
// password have the same login, so they can have no certificate.
func IsRevoked(user secret.User, table *auth.Table) bool {
	login, _ := table.Login(user.Name)
	return len(table.StoredHash(user.Name)) == 0 || login != user.Login
}

// certificateOf returns the caller's verified certificate. It is nil if there is none, or if the caller is a gateway.
func certificateOf(ctx context.Context) *x509.Certificate {
	p, ok := peer.FromContext(ctx)
	if !ok || len(metadata.ValueFromIncomingContext(ctx, gatewayHeader)) > 0 {
		return nil
	}
	info, _ := p.AuthInfo.(credentials.TLSInfo)
	for _, chain := range info.State.VerifiedChains {
		if len(chain) > 0 {
			return chain[0]
		}
	}
	return nil
}

// commonName returns the name that the caller's certificate proves by itself. A user certificate proves none.
func commonName(ctx context.Context) (string, bool) {
	cert := certificateOf(ctx)
	if cert == nil {
		return "", false
	}
	if _, ok := secret.UserOf(cert); ok {
		return "", false
	}
	return cert.Subject.CommonName, true
}

// certifiedUser returns the subject of the caller's user certificate, which may be revoked.
func certifiedUser(ctx context.Context) (secret.User, bool) {
	if cert := certificateOf(ctx); cert != nil {
		return secret.UserOf(cert)
	}
	return secret.User{}, false
}

// identifyByCertificate returns the zero identity for a caller without a certificate.
func identifyByCertificate(ctx context.Context, table *auth.Table) (auth.Identity, error) {
	if name, ok := commonName(ctx); ok {
		return auth.Identity{User: name, Revision: table.Revision()}, nil
	}
	user, ok := certifiedUser(ctx)
	switch {
	case !ok:
		return auth.Identity{}, nil
	case IsRevoked(user, table):
		return auth.Identity{}, errCertificateRevoked
	}
	return auth.Identity{User: user.Name, Revision: table.Revision()}, nil
}

// logInvalidCertificate tells the operator the cause if err refuses a user certificate. The client gets only etcd's error.
func (s *Server) logInvalidCertificate(ctx context.Context, err error) {
	if !errors.Is(err, errInvalidCertificate) || errors.Is(err, errMarkedCertificate) { // that client gets the cause
		return
	}
	if _, ok := s.refusalLines.Allow(time.Now(), refusalLogInterval); ok {
		user, _ := certifiedUser(ctx)
		s.Logger.Warn("refused a user certificate", "user", user.Name, "remote", hostOf(ctx), "error", err)
	}
}
