package main

import (
	"crypto/x509"
	"net/url"
	"slices"
	"strings"

	"github.com/coordd/coordd/coordd/certs"
)

// warnOfUncertifiedHosts warns of each endpoint at which a client that checks the dialed name may fail.
func warnOfUncertifiedHosts(r request, machines []machineSecrets, endpoints []string) {
	for _, host := range hostsOf(endpoints) {
		if lack := membersWithout(host, machines); len(lack) > 0 {
			r.notef("Warning: %s is not in the certificate of %s, so curl, etcdctl and other programs fail if that name leads there. Add it to --client-names of coordd.",
				host, strings.Join(lack, ", "))
		}
	}
}

func hostsOf(endpoints []string) (hosts []string) {
	for _, endpoint := range endpoints {
		if u, err := url.Parse(endpoint); err == nil && !slices.Contains(hosts, u.Hostname()) {
			hosts = append(hosts, u.Hostname())
		}
	}
	return hosts
}

// membersWithout returns the members that are known to have no certificate for a host. It returns none for a machine's own
// name or address, which leads to no other machine.
func membersWithout(host string, machines []machineSecrets) (names []string) {
	for _, m := range machines {
		switch isCertified := covers(m.certifiedHosts, host); {
		case isCertified && !covers(m.ClientNames, host), slices.Contains(hostsOf(m.clientURLs), host):
			return nil
		case !isCertified && m.Role == "member" && len(m.certifiedHosts) > 0:
			names = append(names, m.Name)
		}
	}
	return names
}

// covers reports whether a certificate with these names is valid for a host.
func covers(names []string, host string) bool {
	var cert x509.Certificate
	certs.SetHosts(&cert, names...)
	return cert.VerifyHostname(host) == nil
}
