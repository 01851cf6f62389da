package tlsconfig

import (
	"crypto/tls"
	"crypto/x509"
	"crypto/x509/pkix"
	"fmt"
	"log/slog"
	"net"
	"os"
	"path/filepath"
	"time"

	"github.com/coordd/coordd/coordd/certs"
)

// SelfSigned returns the files of a self-signed certificate for hosts, which have the form host:port. It creates the
// files in dir if they are missing or unusable, or if the certificate has expired. Such a certificate protects against
// eavesdropping, but does not prove the member's identity.
func SelfSigned(dir string, hosts []string, years uint, log *slog.Logger) (certFile, keyFile string, err error) {
	certFile, keyFile = filepath.Join(dir, "cert.pem"), filepath.Join(dir, "key.pem")
	if pair, err := tls.LoadX509KeyPair(certFile, keyFile); err != nil || time.Now().After(pair.Leaf.NotAfter) {
		if err := makePair(certFile, keyFile, hosts, years); err != nil {
			return "", "", fmt.Errorf("tlsconfig: make a certificate: %w", err)
		}
	}
	log.Warn("using a self-signed certificate; clients and members cannot verify this member", "cert-file", certFile)
	return certFile, keyFile, nil
}

func makePair(certFile, keyFile string, addresses []string, years uint) (err error) {
	template := &x509.Certificate{
		Subject:               pkix.Name{Organization: []string{"coordd"}},
		NotBefore:             time.Now(),
		NotAfter:              time.Now().AddDate(int(years), 0, 0),
		KeyUsage:              x509.KeyUsageDigitalSignature,
		ExtKeyUsage:           []x509.ExtKeyUsage{x509.ExtKeyUsageServerAuth},
		BasicConstraintsValid: true,
		IsCA:                  true,
	}
	hosts := make([]string, len(addresses))
	for i, address := range addresses {
		if hosts[i], _, err = net.SplitHostPort(address); err != nil {
			return err
		}
	}
	certs.SetHosts(template, hosts...)
	pair, err := certs.Sign(template, nil, nil)
	if err != nil {
		return err
	}
	if err := os.MkdirAll(filepath.Dir(certFile), 0o700); err != nil {
		return err
	}
	return certs.WritePair(certFile, keyFile, pair)
}
