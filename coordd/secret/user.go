package secret

import (
	"crypto/tls"
	"crypto/x509"
	"errors"
	"strings"

	"github.com/coordd/coordd/coordd/certs"
)

// rootUser is the user of whoever holds the secret.
const rootUser = "root"

// User is the subject of a user certificate.
type User struct {
	Name string
	// Login identifies the user's password, as coord.v1.Users.GetLogin returns it. Members accept the certificate only while
	// the user has that password. So it needs no expiry and no revocation list.
	Login string
}

// UserCertificate returns a new certificate with which a client acts as a user other than root. It is valid neither for a
// server nor at the peer port.
func (k *Keyring) UserCertificate(user User) (tls.Certificate, error) {
	if user.Name == "" || user.Name == rootUser || user.Login == "" {
		return tls.Certificate{}, errors.New("a user certificate needs a user other than root, and its login")
	}
	template := newTemplate(user.Name)
	template.Subject.OrganizationalUnit = []string{user.Login}
	template.ExtKeyUsage = []x509.ExtKeyUsage{x509.ExtKeyUsageClientAuth}
	return certs.Sign(template, nil, &k.secrets[0].users)
}

// UserOf reports whether a certificate claims to be a user certificate, and returns its subject. It verifies nothing. If
// [Keyring.UserCertificate] cannot have made the subject, the user is zero, and so matches nobody.
func UserOf(cert *x509.Certificate) (user User, ok bool) {
	if !strings.HasPrefix(cert.Issuer.CommonName, ServerName+" "+forUsers+" ") {
		return User{}, false
	}
	if subject := &cert.Subject; subject.CommonName != rootUser && len(subject.OrganizationalUnit) == 1 {
		user = User{Name: subject.CommonName, Login: subject.OrganizationalUnit[0]}
	}
	return user, true
}

// CallerCAs returns the CAs of the certificates that a client port accepts: those for root, and those for other users.
// A server that trusts them must compare the login of [UserOf] with the user's current one.
func (k *Keyring) CallerCAs() *x509.CertPool {
	pool := k.ClientCAs()
	for _, a := range k.secrets {
		pool.AddCert(a.users.Leaf)
	}
	return pool
}

// VerifyCaller is like VerifyRoot, with [Keyring.CallerCAs].
func (k *Keyring) VerifyCaller(chain []*x509.Certificate) error {
	options := x509.VerifyOptions{Roots: k.CallerCAs(), KeyUsages: []x509.ExtKeyUsage{x509.ExtKeyUsageClientAuth}}
	return k.verify(chain, options, "a user")
}
