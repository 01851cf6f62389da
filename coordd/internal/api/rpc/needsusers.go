package rpc

import (
	"context"
	"crypto/tls"
	"fmt"
	"slices"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/credentials"
	"google.golang.org/grpc/peer"
	"google.golang.org/grpc/status"

	"github.com/coordd/coordd/coordd/certs"
)

// While users are disabled, every certificate of the client port's CA permits everything. A cluster that has lost all its data
// has no users, but still has that CA. So the certificate of an application has the mark certs.NeedsUsers, and is then refused.

var errMarkedCertificate = fmt.Errorf("%w: %w", errInvalidCertificate, status.Error(codes.PermissionDenied,
	"coordd: this certificate counts only while user authentication is enabled, and it is disabled; "+
		"if the cluster has lost its data, restore a backup"))

// NeedsUsers reports whether the client of a connection has shown a certificate with the mark. state may be nil.
func NeedsUsers(state *tls.ConnectionState) bool {
	return state != nil && len(state.PeerCertificates) > 0 &&
		slices.Contains(state.PeerCertificates[0].Subject.OrganizationalUnit, certs.NeedsUsers)
}

// callerNeedsUsers is NeedsUsers for a call over gRPC. Unlike certificateOf, it ignores the header of a gateway, which any
// client can send.
func callerNeedsUsers(ctx context.Context) bool {
	p, ok := peer.FromContext(ctx)
	if !ok {
		return false
	}

	info, ok := p.AuthInfo.(credentials.TLSInfo)
	return ok && NeedsUsers(&info.State)
}

// RequireUsers refuses a caller with the mark while users are disabled. A member that is behind does not take its own state
// for that of the cluster. The error is in wire form.
func (s *Server) RequireUsers(ctx context.Context) error {
	if s.Store.Auth().Enabled() {
		return nil
	}
	if err := s.awaitReady(ctx); err != nil {
		return WireError(err)
	}
	if err := s.Node.ReadIndex(ctx); err != nil {
		return WireError(err)
	}

	if s.Store.Auth().Enabled() {
		return nil
	}
	return WireError(errMarkedCertificate)
}
