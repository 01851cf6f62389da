package tlssecrets

import (
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"slices"
	"strings"
)

// check returns an error unless members and clients can connect with these Secrets, and no client passes as a member.
func (c Config) check(peer, server, client *secret) error {
	for _, use := range []struct {
		shown, trusting *secret
		usage           x509.ExtKeyUsage
		hosts           []string
	}{
		{peer, peer, x509.ExtKeyUsageServerAuth, c.PeerHosts},
		{peer, peer, x509.ExtKeyUsageClientAuth, nil},
		{server, client, x509.ExtKeyUsageServerAuth, c.Hosts},
		{client, server, x509.ExtKeyUsageClientAuth, nil},
	} {
		leaf, err := verify(use.shown, use.trusting, use.usage)
		if err != nil {
			return err
		}
		for _, host := range use.hosts {
			if !covers(leaf, host) {
				return fmt.Errorf("the certificate of %s lacks the name %s", use.shown, host)
			}
		}
	}
	if _, err := verify(client, peer, x509.ExtKeyUsageClientAuth); err == nil {
		return fmt.Errorf("%s trusts the CA of %s, so clients could act as members", peer, client)
	}
	return nil
}

// verify checks the certificate of one Secret with the ca.crt of another, and returns it.
func verify(shown, trusting *secret, usage x509.ExtKeyUsage) (*x509.Certificate, error) {
	chain, err := tls.X509KeyPair(shown.Data.Cert, shown.Data.Key)
	if err != nil {
		return nil, fmt.Errorf("%s has no usable tls.crt and tls.key: %w", shown, err)
	}
	options := x509.VerifyOptions{Roots: x509.NewCertPool(), Intermediates: x509.NewCertPool(), KeyUsages: []x509.ExtKeyUsage{usage}}
	options.Intermediates.AppendCertsFromPEM(shown.Data.Cert)
	if !options.Roots.AppendCertsFromPEM(trusting.Data.CA) {
		return nil, fmt.Errorf("%s has no certificate in ca.crt", trusting)
	}
	_, err = chain.Leaf.Verify(options)
	if _, unknown := errors.AsType[x509.UnknownAuthorityError](err); unknown {
		return nil, fmt.Errorf("%s does not trust the CA of %s", trusting, shown)
	} else if err != nil {
		return nil, fmt.Errorf("the certificate of %s is not valid: %w", shown, err)
	}
	return chain.Leaf, nil
}

// covers reports whether a certificate is valid for a host. Instead of a wildcard, it may list names that match.
func covers(leaf *x509.Certificate, host string) bool {
	if domain, wildcard := strings.CutPrefix(host, "*"); wildcard {
		return slices.ContainsFunc(leaf.DNSNames, func(name string) bool { return strings.HasSuffix(name, domain) })
	}
	return leaf.VerifyHostname(host) == nil
}
