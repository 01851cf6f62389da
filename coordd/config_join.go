package coordd

import (
	"errors"
	"fmt"
	"net"
	"net/netip"
	"net/url"
	"os"
	"slices"
	"strings"

	"github.com/coordd/coordd/coordd/member"
)

// The ports of a machine with --join, unless its settings have others.
const (
	clientPort = "2379"
	peerPort   = "2380"
)

func (c *Config) joins() bool { return len(c.Join) > 0 }

// settle completes the settings of a machine that joins: it finds its own name and address. Then it checks all settings.
func (c *Config) settle() error {
	if c.joins() {
		if err := c.settleJoin(); err != nil {
			return err
		}
	}
	return c.Validate()
}

func (c *Config) settleJoin() (err error) {
	switch {
	case len(c.Observe) > 0:
		return fmt.Errorf("%w: --join with --observe: --join makes this machine an observer by itself, or a member if the cluster needs its vote", ErrConfig)
	case c.InitialCluster != "":
		return fmt.Errorf("%w: --join with --initial-cluster: give one of them", ErrConfig)
	}
	c.DataDir = c.dataDir() // before the name is known: a renamed machine keeps its data
	if c.Name == "" {
		if c.Name, err = os.Hostname(); err != nil {
			return fmt.Errorf("coordd: find out the name of this machine; or give --name: %w", err)
		}
	}
	c.Join = slices.Clone(c.Join)
	for i, address := range c.Join {
		if c.Join[i], err = peerURL(address, c.PeerTLS.Enabled()); err != nil {
			return fmt.Errorf("%w: --join: %w", ErrConfig, err)
		}
	}
	return c.settleURLs()
}

// settleURLs completes the URLs that the settings lack. If they lack none, the names in Join need not resolve yet.
func (c *Config) settleURLs() error {
	if min(len(c.ListenPeerURLs), len(c.InitialAdvertisePeerURLs), len(c.ListenClientURLs), len(c.AdvertiseClientURLs)) > 0 {
		return nil
	}
	own, err := ownAddress(c.Join)
	if err != nil {
		return err
	}
	for _, side := range []struct {
		listen, advertise *[]string
		secure            bool
		port              string
	}{
		{&c.ListenPeerURLs, &c.InitialAdvertisePeerURLs, c.PeerTLS.Enabled(), portOf(c.Join[0])},
		{&c.ListenClientURLs, &c.AdvertiseClientURLs, c.ClientTLS.Enabled(), clientPort},
	} {
		if len(*side.listen) == 0 {
			*side.listen = []string{joinURL(side.secure, own, side.port)}
			if ip, err := netip.ParseAddr(own); side.port == clientPort && err == nil && !ip.IsLoopback() {
				*side.listen = append(*side.listen, joinURL(side.secure, "127.0.0.1", side.port)) // for commands on this machine
			}
		}
		if len(*side.advertise) == 0 {
			*side.advertise = reachable(*side.listen, own)[:1]
		}
	}
	return nil
}

// reachable returns the URLs at which others reach the given listen URLs.
func reachable(listen []string, own string) []string {
	urls := slices.Clone(listen)
	for i, s := range urls {
		u, err := url.Parse(s)
		if err != nil || isSocket(u) {
			continue
		}
		if ip, err := netip.ParseAddr(u.Hostname()); u.Hostname() == "" || err == nil && ip.IsUnspecified() {
			urls[i] = joinURL(isSecure(u), own, u.Port())
		}
	}
	return urls
}

// peerURL returns the URL for an address of --join, which may lack the scheme and the port.
func peerURL(address string, secure bool) (string, error) {
	if !strings.Contains(address, "://") {
		scheme := "http://"
		if secure {
			scheme = "https://"
		}
		address = scheme + address
	}
	u, err := url.Parse(address)
	if err != nil {
		return "", err
	}
	if !isSocket(u) && u.Port() == "" {
		u.Host = net.JoinHostPort(u.Hostname(), peerPort)
	}
	_, err = member.ParseURL(u.String())
	return u.String(), err
}

func portOf(s string) string {
	if u, err := url.Parse(s); err == nil && u.Port() != "" {
		return u.Port()
	}
	return peerPort
}

func joinURL(secure bool, host, port string) string {
	u := url.URL{Scheme: "http", Host: net.JoinHostPort(host, port)}
	if secure {
		u.Scheme = "https"
	}
	return u.String()
}

// ownAddress returns the address from which this machine reaches the others. It sends nothing.
func ownAddress(urls []string) (string, error) {
	var failed error
	for _, s := range urls {
		u, err := url.Parse(s)
		if err != nil || isSocket(u) {
			continue
		}
		conn, err := net.Dial("udp", u.Host)
		if err != nil {
			failed = errors.Join(failed, err)
			continue
		}
		defer conn.Close()
		host, _, err := net.SplitHostPort(conn.LocalAddr().String())
		return host, err
	}
	return "", fmt.Errorf("coordd: find out the address of this machine: %w; give --listen-peer-urls, --listen-client-urls and the addresses for others", failed)
}
