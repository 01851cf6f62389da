package tlsconfig

import (
	"cmp"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
)

// Untrusted returns why a peer with the same trusted file would refuse the certificates that were last read, or nil. It is
// always nil if such a peer would have refused the first certificates too: then the peers have other trusted files.
func (s *Source) Untrusted() error {
	s.mu.Lock()
	defer s.mu.Unlock()
	if !s.trustedAtFirst {
		return nil
	}
	return s.current.untrusted
}

// verifyOwn checks the certificates of both directions as the other side does, except for their addresses and their dates.
func (m *credentials) verifyOwn(c *Config) error {
	if m.cert == nil || m.cas == nil {
		return nil
	}
	if err := m.verify(c, m.cert, x509.ExtKeyUsageServerAuth); err != nil {
		return fmt.Errorf("%s: %w", c.CertFile, err)
	}
	if err := m.verify(c, cmp.Or(m.client, m.cert), x509.ExtKeyUsageClientAuth); err != nil {
		return fmt.Errorf("%s: %w", cmp.Or(c.ClientCertFile, c.CertFile), err)
	}
	return nil
}

func (m *credentials) verify(c *Config, cert *tls.Certificate, usage x509.ExtKeyUsage) error {
	options := x509.VerifyOptions{Roots: m.cas, Intermediates: x509.NewCertPool(), KeyUsages: []x509.ExtKeyUsage{usage}}
	_, intermediates := m.presented()
	for _, ca := range intermediates {
		options.Intermediates.AddCert(ca)
	}
	_, err := cert.Leaf.Verify(options)
	if invalid, ok := errors.AsType[x509.CertificateInvalidError](err); ok && invalid.Reason == x509.Expired {
		return nil
	}
	if err != nil {
		return err
	}
	return m.accept(c, []*x509.Certificate{cert.Leaf})
}
