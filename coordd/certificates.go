package coordd

import (
	"slices"
	"time"

	"github.com/coordd/coordd/coordd/internal/api/rpc"
	"github.com/coordd/coordd/coordd/secret"
	"github.com/coordd/coordd/kvcore/auth"
	"github.com/coordd/coordd/proto/coordv1"
)

// maxReportedUsers bounds the list of users in the report that each machine sends about once a second.
const maxReportedUsers = 32

// reportCertificates adds to a machine's report which certificates its client port presents and accepts.
func (s security) reportCertificates(state *coordv1.SecretState, cfg *Config, users *auth.Table) {
	state.ClientNames, state.CertifiedHosts, state.AcceptsUserCertificates = cfg.clientNames(), s.client.Hosts(), true
	var names []string
	for _, user := range s.client.OldCertificateUsers(time.Now().Add(-plainMemory * cfg.ElectionTimeout)) {
		if !rpc.IsRevoked(user, users) {
			names = append(names, user.Name)
		}
	}
	slices.Sort(names)
	names = slices.Compact(names)
	state.OldCertificateUsers = names[:min(len(names), maxReportedUsers)]
}

// isRevoked reports whether a client needs another user certificate, as far as this machine knows. While users are off,
// another would change nothing.
func (s *Server) isRevoked(user secret.User) bool {
	if s.replica == nil {
		return false
	}
	users := s.storage.Store.Auth()
	return users.Enabled() && rpc.IsRevoked(user, users)
}
