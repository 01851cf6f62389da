package coordd

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"net/url"
	"slices"
	"strings"
	"time"

	"github.com/coordd/coordd/coordd/internal/cluster/member"
	"github.com/coordd/coordd/coordd/internal/storage"
	"github.com/coordd/coordd/coordd/internal/transport/peer"
	"github.com/coordd/coordd/proto/coordpb"
)

// A port is open if anyone on the network can read and change all keys through it. A machine needs AllowOpen to give a cluster its
// first open port. It would do so if it
//
//   - starts a new cluster, empty or restored;
//   - moves a port from loopback to the network with Join, which listens there although no setting says so;
//   - observes a cluster that has no open port, as the gRPC proxy does too.
//
// A cluster that is open already keeps running and growing: a refusal would turn an upgrade into an outage.

// askOpenTimeout limits how long an observer with an open port waits for a machine that is open too.
const askOpenTimeout = 10 * time.Second

// openURLs returns the URLs of the open ports. Users protect only the client port, and with AllowPlain the secret protects none.
func (c *Config) openURLs(p *ports, hasUsers bool) (clients, peers []string) {
	if c.onlySecret() {
		return nil, nil
	}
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
	if c.AllowOpen {
		return nil
	}
	return c.refuseOpen("this machine does not start a new cluster", slices.Concat(c.openURLs(p, false)))
}

// admitOpenPorts refuses data that this start would open to the network.
func (c *Config) admitOpenPorts(p *ports, data *storage.Storage, log *slog.Logger) error {
	switch {
	case c.AllowOpen:
		return nil
	case c.observes():
		return c.checkObserving(p, data)
	case data.Observes(): // it has joined with Join, and may become a member
		return nil
	case data.Store == nil:
		// Only the search shows whether a cluster exists, and it may wait long for the other machines.
		if err := c.checkFounding(p); err != nil {
			log.Warn("this machine can only join a cluster that is open already", "why", err)
		}
		return nil
	}

	clients, peers := c.openURLs(p, data.Store.Auth().Enabled())
	switch {
	case data.BeginsCluster(): // as after a restore
		return c.refuseOpen("this machine does not start a new cluster with the data in "+c.dataDir(), slices.Concat(clients, peers))
	case c.joins():
		return c.checkNotMovedToNetwork(data, clients, peers)
	}
	return nil
}

// checkObserving refuses the open ports of an observer with Observe, unless a source or a member has an open port too. It does so
// at every start: the observer has no vote, and its copy may be in memory, so that nothing tells a restart from a first start.
func (c *Config) checkObserving(p *ports, data *storage.Storage) error {
	check := func(hasUsers bool) error {
		return c.refuseOpen("this observer or proxy does not open its cluster to the network", slices.Concat(c.openURLs(p, hasUsers)))
	}
	if check(false) == nil { // whatever the cluster says
		return nil
	}

	ctx, cancel := context.WithTimeout(context.Background(), askOpenTimeout)
	defer cancel()

	// The copy may be empty or old, so only the others know whether there are users.
	refusal := ErrNoSource
	asked := slices.Concat(member.At(c.Observe), data.Store.Members())
	_, err := peer.Members(ctx, p.security.peer.Dial, asked, func(answer *coordpb.MembersResponse) error {
		switch {
		case answer.GetClusterId() != data.ClusterID: // it says nothing about this cluster
		case answer.GetClosed():
			refusal = check(answer.GetHasUsers())
		default:
			return nil
		}
		return refusal
	})
	if errors.Is(err, peer.ErrNoAnswer) {
		return fmt.Errorf("%w: %w", ErrNoSource, err)
	}
	return err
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
		return c.refuseOpen("this member has so far run alone, and does not move to the network", slices.Concat(clients, peers))
	}

	var opened []string
	if onNetwork(c.AdvertiseClientURLs) && !onNetwork(servedAt) {
		opened = append(opened, clients...)
	}
	if onNetwork(c.InitialAdvertisePeerURLs) && !onNetwork(member.PeerURLs(members)) {
		opened = append(opened, peers...)
	}
	return c.refuseOpen("this member has so far listened on loopback, and does not move to the network", opened)
}

// refuseOpen returns the refusal to serve at open listen URLs, or nil if there are none.
func (c *Config) refuseOpen(refusal string, urls []string) error {
	if len(urls) == 0 {
		return nil
	}
	return fmt.Errorf("%w: %s: anyone who reaches %s could read and change all keys. %s. "+
		"For an open cluster, give --allow-open (COORDD_ALLOW_OPEN=true)", ErrConfig, refusal, strings.Join(urls, " or "), c.adviseClosing())
}

// adviseClosing says how to protect the open ports of this machine, without a final period.
func (c *Config) adviseClosing() string {
	switch {
	case c.AllowPlain:
		return "Remove --allow-plain, and write https in all URLs: that flag is only for the move of a running open cluster to a secret"
	case c.observes():
		return "Listen on loopback, or require certificates: give --cert-file, --key-file, --trusted-ca-file, and https in all URLs. " +
			"If the cluster has a secret, give --secret-file instead. See docs/reference/authentication.md#open-clusters"
	}
	return "Run 'coordctl secret new /etc/coordd/secret', copy that file to all machines, name it in --secret-file (COORDD_SECRET_FILE), " +
		"and write https in all URLs: see docs/guides/cluster.md. With your own CA, give https URLs, --trusted-ca-file and --peer-trusted-ca-file instead"
}
