package coordd

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"net/url"
	"os"
	"slices"
	"strings"

	"github.com/coordd/coordd/coordd/internal/cluster/address"
	"github.com/coordd/coordd/coordd/internal/cluster/member"
)

// The ports of a machine with --join, unless its settings have others.
const (
	clientPort = "2379"
	peerPort   = "2380"
)

func (c *Config) joins() bool { return len(c.Join) > 0 }

// settle completes the settings of a machine that joins: it finds its own name and address. Then it checks all settings. If it
// fails with [address.ErrNotYet], they are valid, and have loopback in place of the address.
func (c *Config) settle() error {
	var joinErr error
	if c.joins() {
		joinErr = c.settleJoin()
	}
	if joinErr != nil && !errors.Is(joinErr, address.ErrNotYet) {
		return joinErr
	}
	if err := c.Validate(); err != nil {
		return err
	}
	if err := c.settleProtected(); err != nil {
		return err
	}
	if err := c.settleFirstSecret(); err != nil {
		return err
	}
	if err := c.checkEmptySecret(); err != nil {
		return err
	}
	return joinErr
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
	var listed []string
	for _, given := range c.Join {
		if strings.TrimSpace(given) == "" {
			continue // an extra comma
		}
		u, err := peerURL(given, c.scheme(&c.PeerTLS))
		if err != nil {
			return fmt.Errorf("%w: --join: %w", ErrConfig, err)
		}
		if u.Port() == clientPort && len(c.ListenPeerURLs)+len(c.ListenClientURLs) == 0 {
			return fmt.Errorf("%w: --join %s: %s is the port for clients; leave it out, or give the peer port, usually %s", ErrConfig, given, clientPort, peerPort)
		}
		if !slices.Contains(listed, u.String()) {
			listed = append(listed, u.String())
		}
	}
	if c.Join = listed; len(listed) == 0 {
		return fmt.Errorf("%w: --join has no address: give some, such as 10.0.0.1,10.0.0.2,10.0.0.3", ErrConfig)
	}
	return c.settleURLs()
}

// settleURLs completes the URLs that the settings lack. If they lack none, the names in Join need not resolve yet.
func (c *Config) settleURLs() error {
	if min(len(c.ListenPeerURLs), len(c.InitialAdvertisePeerURLs), len(c.ListenClientURLs), len(c.AdvertiseClientURLs)) > 0 {
		return nil
	}
	loopback := netip.AddrFrom4([4]byte{127, 0, 0, 1})
	c.resolver = c.newAddressResolver()
	local, err := c.resolver.find(context.Background())
	if err != nil {
		local = address.Local{Host: loopback.String(), IPs: []netip.Addr{loopback}}
	}
	c.resolver.local = local

	first, _ := url.Parse(c.Join[0]) // settleJoin has parsed it
	if len(c.ListenPeerURLs) == 0 {
		c.ListenPeerURLs = urlsAt(c.scheme(&c.PeerTLS), local.IPs, cmp.Or(local.Port, first.Port(), peerPort))
	}
	if len(c.InitialAdvertisePeerURLs) == 0 {
		c.InitialAdvertisePeerURLs = []string{reachable(c.ListenPeerURLs[0], local)}
	}
	if len(c.ListenClientURLs) == 0 {
		ips := slices.Clone(local.IPs)
		if !ips[0].IsLoopback() { // for commands on this machine
			ips = append(ips, loopback)
		}
		if local.Alias.IsValid() && local.Alias != loopback {
			ips = append(ips, local.Alias)
		}
		c.ListenClientURLs = urlsAt(c.scheme(&c.ClientTLS), ips, clientPort)
	}
	if len(c.AdvertiseClientURLs) == 0 {
		if !c.ClientTLS.Enabled() || !usesTLS(c.ListenClientURLs[0]) { // only a given certificate needs the name, which clients may be unable to resolve
			local.Host = local.IPs[0].String()
		}
		c.AdvertiseClientURLs = []string{reachable(c.ListenClientURLs[0], local)}
	}
	return err
}

func urlsAt(scheme string, ips []netip.Addr, port string) (urls []string) {
	for _, ip := range ips {
		urls = append(urls, joinURL(scheme, ip.String(), port))
	}
	return urls
}

// reachable returns the URL at which others reach a listen URL.
func reachable(listen string, local address.Local) string {
	u, err := url.Parse(listen)
	if err != nil || isSocket(u) {
		return listen
	}
	ip, _ := netip.ParseAddr(u.Hostname())
	isName := local.Host != local.IPs[0].String()
	if u.Hostname() == "" || ip.IsUnspecified() || isName && slices.Contains(local.IPs, ip) && u.Port() != "0" {
		return joinURL(u.Scheme, local.Host, u.Port())
	}
	return listen
}

// peerURL returns the URL for an address of --join, which may lack the scheme and the port.
func peerURL(given, usualScheme string) (*url.URL, error) {
	scheme, host, isURL := strings.Cut(strings.TrimSpace(given), "://")
	if !isURL {
		scheme, host = usualScheme, scheme
	}
	if _, err := netip.ParseAddr(host); err == nil {
		if strings.Count(host, ":") > 1 && (strings.HasSuffix(host, ":"+peerPort) || strings.HasSuffix(host, ":"+clientPort)) {
			return nil, fmt.Errorf("%s may end with a port: put the IPv6 address in brackets, such as [fd00::1]:%s", given, peerPort)
		}
		return member.ParseURL(joinURL(scheme, host, peerPort))
	}
	u, err := url.Parse(scheme + "://" + host)
	if err != nil || !isSocket(u) && u.Hostname() == "" {
		return nil, fmt.Errorf("%q is no address: write HOST, HOST:PORT or [IPV6]:PORT, and commas between several", given)
	}
	if !isSocket(u) && u.Port() == "" {
		u.Host = net.JoinHostPort(u.Hostname(), peerPort)
	}
	return member.ParseURL(u.String())
}

func joinURL(scheme, host, port string) string {
	return (&url.URL{Scheme: scheme, Host: net.JoinHostPort(host, port)}).String()
}
