package credentials

import (
	"net/url"
	"slices"
	"strings"

	"github.com/coordd/coordd/cmd/coordctl/internal/cli"
	"github.com/coordd/coordd/cmd/internal/secrets"
)

// warnOfUncertifiedHosts warns of each endpoint at which a client that checks the dialed name may fail.
func warnOfUncertifiedHosts(r cli.Request, machines []secrets.Machine, endpoints []string) {
	for _, host := range hostsOf(endpoints) {
		if lack := membersWithout(host, machines); len(lack) > 0 {
			r.Notef("Warning: %s is not in the certificate of %s, so curl, etcdctl and other programs fail if that name leads there. Add it to --client-names of coordd.",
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
func membersWithout(host string, machines []secrets.Machine) (names []string) {
	for _, m := range machines {
		switch isCertified := secrets.Covers(m.CertifiedHosts, host); {
		case isCertified && !secrets.Covers(m.ClientNames, host), slices.Contains(hostsOf(m.ClientURLs), host):
			return nil
		case !isCertified && m.Role == "member" && len(m.CertifiedHosts) > 0:
			names = append(names, m.Name)
		}
	}
	return names
}
