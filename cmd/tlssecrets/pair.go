package tlssecrets

import (
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/pem"
	"fmt"
	"net"
	"time"
)

const (
	// validYears is the lifetime of an authority. Its certificates expire with it.
	validYears = 10
	// clockSkew is how far the clock of a machine that checks a new certificate may be behind.
	clockSkew = time.Hour
)

// pair is the data of a Secret, as PEM.
type pair struct {
	Cert      []byte `json:"tls.crt"`
	Key       []byte `json:"tls.key"`
	Authority []byte `json:"ca.crt"`
}

// subject is whom a certificate is for.
type subject struct {
	commonName string
	hosts      []string
	usages     []x509.ExtKeyUsage
}

func newAuthority(name string) (pair, error) {
	p, err := sign(&x509.Certificate{
		Subject: pkix.Name{CommonName: name}, NotAfter: time.Now().AddDate(validYears, 0, 0),
		IsCA: true, BasicConstraintsValid: true, KeyUsage: x509.KeyUsageCertSign | x509.KeyUsageCRLSign,
	}, nil)
	p.Authority = p.Cert
	return p, err
}

// issue returns a new certificate that the authority p has signed.
func (p pair) issue(s subject) (pair, error) {
	issuer, err := tls.X509KeyPair(p.Cert, p.Key)
	if err != nil {
		return pair{}, fmt.Errorf("read its authority: %w", err)
	}
	template := &x509.Certificate{
		Subject: pkix.Name{CommonName: s.commonName}, NotAfter: issuer.Leaf.NotAfter,
		KeyUsage: x509.KeyUsageDigitalSignature, ExtKeyUsage: s.usages,
	}
	for _, host := range s.hosts {
		if ip := net.ParseIP(host); ip != nil {
			template.IPAddresses = append(template.IPAddresses, ip)
		} else {
			template.DNSNames = append(template.DNSNames, host)
		}
	}
	issued, err := sign(template, &issuer)
	issued.Authority = p.Cert
	return issued, err
}

// sign creates a key and its certificate. Without an issuer, the key signs its own certificate.
func sign(template *x509.Certificate, issuer *tls.Certificate) (pair, error) {
	key, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	if err != nil {
		return pair{}, err
	}
	if issuer == nil {
		issuer = &tls.Certificate{Leaf: template, PrivateKey: key}
	}
	template.NotBefore = time.Now().Add(-clockSkew)
	cert, err := x509.CreateCertificate(rand.Reader, template, issuer.Leaf, key.Public(), issuer.PrivateKey)
	if err != nil {
		return pair{}, err
	}
	private, err := x509.MarshalPKCS8PrivateKey(key)
	if err != nil {
		return pair{}, err
	}
	return pair{
		Cert: pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: cert}),
		Key:  pem.EncodeToMemory(&pem.Block{Type: "PRIVATE KEY", Bytes: private}),
	}, nil
}
