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
	"github.com/coordd/coordd/coordd/internal/storage/datadir"
	"github.com/coordd/coordd/coordd/internal/transport/peer"
	"github.com/coordd/coordd/proto/coordpb"
)

// A port is open if anyone on the network can read and change all keys through it. A machine needs AllowOpen to give a cluster its
// first open port. It would do so if it
//
//   - starts a new cluster, empty or restored;
//   - opens a port that was on loopback, or required a certificate, at its last start;
//   - joins or observes a cluster in which that port is not open, as the gRPC proxy does too.
//
// A cluster that is open already keeps running and growing: a refusal would turn an upgrade into an outage.

// askOpenTimeout limits how long a machine with an open port waits for one that is open too.
const askOpenTimeout = 10 * time.Second

var errNoMember = errors.New("coordd: this new machine has an open port, and no member answers whether its cluster is open too. " +
	"Start it again when a member runs, or give --allow-open (COORDD_ALLOW_OPEN=true)")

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
		if !isReachable(l) {
			continue
		}

		at, address := l.Addr().(*net.TCPAddr), l.address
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

// isReachable reports whether other machines can connect to a listener.
func isReachable(l *listener) bool {
	at, isTCP := l.Addr().(*net.TCPAddr)
	return isTCP && !at.IP.IsLoopback()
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
	return c.refuseOpen("this machine does not start a new cluster", slices.Concat(c.openURLs(p, false)))
}

// admitOpenPorts refuses data that this start would open to the network. Otherwise it records what the start exposes.
func (c *Config) admitOpenPorts(p *ports, data *storage.Storage, log *slog.Logger) error {
	if c.observes() {
		// It has no vote, and its copy may be in memory, so that nothing tells a restart from a first start.
		return c.checkClusterIsOpen(p, data, "this observer or proxy does not open its cluster to the network", ErrNoSource)
	}
	if data.Store == nil {
		// Only the search shows whether a cluster exists, and it may wait long for the other machines.
		if err := c.checkFounding(p); err != nil {
			log.Warn("this machine can only join a cluster that is open already", "why", err)
		}
		return nil
	}

	before, isKnown := data.Dir.Exposure(data.FS, data.ClusterID)
	var refusal error
	if isKnown {
		refusal = c.checkNotOpened(p, data, before)
	} else {
		refusal = c.checkFirstStart(p, data)
	}
	if refusal != nil {
		return refusal
	}

	// A repair by hand, or a start with Join before the network is up, may be on loopback. That must not forbid the next start.
	mayBeInterim := c.ForceNewCluster || c.resolver != nil
	isInterim := mayBeInterim && !slices.ContainsFunc(slices.Concat(p.clients, p.peers), isReachable)
	if isKnown && isInterim {
		return nil
	}

	clients, peers := c.openURLs(p, false)
	now := datadir.Exposure{Cluster: data.ClusterID, Client: len(clients) > 0, Peer: len(peers) > 0}
	if isKnown && now == before {
		return nil
	}
	if err := data.Dir.SaveExposure(data.FS, now); err != nil { // a full disk must not stop the start
		log.Warn("cannot record which ports of this machine are open", "error", err)
	}
	return nil
}

// checkFirstStart judges the open ports of data that have no record of their exposure.
func (c *Config) checkFirstStart(p *ports, data *storage.Storage) error {
	switch {
	case data.IsEmpty(): // it has just joined
		return c.checkClusterIsOpen(p, data, "this new machine does not open its cluster to the network", errNoMember)
	case !data.Observes() && data.BeginsCluster(): // as after a restore
		clients, peers := c.openURLs(p, data.Store.Auth().Enabled())
		return c.refuseOpen("this machine does not start a new cluster with the data in "+c.dataDir(), slices.Concat(clients, peers))
	}
	return c.checkNotOpened(p, data, c.presumeExposure(data))
}

