package tlsconfig

import (
	"crypto/x509"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/coordd/coordd/coordd/secret"
)

// maxSeenUsers bounds what seenUsers remembers: whoever has stolen a secret can make any number of certificates.
const maxSeenUsers = 4096

// userCertificate is whom a user certificate names, and which secret has signed it.
type userCertificate struct {
	user        secret.User
	fingerprint string
}

// userCertificateOf returns nil for a certificate of another kind.
func userCertificateOf(cert *x509.Certificate) *userCertificate {
	user, ok := secret.UserOf(cert)
	if !ok {
		return nil
	}
	return &userCertificate{user, secret.FingerprintOf(cert)}
}

// seenUsers remembers when each user certificate last had a connection. The zero value is ready.
type seenUsers struct {
	mu sync.Mutex
	at map[userCertificate]time.Time
}

func (s *seenUsers) add(cert userCertificate, now time.Time) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.at == nil {
		s.at = map[userCertificate]time.Time{}
	}
	if _, known := s.at[cert]; known || len(s.at) < maxSeenUsers {
		s.at[cert] = now
	}
}

// since returns the certificates that had a connection since a time, and forgets the others.
func (s *seenUsers) since(begin time.Time) []userCertificate {
	s.mu.Lock()
	defer s.mu.Unlock()
	maps.DeleteFunc(s.at, func(_ userCertificate, at time.Time) bool { return at.Before(begin) })
	return slices.Collect(maps.Keys(s.at))
}

// OldCertificateUsers returns the users whom Recheck has seen since a time with a certificate from a secret that is trusted,
// but does not sign. They lose their access when that secret is deleted.
func (s *Source) OldCertificateUsers(since time.Time) (users []secret.User) {
	old := s.load().secret.Fingerprints()[1:]
	for _, cert := range s.users.since(since) {
		if slices.Contains(old, cert.fingerprint) {
			users = append(users, cert.user)
		}
	}
	return users
}
