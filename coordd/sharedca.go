package coordd

import (
	"crypto/x509"

	"github.com/coordd/coordd/coordd/internal/transport/tlsconfig"
	"github.com/coordd/coordd/recipes/input"
)

// peersAcceptClients reports whether a certificate for the client port also passes as that of a member. It reads the
// files each time, because they may be replaced.
func (c *Config) peersAcceptClients() bool {
	clients, peers := &c.ClientTLS, &c.PeerTLS
	switch {
	case !clients.verifies(), len(peers.AllowedCN)+len(peers.AllowedHostname) > 0:
		return false
	case clients.TrustedCAFile == peers.TrustedCAFile:
		return true
	}
	trusted := readCAs(peers.TrustedCAFile)
	for _, ca := range readCAs(clients.TrustedCAFile) {
		for _, peerCA := range trusted {
			if ca.CheckSignatureFrom(peerCA) == nil || sameKey(ca, peerCA) {
				return true
			}
		}
	}
	return false
}

func sameKey(a, b *x509.Certificate) bool {
	return string(a.RawSubjectPublicKeyInfo) == string(b.RawSubjectPublicKeyInfo)
}

// readCAs returns the usable certificates of a PEM file. Package tlsconfig reports the faults of that file.
func readCAs(file string) []*x509.Certificate {
	text, _ := input.ReadRegularFile(file, input.MaxListBytes)
	return tlsconfig.ParseCertificates(input.DecodeBOM(text))
}
