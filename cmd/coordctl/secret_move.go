package main

import (
	"cmp"
	"context"
	"errors"
	"slices"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/coordd/coordd/cmd/internal/diagnose"
	"github.com/coordd/coordd/recipes/connection"
)

// While an open cluster moves to a secret, coordctl may have the secret or a folder before all machines serve TLS.

const anonymousAdvice = "this machine has no secret yet, so coordctl has sent it no password; to send one without TLS, " +
	"give only --user and --endpoints with http://"

// noteListed remembers the machines without the secret, among URLs that a member has listed to r.Client.
func (r request) noteListed(urls []string) {
	for _, url := range urls {
		if connection.LacksSecret(r.Client, url) {
			r.withoutSecret = append(r.withoutSecret, url)
		}
	}
}

func (s *session) lacksSecret(endpoint string) bool {
	return slices.Contains(s.withoutSecret, endpoint)
}

// anonymous returns a session for one endpoint that has no TLS, no password and no token.
func (s *session) anonymous(endpoint string) *session {
	plain := &session{
		endpoints: []string{endpoint}, secure: clientv3.SecureConfig{InsecureTransport: true}, withoutSecret: s.withoutSecret,
		commandTimeout: s.commandTimeout, spec: s.spec, format: s.format, hex: s.hex, debug: s.debug, longRunning: s.longRunning,
	}
	plain.shared = plain.configure
	return plain
}

// diagnoseSecret returns nil unless the session cannot call the endpoints because they have no secret.
func (s *session) diagnoseSecret(ctx context.Context, endpoints ...string) *advisedError {
	cfg, err := s.shared()
	if err != nil || !s.isProtected() {
		return nil
	}
	cause := diagnose.MissingSecret(ctx, endpoints, cfg.TLS, cmp.Or(s.secretFile, s.folder))
	if cause == "" {
		return nil
	}
	return &advisedError{errors.New(cause), "to move an open cluster, " + diagnose.FirstStepOfMove +
		"; until then, write http:// in --endpoints, without --secret-file and --credentials"}
}
