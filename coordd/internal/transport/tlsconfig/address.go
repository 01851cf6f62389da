package tlsconfig

import (
	"context"
	"crypto/x509"
	"fmt"
	"net"
	"slices"
	"strings"
)

// checkAddress rejects a client if its certificate has host names or addresses, but none of them
// matches the address of the client. So a stolen certificate does not work on another machine. A
// certificate without names and addresses works anywhere, and clients on a local socket have no
// address. This rule is etcd's.
func checkAddress(ctx context.Context, cert *x509.Certificate, remote net.Addr) error {
	if remote.Network() == "unix" || len(cert.IPAddresses) == 0 && len(cert.DNSNames) == 0 {
		return nil
	}
	host, _, err := net.SplitHostPort(remote.String())
	if err != nil {
		return fmt.Errorf("address of the client: %w", err)
	}
	if ip := net.ParseIP(host); slices.ContainsFunc(cert.IPAddresses, ip.Equal) || namesAddress(ctx, cert.DNSNames, host) {
		return nil
	}
	return fmt.Errorf("the certificate of %s is for %q and %v, but the client connects from %s", cert.Subject, cert.DNSNames, cert.IPAddresses, host)
}

// namesAddress asks DNS whether one of the names belongs to an address, by reverse and by forward
// lookup.
func namesAddress(ctx context.Context, names []string, address string) bool {
	if len(names) == 0 {
		return false
	}
	called, _ := net.DefaultResolver.LookupAddr(ctx, address) // without an answer, there is no match
	for _, name := range called {
		if slices.ContainsFunc(names, func(pattern string) bool { return nameMatches(strings.TrimSuffix(name, "."), pattern) }) {
			return true
		}
	}
	for _, name := range names {
		if strings.HasPrefix(name, "*.") {
			continue
		}
		addresses, _ := net.DefaultResolver.LookupHost(ctx, name)
		if slices.Contains(addresses, address) {
			return true
		}
	}
	return false
}

// nameMatches compares a host name with a certificate's name, which may begin with "*.".
func nameMatches(name, pattern string) bool {
	if domain, wild := strings.CutPrefix(pattern, "*"); wild {
		return strings.HasSuffix(name, domain)
	}
	return name == pattern
}
