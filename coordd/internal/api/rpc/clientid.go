package rpc

import (
	"cmp"
	"context"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/coordd/coordd/kvcore/auth"
)

// ClientID returns the name under which the limits count a call: its user, over all connections, or its host if it has
// no user or this member does not know its token. It is "" if the host is unknown too. It is not used for permissions.
func (s *Server) ClientID(ctx context.Context) string {
	if table := s.Store.Auth(); table.Enabled() {
		if id, _ := s.identifyCaller(ctx, table); id != (auth.Identity{}) {
			return "user " + id.User
		}
	}
	return hostOf(ctx)
}

// admissionID is ClientID for reads and writes. Each host of a user has a share: one busy program does not delay the
// others that log in with the same name.
func (s *Server) admissionID(ctx context.Context) string {
	clientID, host := s.ClientID(ctx), hostOf(ctx)
	if clientID == host {
		return host
	}
	return clientID + " " + host
}

// CountAcquisition counts a coord.v1 call that waits or holds, until leave. It returns false if the caller has too many.
func (s *Server) CountAcquisition(ctx context.Context) (leave func(), ok bool) {
	clientID := cmp.Or(s.ClientID(ctx), "local") // sockets and this process count as one host
	return func() { s.Limits.Acquisitions.Release(clientID, 1) }, s.Limits.Acquisitions.Acquire(clientID, 1)
}

var errTooManyStreams = status.Error(codes.ResourceExhausted, "rpc: this client has too many open acquisitions on this member")
