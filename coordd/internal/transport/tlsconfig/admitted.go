package tlsconfig

import (
	"crypto/tls"
	"crypto/x509"
	"errors"
	"math/rand/v2"
	"net"
	"time"

	"github.com/coordd/coordd/coordd/secret"
)

// TLS checks a certificate only in the handshake, and connections last for months. So a Source remembers why it admitted each
// one, in both directions, and Recheck closes those whose reason is gone.

const (
	// revokedGrace is how long a connection with a revoked certificate stays open, while its requests are refused. In that
	// time a command gets its refusal, and a member that lags learns of a new certificate. It also paces reconnections.
	revokedGrace = 5 * time.Second
	// revokedJitter spreads the reconnections of a client with many connections.
	revokedJitter = 3 * time.Second
	// revokedLogInterval is the minimum time between log lines about such connections.
	revokedLogInterval = time.Minute
)

// admission says why a connection is open.
type admission struct {
	by    *credentials // that have last passed check; owned by Recheck
	check func(*credentials) error
	user  *userCertificate // nil if the other end has shown none

	closeAt time.Time // zero unless the user certificate is revoked; owned by CloseRevoked
}

func (s *Source) admit(conn net.Conn, by *credentials, check func(*credentials) error) {
	s.admitted.Store(conn, &admission{by: by, check: check})
}

// admitChain admits a connection whose other end has shown a certificate of the CAs in the files. One that expires later
// does not end the connection.
func (s *Source) admitChain(conn net.Conn, by *credentials, state tls.ConnectionState) {
	chain, at := state.PeerCertificates, time.Now()
	s.admit(conn, by, func(now *credentials) error {
		options := x509.VerifyOptions{
			Roots: now.cas, Intermediates: x509.NewCertPool(), CurrentTime: at, KeyUsages: []x509.ExtKeyUsage{x509.ExtKeyUsageAny},
		}
		for _, cert := range chain[1:] {
			options.Intermediates.AddCert(cert)
		}
		if _, err := chain[0].Verify(options); err != nil {
			return err
		}
		return now.accept(&s.config, chain)
	})
}

// Recheck reads the files, and closes the connections that they would not admit anymore. One goroutine must call it
// regularly: it also forgets the connections that have ended.
func (s *Source) Recheck(isClosed func(net.Conn) bool) {
	now := s.load()
	var closed int
	var why error
	for key, value := range s.admitted.Range {
		conn, a := key.(net.Conn), value.(*admission)
		if a.user != nil {
			s.users.add(*a.user, time.Now())
		}
		if isClosed(conn) {
			s.admitted.Delete(conn)
			continue
		}
		if a.by == now {
			continue
		}
		if err := a.check(now); err != nil {
			conn.Close()
			closed, why = closed+1, err
		} else if a.by != nil {
			a.by = now
		}
	}
	if closed > 0 {
		s.options.Logger.Info("closed connections that are not admitted anymore", "connections", closed, "example", why)
	}
}

// CloseRevoked closes the connections whose user certificate has been revoked for some seconds, because clients read a new
// certificate only when they connect. The goroutine that calls Recheck must call it regularly.
func (s *Source) CloseRevoked(now time.Time, isRevoked func(secret.User) bool) {
	for key, value := range s.admitted.Range {
		switch conn, a := key.(net.Conn), value.(*admission); {
		case a.user == nil || !isRevoked(a.user.user):
			a.closeAt = time.Time{}
		case a.closeAt.IsZero():
			a.closeAt = now.Add(revokedGrace + rand.N(revokedJitter))
		case !now.Before(a.closeAt):
			conn.Close()
			if now.Sub(s.revokedLogged) >= revokedLogInterval {
				s.revokedLogged = now
				s.options.Logger.Warn("closing connections with a user certificate that has ended", "user", a.user.user.Name, "remote", conn.RemoteAddr().String())
			}
		}
	}
}

// RequireTLS makes Dial use TLS from now on, whatever the URL says. Recheck closes the earlier connections without it.
func (s *Source) RequireTLS() { s.required.Store(true) }

// RequiresTLS reports whether RequireTLS was called.
func (s *Source) RequiresTLS() bool { return s.required.Load() }

// admitPlain admits a connection without TLS until RequireTLS. No credentials decide that, so each Recheck asks.
func (s *Source) admitPlain(conn net.Conn) {
	s.admit(conn, nil, func(*credentials) error {
		if s.RequiresTLS() {
			return errors.New("it has no TLS")
		}
		return nil
	})
}
