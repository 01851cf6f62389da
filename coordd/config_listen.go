package coordd

import (
	"errors"
	"fmt"
	"net"
	"net/netip"
	"net/url"

	"github.com/coordd/coordd/coordd/internal/cluster/member"
)

// Socket is a listening socket that another program has opened, for example a service manager
// before it starts the member.
type Socket struct {
	Name     string // "client", "peer" or "metrics"; for other names, the address selects the listen URL
	Listener net.Listener
}

// validateURLs checks each URL alone. Listen URLs need an address of this machine; advertised URLs
// need a host.
func (c *Config) validateURLs() error {
	for _, l := range []struct {
		flag     string
		urls     []string
		check    func(*url.URL) error
		optional bool
		tls      *TLS   // has the certificate; nil unless the member listens there
		prefix   string // of its flags
	}{
		{"listen-client-urls", c.ListenClientURLs, checkBindable, false, &c.ClientTLS, ""},
		{"listen-client-http-urls", c.ListenClientHTTPURLs, checkBindable, true, &c.ClientTLS, ""},
		{"listen-peer-urls", c.ListenPeerURLs, checkBindable, c.observes(), &c.PeerTLS, "peer-"}, // without one, no observer can follow it
		{"listen-metrics-urls", c.ListenMetricsURLs, checkBindable, true, &c.ClientTLS, ""},
		{"advertise-client-urls", c.AdvertiseClientURLs, checkHasHost, false, nil, ""},
		{"initial-advertise-peer-urls", c.InitialAdvertisePeerURLs, checkHasHost, false, nil, ""},
		{"observe", c.Observe, func(*url.URL) error { return nil }, true, nil, ""},
	} {
		if len(l.urls) == 0 && !l.optional {
			return fmt.Errorf("%w: --%s is empty: give at least one URL, such as http://127.0.0.1:2379", ErrConfig, l.flag)
		}
		for _, s := range l.urls {
			u, err := member.ParseURL(s)
			if err != nil {
				return fmt.Errorf("%w: --%s: %w", ErrConfig, l.flag, err)
			}
			if err := l.check(u); err != nil {
				return fmt.Errorf("%w: --%s %s: %w", ErrConfig, l.flag, s, err)
			}
			if l.tls != nil && isSecure(u) && !l.tls.Enabled() && !c.hasSecret() {
				return fmt.Errorf("%w: %s needs a certificate: give --%scert-file and --%[3]skey-file, or --%[3]sauto-tls, or --secret-file", ErrConfig, s, l.prefix)
			}
		}
	}
	return nil
}

// checkBindable refuses host names: their addresses may change and may belong to another machine.
func checkBindable(u *url.URL) error {
	if host := u.Hostname(); !isSocket(u) && host != "" && host != "localhost" {
		if _, err := netip.ParseAddr(host); err != nil {
			return fmt.Errorf("%q is not an IP address; give the address of an interface, such as 127.0.0.1 or 0.0.0.0", host)
		}
	}
	return nil
}

func checkHasHost(u *url.URL) error {
	if !isSocket(u) && u.Hostname() == "" {
		return errors.New("it has no host; give the address at which others reach this member")
	}
	return nil
}

func isSocket(u *url.URL) bool { return u.Scheme == "unix" || u.Scheme == "unixs" }

func isSecure(u *url.URL) bool { return u.Scheme == "https" || u.Scheme == "unixs" }

func usesTLS(s string) bool {
	u, err := url.Parse(s)
	return err == nil && isSecure(u)
}
