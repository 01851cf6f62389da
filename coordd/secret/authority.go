package secret

import (
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/hkdf"
	"crypto/sha256"
	"crypto/tls"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/hex"
	"encoding/pem"
	"fmt"
	"math/big"
	"slices"
	"strings"
	"time"

	"github.com/coordd/coordd/coordd/certs"
)

// ServerName is in the certificate of every member. Clients that check it, and no address, also work through tunnels.
const ServerName = "coordd"

const (
	// The purposes of the CAs. With only one, every client could present itself as a member. Users have their own, because
	// earlier releases accept any name that the CA for clients has signed, and would not notice a revocation.
	forMembers = "members"
	forClients = "clients"
	forUsers   = "users"

	fingerprintBytes = 8
)

// authorities are the CAs of one secret. Nothing about them may ever change: clients keep them as ca.pem, and members of
// different releases must compute the same ones.
type authorities struct {
	fingerprint             string
	members, clients, users tls.Certificate
}

func derive(key []byte) (*authorities, error) {
	id, err := hkdf.Key(sha256.New, key, []byte(prefix), "fingerprint", fingerprintBytes)
	if err != nil {
		return nil, err
	}
	a := &authorities{fingerprint: hex.EncodeToString(id)}
	if a.members, err = deriveCA(key, forMembers, a.fingerprint); err != nil {
		return nil, err
	}
	if a.clients, err = deriveCA(key, forClients, a.fingerprint); err != nil {
		return nil, err
	}
	if a.users, err = deriveCA(key, forUsers, a.fingerprint); err != nil {
		return nil, err
	}
	return a, nil
}

func deriveCA(key []byte, purpose, fingerprint string) (tls.Certificate, error) {
	private, err := deriveKey(key, purpose)
	if err != nil {
		return tls.Certificate{}, err
	}
	public, err := private.PublicKey.Bytes()
	if err != nil {
		return tls.Certificate{}, err
	}
	keyID := sha256.Sum256(public)
	template := newTemplate(ServerName + " " + purpose + " " + fingerprint)
	template.SerialNumber, template.SubjectKeyId = big.NewInt(1), keyID[:20]
	template.IsCA, template.MaxPathLenZero, template.KeyUsage = true, true, x509.KeyUsageCertSign
	// Without a source of randomness, the signature follows RFC 6979: it is the same each time.
	der, err := x509.CreateCertificate(nil, template, template, private.Public(), private)
	if err != nil {
		return tls.Certificate{}, err
	}
	leaf, err := x509.ParseCertificate(der)
	return tls.Certificate{Certificate: [][]byte{der}, PrivateKey: private, Leaf: leaf}, err
}

// deriveKey does not give ecdsa.GenerateKey a seeded reader: its result differs between releases of Go. One in 2³² numbers
// is no key of P-256, so a counter leads to the next one.
func deriveKey(key []byte, purpose string) (private *ecdsa.PrivateKey, err error) {
	for counter := range 8 {
		var raw []byte
		if raw, err = hkdf.Key(sha256.New, key, []byte(prefix), fmt.Sprintf("%s CA %d", purpose, counter), 32); err != nil {
			return nil, err
		}
		if private, err = ecdsa.ParseRawPrivateKey(elliptic.P256(), raw); err == nil {
			break
		}
	}
	return private, err
}

// newTemplate returns a certificate that is valid on every clock: RFC 5280 defines its end as no expiry. An expiry would
// protect nothing, since the process that has the key has the secret too. A user certificate ends with its [User.Login].
func newTemplate(commonName string) *x509.Certificate {
	return &x509.Certificate{
		Subject:   pkix.Name{CommonName: commonName},
		NotBefore: time.Unix(0, 0), NotAfter: time.Date(9999, 12, 31, 23, 59, 59, 0, time.UTC),
		KeyUsage: x509.KeyUsageDigitalSignature, BasicConstraintsValid: true,
	}
}

func issue(ca *tls.Certificate, commonName string, hosts []string, usage ...x509.ExtKeyUsage) (tls.Certificate, error) {
	template := newTemplate(commonName)
	template.ExtKeyUsage = usage
	certs.SetHosts(template, hosts...)
	return certs.Sign(template, nil, ca)
}

// MemberCertificate returns a new certificate for both ends of connections between members. It names only [ServerName].
func (k *Keyring) MemberCertificate() (tls.Certificate, error) {
	return issue(&k.secrets[0].members, ServerName, []string{ServerName}, x509.ExtKeyUsageServerAuth, x509.ExtKeyUsageClientAuth)
}

// ServerCertificate returns a new certificate for a client port, with [ServerName] and these host names and IP addresses.
// It cannot authenticate a client.
func (k *Keyring) ServerCertificate(hosts ...string) (tls.Certificate, error) {
	return issue(&k.secrets[0].clients, ServerName, append([]string{ServerName}, hosts...), x509.ExtKeyUsageServerAuth)
}

// MemberCAs returns the CAs of the certificates of members.
func (k *Keyring) MemberCAs() *x509.CertPool {
	pool := x509.NewCertPool()
	for _, a := range k.secrets {
		pool.AddCert(a.members.Leaf)
	}
	return pool
}

// ClientCAs returns the CAs of the client ports, and of the certificates for root.
func (k *Keyring) ClientCAs() *x509.CertPool {
	pool := x509.NewCertPool()
	for _, a := range k.secrets {
		pool.AddCert(a.clients.Leaf)
	}
	return pool
}

// ClientCAsPEM returns ClientCAs as the content of ca.pem. It is public.
func (k *Keyring) ClientCAsPEM() []byte {
	var all []byte
	for _, a := range k.secrets {
		all = append(all, pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: a.clients.Leaf.Raw})...)
	}
	return all
}

// FingerprintOf returns the fingerprint of the secret that a certificate claims as its issuer, or "" if it claims none.
// It verifies nothing.
func FingerprintOf(cert *x509.Certificate) string {
	words := strings.Split(cert.Issuer.CommonName, " ")
	if len(words) != 3 || words[0] != ServerName || !slices.Contains([]string{forMembers, forClients, forUsers}, words[1]) {
		return ""
	}
	if id, err := hex.DecodeString(words[2]); err != nil || len(id) != fingerprintBytes {
		return ""
	}
	return words[2]
}
