package tlsconfig

import (
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"io/fs"
	"net"
	"slices"
	"strings"
	"time"

	"github.com/coordd/coordd/coordd/secret"
)

const (
	// hintPrefix begins an application protocol that no server chooses. With it, a member tells the fingerprint of its
	// secret: if the secrets differ, it ends the handshake before it shows its certificate.
	hintPrefix = "coordd-secret/"
	// mismatchInterval is the minimum time between log lines about other secrets. Members call again and again.
	mismatchInterval = 10 * time.Second
)

// Secret makes a Source compute its certificates and CAs from a cluster's secret. The zero value does not.
type Secret struct {
	File    string
	Members bool     // the connections are between members; otherwise they come from clients
	Hosts   []string // that the certificate for clients names
}

// derived is what a Source computes from the secret.
type derived struct {
	*secret.Keyring
	cert tls.Certificate
}

func derive(content []byte, s Secret) (d *derived, err error) {
	d = &derived{}
	if d.Keyring, err = secret.Parse(content); err != nil {
		return nil, &fs.PathError{Op: "read", Path: s.File, Err: err}
	}
	if s.Members {
		d.cert, err = d.MemberCertificate()
	} else {
		d.cert, err = d.ServerCertificate(s.Hosts...)
	}
	return d, err
}

// Fingerprints returns those of the secrets in use, and why the present content of the files is not in use.
func (s *Source) Fingerprints() (inUse []string, unusable error) {
	return s.load().secret.Fingerprints(), s.Unusable()
}

// Hosts returns the names and addresses for which a client port with a secret has a certificate. The addresses in a given
// certificate do not count: isAskedFor cannot see that a client has dialed them through a load balancer.
func (s *Source) Hosts() []string {
	hosts := append([]string{secret.ServerName}, s.options.Secret.Hosts...)
	if given := s.load().cert; given != nil {
		hosts = append(hosts, given.Leaf.DNSNames...)
	}
	return hosts
}

// serveWithSecret completes the configuration for one handshake. Members check no addresses: their CA signs nobody else.
func (s *Source) serveWithSecret(config *tls.Config, m *credentials, hello *tls.ClientHelloInfo) {
	config.Certificates = []tls.Certificate{m.secret.cert}
	if s.options.Secret.Members {
		s.readHint(m, hello)
		config.ClientAuth, config.ClientCAs = tls.RequireAndVerifyClientCert, m.secret.MemberCAs()
	} else {
		config.ClientAuth, config.ClientCAs = tls.VerifyClientCertIfGiven, m.secret.CallerCAs()
	}
	if m.cert != nil && isAskedFor(m.cert.Leaf, hello) {
		config.Certificates = []tls.Certificate{*m.cert}
	}
	config.VerifyConnection = func(state tls.ConnectionState) error {
		switch chain := state.PeerCertificates; {
		case s.options.Secret.Members:
			s.admit(hello.Conn, m, func(now *credentials) error { return now.secret.VerifyMember(chain) })
		case len(chain) > 0:
			check := func(now *credentials) error { return now.secret.VerifyCaller(chain) }
			s.admitted.Store(hello.Conn, &admission{by: m, check: check, user: userCertificateOf(chain[0])})
		}
		return nil
	}
}

// isAskedFor reports whether a given certificate is valid for the name or address that a client has dialed.
func isAskedFor(cert *x509.Certificate, hello *tls.ClientHelloInfo) bool {
	host := hello.ServerName
	if host == "" { // clients send no IP addresses
		host, _, _ = net.SplitHostPort(hello.Conn.LocalAddr().String())
	}
	return host != secret.ServerName && cert.VerifyHostname(host) == nil
}

// dialWithSecret returns the configuration for a connection to another member.
func (s *Source) dialWithSecret(conn net.Conn, m *credentials) *tls.Config {
	config := s.base()
	config.NextProtos = []string{hintPrefix + m.secret.Fingerprints()[0]}
	config.GetClientCertificate = func(*tls.CertificateRequestInfo) (*tls.Certificate, error) { return &m.secret.cert, nil }
	config.InsecureSkipVerify = true // VerifyConnection does it, and can name another secret
	config.VerifyConnection = func(state tls.ConnectionState) error {
		chain := state.PeerCertificates
		if err := m.secret.VerifyMember(chain); err != nil {
			if mismatch, ok := errors.AsType[*secret.MismatchError](err); ok {
				s.logMismatch(conn, mismatch)
			}
			return fmt.Errorf("tls: %w", err)
		}
		s.admit(conn, m, func(now *credentials) error { return now.secret.VerifyMember(chain) })
		return nil
	}
	return config
}

// Stranger is a call of a machine that claims the data of a cluster, and another secret. Anybody can claim that.
type Stranger struct {
	Host string
	At   time.Time
	*secret.MismatchError
}

// LastStranger returns nil if there was none.
func (s *Source) LastStranger() *Stranger { return s.stranger.Load() }

func (s *Source) readHint(m *credentials, hello *tls.ClientHelloInfo) {
	for _, protocol := range hello.SupportedProtos {
		theirs, ok := strings.CutPrefix(protocol, hintPrefix)
		ours := m.secret.Fingerprints()
		if !ok || len(theirs) != len(ours[0]) || strings.Trim(theirs, "0123456789abcdef") != "" || slices.Contains(ours, theirs) {
			continue
		}
		host, _, _ := net.SplitHostPort(hello.Conn.RemoteAddr().String())
		mismatch := &secret.MismatchError{Theirs: theirs, Ours: ours}
		s.stranger.Store(&Stranger{Host: host, At: time.Now(), MismatchError: mismatch})
		s.logMismatch(hello.Conn, mismatch)
		return
	}
}

func (s *Source) logMismatch(conn net.Conn, mismatch *secret.MismatchError) {
	if last := s.mismatched.Load(); (last == nil || time.Since(*last) >= mismatchInterval) && s.mismatched.CompareAndSwap(last, new(time.Now())) {
		s.options.Logger.Warn("another machine has another secret; copy the cluster's secret file to the one that lacks it",
			"remote", conn.RemoteAddr().String(), "theirs", mismatch.Theirs, "ours", mismatch.Ours)
	}
}
