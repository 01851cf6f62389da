package cli

import (
	"cmp"
	"context"
	"errors"
	"slices"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/coordd/coordd/cmd/coordctl/internal/exit"
	"github.com/coordd/coordd/cmd/internal/diagnose"
	"github.com/coordd/coordd/recipes/connection"
)

// While an open cluster moves to a secret, coordctl may have the secret or a folder before all machines serve TLS.

const anonymousAdvice = "this machine has no secret yet, so coordctl has sent it no password; to send one without TLS, " +
	"give only --user and --endpoints with http://"

// NoteListed remembers the machines without the secret, among URLs that a member has listed to r.Client.
func (r Request) NoteListed(urls []string) {
	for _, url := range urls {
		if connection.LacksSecret(r.Client, url) {
			r.withoutSecret = append(r.withoutSecret, url)
		}
	}
}

// LacksSecret reports whether NoteListed has found that the machine at an endpoint has no secret.
func (s *Session) LacksSecret(endpoint string) bool {
	return slices.Contains(s.withoutSecret, endpoint)
}

// anonymous returns a session for one endpoint that has no TLS, no password and no token.
func (s *Session) anonymous(endpoint string) *Session {
	plain := &Session{
		Addresses: []string{endpoint}, secure: clientv3.SecureConfig{InsecureTransport: true}, withoutSecret: s.withoutSecret,
		CommandTimeout: s.CommandTimeout, spec: s.spec, Format: s.Format, Hex: s.Hex, debug: s.debug, longRunning: s.longRunning,
	}
	plain.shared = plain.ReloadConfig
	return plain
}

// DiagnoseSecret returns nil unless the session cannot call the endpoints because they have no secret.
func (s *Session) DiagnoseSecret(ctx context.Context, endpoints ...string) error {
	cfg, err := s.Config()
	if err != nil || !s.IsProtected() {
		return nil
	}
	cause := diagnose.MissingSecret(ctx, endpoints, cfg.TLS, cmp.Or(s.SecretFile, s.Folder))
	if cause == "" {
		return nil
	}
	return exit.WithAdvice(errors.New(cause), "to move an open cluster, "+diagnose.FirstStepOfMove+
		"; until then, write http:// in --endpoints, without --secret-file and --credentials")
}
