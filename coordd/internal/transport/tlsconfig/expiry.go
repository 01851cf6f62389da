package tlsconfig

import (
	"bytes"
	"crypto/tls"
	"crypto/x509"
	"slices"
	"time"
)

// NotAfter returns when the first certificate expires that this side presents, as a server or as a client. It is zero without
// a certificate.
func (s *Source) NotAfter() time.Time { return firstExpiry(s.Leaves()) }

// Leaves returns the certificates that this side presents, as a server or as a client.
func (s *Source) Leaves() []*x509.Certificate {
	leaves, _ := s.load().presented()
	return leaves
}

// LifeLeft returns the least part of its validity that one of these certificates has left: 1 when it is new, 0 when it has expired.
func (s *Source) LifeLeft(now time.Time) float64 {
	least := 1.0
	for _, leaf := range s.Leaves() {
		life := max(leaf.NotAfter.Unix()-leaf.NotBefore.Unix(), 1)
		least = min(least, float64(leaf.NotAfter.Unix()-now.Unix())/float64(life))
	}
	return max(least, 0)
}

// CANotAfter returns when the first CA expires on which connections may depend: one of the trusted file, or an intermediate in
// a certificate file. It is zero without a CA.
//
// A CA does not count if it was renewed with the same key. Bundles keep CAs long after their end, so an expired CA counts only
// if it has issued a certificate of this side, or if no trusted CA is valid.
func (s *Source) CANotAfter(now time.Time) time.Time {
	m := s.load()
	leaves, intermediates := m.presented()
	own := slices.Concat(leaves, intermediates)
	cas := slices.Concat(m.trusted, intermediates)
	isValid := func(ca *x509.Certificate) bool { return !now.After(ca.NotAfter) }
	trustsValid := slices.ContainsFunc(m.trusted, isValid)
	var needed []*x509.Certificate
	for _, ca := range cas {
		isLeftover := trustsValid && !isValid(ca) && !hasIssued(ca, own)
		if !isLeftover && !isRenewed(ca, cas) {
			needed = append(needed, ca)
		}
	}
	return firstExpiry(needed)
}

// presented returns the certificates that this side sends in handshakes.
func (m *credentials) presented() (leaves, intermediates []*x509.Certificate) {
	for _, chain := range []*tls.Certificate{m.cert, m.client} {
		if chain == nil {
			continue
		}
		leaves = append(leaves, chain.Leaf)
		for _, der := range chain.Certificate[1:] {
			if ca, err := x509.ParseCertificate(der); err == nil {
				intermediates = append(intermediates, ca)
			}
		}
	}
	return leaves, intermediates
}

func hasIssued(ca *x509.Certificate, certs []*x509.Certificate) bool {
	return slices.ContainsFunc(certs, func(cert *x509.Certificate) bool {
		return bytes.Equal(cert.RawIssuer, ca.RawSubject) && cert.CheckSignatureFrom(ca) == nil
	})
}

func isRenewed(ca *x509.Certificate, cas []*x509.Certificate) bool {
	return slices.ContainsFunc(cas, func(other *x509.Certificate) bool {
		return other.NotAfter.After(ca.NotAfter) &&
			bytes.Equal(other.RawSubject, ca.RawSubject) &&
			bytes.Equal(other.RawSubjectPublicKeyInfo, ca.RawSubjectPublicKeyInfo)
	})
}

func firstExpiry(certs []*x509.Certificate) (first time.Time) {
	for _, cert := range certs {
		if first.IsZero() || cert.NotAfter.Before(first) {
			first = cert.NotAfter
		}
	}
	return first
}
