package coordd

import (
	"fmt"
	"log/slog"
	"net"
	"net/url"
	"slices"
	"strings"

	"github.com/coordd/coordd/coordd/internal/cluster/member"
	"github.com/coordd/coordd/coordd/internal/storage"
)

// A port is open if anyone on the network can read and change all keys through it. A new cluster with an open port needs AllowOpen,
// whether it is empty or restored. A machine with Join listens on the network although no setting says so. Therefore it also
// needs AllowOpen to move such a port from loopback to the network. A cluster that is open already keeps running and growing:
// a refusal would turn an upgrade into an outage.

// guardsAgainstOpening reports whether this machine must refuse to open a store to the network.
func (c *Config) guardsAgainstOpening() bool { return !c.hasSecret() && !c.AllowOpen }

// openURLs returns the URLs of the open ports of a machine without a secret. Users protect only the client port.
func (c *Config) openURLs(p *ports, hasUsers bool) (clients, peers []string) {
	if !hasUsers {
		clients = unguarded(p.clients, &c.ClientTLS)
	}
	return clients, unguarded(p.peers, &c.PeerTLS)
}

// unguarded returns the URLs at which other machines can use the listeners without a certificate.
func unguarded(listeners []*listener, t *TLS) (urls []string) {
	for _, l := range listeners {
		at, isTCP := l.Addr().(*net.TCPAddr)
		if !isTCP || at.IP.IsLoopback() {
			continue
		}

		address := l.address
		if !sameAddress(at, l.network, address) { // a socket from systemd need not have the address of its URL
			address = at.String()
		}

		switch {
		case l.Clear:
			urls = append(urls, "http://"+address)
		case !t.verifies():
			urls = append(urls, "https://"+address)
		}
	}
	return urls
}

// onNetwork reports whether one of the URLs is meant for other machines.
func onNetwork(urls []string) bool {
	return slices.ContainsFunc(urls, func(text string) bool {
		u, err := url.Parse(text)
		return err == nil && !isLocal(u)
	})
}

// checkFounding refuses to found an empty cluster with an open port.
func (c *Config) checkFounding(p *ports) error {
	if !c.guardsAgainstOpening() {
		return nil
	}
	return refuseOpen("this machine does not start a new cluster", slices.Concat(c.openURLs(p, false)))
}

// admitOpenPorts refuses data that this start would open to the network.
func (c *Config) admitOpenPorts(p *ports, data *storage.Storage, log *slog.Logger) error {
	if !c.guardsAgainstOpening() || data.Observes() {
		return nil
	}

	if data.Store == nil {
		// Only the search shows whether a cluster exists, and it may wait long for the other machines.
		if err := c.checkFounding(p); err != nil {
			log.Warn("this machine can only join a cluster that is open already", "why", err)
		}
		return nil
	}

	clients, peers := c.openURLs(p, data.Store.Auth().Enabled())
	switch {
	case data.BeginsCluster(): // as after a restore
		return refuseOpen("this machine does not start a new cluster with the data in "+c.dataDir(), slices.Concat(clients, peers))
	case c.joins():
		return c.checkNotMovedToNetwork(data, clients, peers)
	}
	return nil
}

// checkNotMovedToNetwork refuses those open URLs of a machine with Join that its cluster has not had on the network before.
func (c *Config) checkNotMovedToNetwork(data *storage.Storage, clients, peers []string) error {
	if !data.HasRun(data.MemberID) { // it joins the members that have served
		return nil
	}

	members := data.Store.Members()
	var servedAt []string
	for _, m := range members {
		servedAt = append(servedAt, m.GetClientUrls()...)
	}

	// What a single member has advertised proves nothing, because nobody had to reach it there.
	if len(members) == 1 && c.resolver != nil && !c.resolver.wasOnNetwork() {
		return refuseOpen("this member has so far run alone, and does not move to the network", slices.Concat(clients, peers))
	}

	var opened []string
	if onNetwork(c.AdvertiseClientURLs) && !onNetwork(servedAt) {
		opened = append(opened, clients...)
	}
	if onNetwork(c.InitialAdvertisePeerURLs) && !onNetwork(member.PeerURLs(members)) {
		opened = append(opened, peers...)
	}
	return refuseOpen("this member has so far listened on loopback, and does not move to the network", opened)
}

// refuseOpen returns the refusal to serve at open listen URLs, or nil if there are none.
func refuseOpen(refusal string, urls []string) error {
	if len(urls) == 0 {
		return nil
	}
	return fmt.Errorf("%w: %s: anyone who reaches %s could read and change all keys. "+
		"Run 'coordctl secret new /etc/coordd/secret', copy that file to all machines, and name it in --secret-file (COORDD_SECRET_FILE): "+
		"see docs/guides/cluster.md. With your own CA, give https URLs, --trusted-ca-file and --peer-trusted-ca-file instead. "+
		"For an open cluster, give --allow-open (COORDD_ALLOW_OPEN=true)", ErrConfig, refusal, strings.Join(urls, " or "))
}
