package tlsconfig

import (
	"log/slog"
	"net"
	"testing"
	"time"

	"github.com/coordd/coordd/coordd/secret"
)

func TestRevokedCertificateLosesItsConnectionAfterAGrace(t *testing.T) {
	const longest = revokedGrace + revokedJitter
	s, start := &Source{options: Options{Logger: slog.New(slog.DiscardHandler)}}, time.Now()
	user, root := net.Pipe()
	s.admitted.Store(user, &admission{user: &userCertificate{}})
	s.admitted.Store(root, &admission{})
	for _, step := range []struct {
		at                  time.Duration
		isRevoked, isClosed bool
	}{
		{0, true, false}, // the member lags
		{revokedGrace - 1, true, false},
		{longest, false, false}, // it has caught up
		{time.Hour, true, false},
		{time.Hour + revokedGrace - 1, true, false},
		{time.Hour + longest, true, true},
	} {
		s.CloseRevoked(start.Add(step.at), func(secret.User) bool { return step.isRevoked })
		if isClosed := user.SetDeadline(time.Time{}) != nil; isClosed != step.isClosed {
			t.Fatalf("after %s, closed is %t, want %t", step.at, isClosed, step.isClosed)
		}
	}
}
