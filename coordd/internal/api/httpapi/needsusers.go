package httpapi

import (
	"context"
	"net/http"

	"github.com/grpc-ecosystem/grpc-gateway/v2/runtime"
	"google.golang.org/grpc/status"

	"github.com/coordd/coordd/coordd/internal/api/rpc"
)

// GuardMarked serves a client whose certificate needs users only while they are enabled: see rpc.NeedsUsers. The services
// cannot see to that themselves, because over HTTP they do not learn the certificate.
func GuardMarked(next http.Handler, s *rpc.Server) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if !rpc.NeedsUsers(r.TLS) {
			next.ServeHTTP(w, r)
			return
		}
		if err := s.RequireUsers(r.Context()); err != nil {
			refusal := status.Convert(err)
			writeJSON(w, runtime.HTTPStatusFromCode(refusal.Code()), "application/json",
				map[string]any{"code": refusal.Code(), "message": refusal.Message()})
			return
		}

		// A watch or a slow upload must not outlast the users.
		ctx, cancel := context.WithCancel(r.Context())
		defer cancel()
		check := func() {
			if !s.Store.Auth().Enabled() {
				cancel()
			}
		}
		defer s.OnChange(check)()
		check()

		next.ServeHTTP(w, r.WithContext(ctx))
	})
}
