package coordd

import (
	"cmp"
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
	case c.observes():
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
	listed := make([]*url.URL, len(c.Join))
	for i, address := range c.Join {
		if listed[i], err = peerURL(address, &c.PeerTLS); err != nil {
			return fmt.Errorf("%w: --join: %w", ErrConfig, err)
		}
		c.Join[i] = listed[i].String()
	}
	return c.settleURLs(listed)
}

// settleURLs completes the URLs that the settings lack. If they lack none, the names in Join need not resolve yet.
func (c *Config) settleURLs(listed []*url.URL) error {
	if min(len(c.ListenPeerURLs), len(c.InitialAdvertisePeerURLs), len(c.ListenClientURLs), len(c.AdvertiseClientURLs)) > 0 {
		return nil
	}
	own, err := ownAddress(listed)
	if err != nil {
		return err
	}
	for _, side := range []struct {
		listen, advertise *[]string
		scheme, port      string
	}{
		{&c.ListenPeerURLs, &c.InitialAdvertisePeerURLs, c.PeerTLS.scheme(), cmp.Or(listed[0].Port(), peerPort)},
		{&c.ListenClientURLs, &c.AdvertiseClientURLs, c.ClientTLS.scheme(), clientPort},
	} {
		if len(*side.listen) == 0 {
			*side.listen = []string{joinURL(side.scheme, own, side.port)}
			if ip, err := netip.ParseAddr(own); side.port == clientPort && err == nil && !ip.IsLoopback() {
				*side.listen = append(*side.listen, joinURL(side.scheme, "127.0.0.1", side.port)) // for commands on this machine
			}
		}
		if len(*side.advertise) == 0 {
			*side.advertise = []string{reachable((*side.listen)[0], own)}
		}
	}
	return nil
}

// reachable returns the URL at which others reach a listen URL.
func reachable(listen, own string) string {
	u, err := url.Parse(listen)
	if err != nil || isSocket(u) {
		return listen
	}
	if ip, _ := netip.ParseAddr(u.Hostname()); u.Hostname() == "" || ip.IsUnspecified() {
		return joinURL(u.Scheme, own, u.Port())
	}
	return listen
}

// peerURL returns the URL for an address of --join, which may lack the scheme and the port.
func peerURL(address string, t *TLS) (*url.URL, error) {
	if !strings.Contains(address, "://") {
		address = t.scheme() + "://" + address
	}
	u, err := url.Parse(address)
	if err != nil {
		return nil, err
	}
	if !isSocket(u) && u.Port() == "" {
		u.Host = net.JoinHostPort(u.Hostname(), peerPort)
	}
	return member.ParseURL(u.String())
}

func (t *TLS) scheme() string {
	if t.Enabled() {
		return "https"
	}
	return "http"
}

func joinURL(scheme, host, port string) string {
	return (&url.URL{Scheme: scheme, Host: net.JoinHostPort(host, port)}).String()
}

// ownAddress returns the address from which this machine reaches the others. It sends nothing.
func ownAddress(urls []*url.URL) (string, error) {
	var failed error
	for _, u := range urls {
		if isSocket(u) {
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