// presumeExposure returns the exposure of a machine that has run under etcd or an earlier release. A port counts as exposed
// unless the URLs that the members have advertised show otherwise.
func (c *Config) presumeExposure(data *storage.Storage) datadir.Exposure {
	members := data.Store.Members()
	servedAt := member.ByID(members, data.MemberID).GetClientUrls()
	isUnchanged := slices.Equal(slices.Sorted(slices.Values(servedAt)), slices.Sorted(slices.Values(c.AdvertiseClientURLs)))

	switch {
	case len(servedAt) == 0: // an observer, or a member that its cluster has admitted
		return datadir.Exposure{Client: true, Peer: true}
	case !c.joins() && isUnchanged: // a container may well listen on the network, and advertise loopback
		return datadir.Exposure{Client: true, Peer: true}
	case len(members) == 1 && c.resolver != nil && !c.resolver.wasOnNetwork(): // nobody had to reach it where it advertised
		return datadir.Exposure{}
	}

	for _, m := range members {
		servedAt = slices.Concat(servedAt, m.GetClientUrls())
	}
	return datadir.Exposure{
		Client: !c.isMoreExposed(c.AdvertiseClientURLs, servedAt),
		Peer:   !c.isMoreExposed(c.InitialAdvertisePeerURLs, member.PeerURLs(members)),
	}
}

// isMoreExposed reports whether URLs are the first of a port on the network, or its first without TLS there.
func (c *Config) isMoreExposed(urls, before []string) bool {
	if onNetwork(urls) && !onNetwork(before) {
		return true
	}
	if c.AllowPlain { // the move to a secret writes https into the store, but not into the settings
		return false
	}

	plain := func(all []string) []string { return slices.DeleteFunc(slices.Clone(all), hasTLS) }
	return onNetwork(plain(urls)) && !onNetwork(plain(before))
}

// newlyOpen returns the open URLs of the ports that were not exposed before.
func (c *Config) newlyOpen(p *ports, hasUsers bool, before datadir.Exposure) []string {
	clients, peers := c.openURLs(p, hasUsers)
	if before.Client && len(clients) > 0 { // all keys are open already, and a single member needs its peer port to grow
		return nil
	}
	if before.Peer {
		return clients
	}
	return slices.Concat(clients, peers)
}

// checkNotOpened refuses an open port that this machine has not exposed before.
func (c *Config) checkNotOpened(p *ports, data *storage.Storage, before datadir.Exposure) error {
	opened := c.newlyOpen(p, data.Store.Auth().Enabled(), before)
	return c.refuseOpen("this machine has so far been on loopback or protected, and does not open its data to the network", opened)
}

// checkClusterIsOpen refuses the open ports of this machine, unless they are open on a source or a member too. It fails with
// silence if none of those answers.
func (c *Config) checkClusterIsOpen(p *ports, data *storage.Storage, refusal string, silence error) error {
	if c.refuseOpen(refusal, slices.Concat(c.openURLs(p, false))) == nil { // whatever the cluster says
		return nil
	}

	isSelf := func(m *coordpb.Member) bool { return m.GetId() == data.MemberID }
	asked := slices.Concat(member.At(data.Observe), slices.DeleteFunc(slices.Clone(data.Store.Members()), isSelf))
	if len(asked) == 0 {
		return silence
	}

	ctx, cancel := context.WithTimeout(context.Background(), askOpenTimeout)
	defer cancel()

	// The store may be empty or old, so only the others know whether there are users.
	verdict := silence
	_, err := peer.Members(ctx, p.security.peer.Dial, asked, func(answer *coordpb.MembersResponse) error {
		if answer.GetClusterId() == data.ClusterID {
			theirs := datadir.Exposure{Client: !answer.GetClientClosed(), Peer: !answer.GetPeerClosed()}
			verdict = c.refuseOpen(refusal, c.newlyOpen(p, answer.GetHasUsers(), theirs))
		}
		return verdict
	})
	if errors.Is(err, peer.ErrNoAnswer) {
		return fmt.Errorf("%w: %w", silence, err)
	}
	return err
}

// refuseOpen returns the refusal to serve at open listen URLs, or nil if there are none or they are allowed.
func (c *Config) refuseOpen(refusal string, urls []string) error {
	if len(urls) == 0 || c.AllowOpen {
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
