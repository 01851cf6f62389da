package coordd

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"net/netip"
	"net/url"
	"os"
	"slices"
	"strings"

	"google.golang.org/grpc"

	"github.com/coordd/coordd/coordd/datadir"
	"github.com/coordd/coordd/coordd/disk"
	"github.com/coordd/coordd/coordd/firststart"
	"github.com/coordd/coordd/coordd/httpapi"
	"github.com/coordd/coordd/coordd/member"
	"github.com/coordd/coordd/coordd/peer"
	"github.com/coordd/coordd/coordd/snap"
	"github.com/coordd/coordd/coordd/wal"
	"github.com/coordd/coordd/proto/coordpb"
)

// With Config.Join, the cluster decides what this machine does in it. A machine without data searches its cluster first:
// see package firststart. Then it is an observer, and a member while the cluster wants its vote. Each change ends the
// Server with ErrRestart, and the next Start takes the new role from the data directory.

// ErrRestart is the reason of [Server.Err] when a server with Config.Join must start again: call Stop, then Start with the
// same Config. The cluster has made the machine a member or an observer, or an observer needs a new copy.
var ErrRestart = errors.New("coordd: start again")

var errNewRole = fmt.Errorf("%w: the role of this machine in its cluster has changed", ErrRestart)

const (
	clientPort = "2379"
	peerPort   = "2380"
	// announceEvery is how many election timeouts pass between two calls of machines that wait, and of members to the
	// listed addresses. quietFor is how many a new cluster waits for such calls.
	announceEvery, quietFor = 2, 10
	// enoughVoters keep what they acknowledge when a machine is lost.
	enoughVoters = 3
)

func (c *Config) joins() bool { return len(c.Join) > 0 }

// mayVote reports whether the cluster may make this machine a member.
func (c *Config) mayVote() bool {
	return c.joins() && (!c.VoteOnlyIfListed || shareURL(c.Join, c.InitialAdvertisePeerURLs))
}

// othersListed returns the URLs of --join without those of this machine.
func (c *Config) othersListed() []string {
	return slices.DeleteFunc(slices.Clone(c.Join), func(url string) bool { return slices.Contains(c.InitialAdvertisePeerURLs, url) })
}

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

// role is what the data directory says about a machine that joins: it is new and must search its cluster, it has the copy of
// a cluster, or it is a member.
type role struct {
	isNew    bool
	observed uint64 // the cluster
}

// takeRole reads the role of this machine, and completes the settings with it.
func takeRole(cfg *Config) (r role, err error) {
	if r.observed, err = cfg.layout().Observes(disk.OS()); err != nil {
		return r, err
	}
	if r.observed != 0 {
		if cfg.Observe = cfg.othersListed(); len(cfg.Observe) == 0 {
			cfg.Observe = cfg.Join // its copy and the calls of the members name other sources
		}
		return r, nil
	}
	cfg.InitialClusterState = "existing" // until it has caught up, clients find other members
	exists, err := wal.Exists(disk.OS(), cfg.layout().Log())
	r.isNew = !exists
	return r, err
}

// openJoinedCopy opens the copy of an observer that may become a member.
func openJoinedCopy(cfg *Config, cluster uint64, log *slog.Logger) (s *storage, err error) {
	s = &storage{fs: disk.OS(), clusterID: cluster, memberID: member.RandomID()}
	defer func() {
		if err != nil {
			s.close() // err is the cause; an error from close would hide it
			s = nil
		}
	}()
	if err := s.enter(cfg); err != nil {
		return s, err
	}
	if s.snaps, err = snap.Open(s.fs, cfg.layout().Snap()); err != nil {
		return s, err
	}
	s.store, err = s.installer().OpenCopy(nil, log) // a new copy gets the members from its source
	return s, err
}

// forceCopy starts a new cluster with the copy of an observer, for a cluster whose majority cannot be recovered.
func forceCopy(cfg *Config, cluster uint64, peerTLS peer.ClientTLS, log *slog.Logger) (*storage, error) {
	s, err := openJoinedCopy(cfg, cluster, log)
	if err != nil {
		return nil, err
	}
	index, term := s.store.Applied()
	if err = errors.Join(s.checkAllGone(peerTLS, s.store.Members()), s.release()); err == nil && index == 0 {
		err = fmt.Errorf("coordd: %s has no complete copy of the cluster to continue with", cfg.dataDir())
	}
	if err == nil {
		err = cfg.layout().BecomeMember(s.fs, datadir.Identity{Cluster: cluster, Member: s.memberID}, wal.Position{Index: index, Term: term}, wal.Defaults())
	}
	if err = errors.Join(err, s.lock.Close()); err != nil {
		return nil, err
	}
	return openStorage(cfg, peerTLS)
}

// startSearch makes this machine search its cluster. Then it creates its data, and the server ends with ErrRestart.
func (s *Server) startSearch() error {
	s.storage = &storage{fs: disk.OS()}
	if err := s.storage.enter(&s.cfg); err != nil {
		return err
	}
	var err error
	if s.storage.snaps, err = snap.Open(s.storage.fs, s.cfg.layout().Snap()); err != nil {
		return err
	}
	if err := s.storage.checkNoStore(&s.cfg); err != nil {
		return err
	}
	search := firststart.New(firststart.Config{
		URLs: s.cfg.Join, TLS: s.security.peer.Client, Logger: s.log,
		Interval: announceEvery * s.cfg.ElectionTimeout, Quiet: quietFor * s.cfg.ElectionTimeout,
	})
	s.peers = grpc.NewServer(append(firststart.ServerOptions(), grpc.WaitForHandlers(true))...)
	coordpb.RegisterPeerServer(s.peers, search)
	s.peerHTTP = s.httpServer()
	s.peerHTTP.Handler = httpapi.Waiting()
	for _, l := range s.listeners.peers {
		s.serve(l, s.security.peer, nil, s.peers.Serve, s.peerHTTP.Serve)
	}
	for _, l := range s.listeners.metrics {
		s.serve(l, s.security.client, nil, nil, s.peerHTTP.Serve)
	}
	s.running.Go(func() {
		cluster, err := search.Run(s.ctx)
		if s.ctx.Err() != nil {
			return
		}
		s.peers.Stop() // from now on, this machine does not wait anymore
		if err == nil {
			err = s.settleIn(cluster)
		}
		if err == nil {
			err = errNewRole
		}
		s.failWith(err)
	})
	return nil
}

// settleIn creates the data of a machine that joins a running cluster, or founds one if that is nil.
func (s *Server) settleIn(running *coordpb.MembersResponse) error {
	layout := s.cfg.layout()
	if running == nil {
		self := &coordpb.Member{Id: member.RandomID(), Name: s.cfg.Name, PeerUrls: s.cfg.InitialAdvertisePeerURLs}
		s.log.Info("this machine starts a new cluster; the others join it", "member", fmt.Sprintf("%x", self.Id))
		if err := s.storage.installer().Found(self, snap.Position(datadir.Beginning)); err != nil {
			return err
		}
		id := datadir.Identity{Cluster: member.RandomID(), Member: self.Id}
		return datadir.CreateLog(s.storage.fs, layout.Log(), id, datadir.Beginning, wal.Defaults())
	}
	s.log.Info("this machine joins a running cluster", "cluster", fmt.Sprintf("%x", running.GetClusterId()))
	return layout.BecomeObserver(s.storage.fs, running.GetClusterId())
}

// admitted returns the ID with which the cluster has made this observer a learner; 0 if it has not. Such a learner has
// never run: a machine that lost the data of a member must not continue as that member. A copy may be too old to show that.
// So the cluster gives a learner the ID of the observer, which only this process has. 'member add' only knows the URLs.
func (s *Server) admitted() uint64 {
	for _, m := range s.storage.store.Members() {
		added := !m.GetKept() && len(m.GetClientUrls()) == 0 && shareURL(m.GetPeerUrls(), s.cfg.InitialAdvertisePeerURLs)
		if m.GetIsLearner() && (m.GetId() == s.storage.memberID || added) {
			return m.GetId()
		}
	}
	return 0
}

// awaitsVote reports whether this observer must get a vote before the cluster can lose another machine. That is known only
// with VoteOnlyIfListed: otherwise any observer may get it.
func (s *Server) awaitsVote() bool {
	if !s.cfg.observes() || !s.cfg.VoteOnlyIfListed || !s.cfg.mayVote() {
		return false
	}
	others := 0
	for _, m := range s.storage.store.Members() {
		if !m.GetIsLearner() && !shareURL(m.GetPeerUrls(), s.cfg.InitialAdvertisePeerURLs) {
			others++
		}
	}
	return others < min(enoughVoters, int(s.storage.store.VoterPolicy().GetVoters()))
}

// changeRole makes the next start take the new role.
func (s *Server) changeRole() error {
	if _, err := s.storage.store.Flush(); err != nil { // no log will have the entries of the store
		return err
	}
	layout := s.cfg.layout()
	if !s.cfg.observes() {
		return layout.BecomeObserver(s.storage.fs, s.storage.clusterID)
	}
	id := s.admitted()
	if id == 0 {
		return nil // the cluster has changed its mind
	}
	index, term := s.storage.store.Applied()
	return layout.BecomeMember(s.storage.fs, datadir.Identity{Cluster: s.storage.clusterID, Member: id}, wal.Position{Index: index, Term: term}, wal.Defaults())
}

// keepInTouch connects the machines that have lost sight of each other, until Stop.
func (s *Server) keepInTouch() {
	repeat(s.ctx, announceEvery*s.cfg.ElectionTimeout, func() bool {
		alone := s.node.Status().Leader == 0
		if s.source != nil {
			alone = s.source.ActiveSince(0).IsZero()
		}
		if alone || s.source == nil { // a fleet has many observers
			s.announce()
		}
		if alone && s.isRemoved() {
			s.refused()
		}
		return false
	})
}

// announce tells the machines at the listed addresses where the members are. Those without data could found another
// cluster, also at the address of a member. The others may know only members that have left.
func (s *Server) announce() {
	var members []string
	listed := s.cfg.othersListed()
	for _, m := range s.storage.store.Members() {
		members = append(members, m.GetPeerUrls()...)
		if s.source == nil && !s.transport.ActiveSince(m.GetId()).IsZero() {
			listed = slices.DeleteFunc(listed, func(url string) bool { return slices.Contains(m.GetPeerUrls(), url) })
		}
	}
	ctx, cancel := context.WithTimeout(s.ctx, hasRunTimeout)
	defer cancel()
	peer.Meet(ctx, s.security.peer.Client, listed, &coordpb.MembersRequest{PeerUrls: members})
}

// isRemoved asks all known machines whether the cluster has removed the ID of this one while it was away. The members that
// it knows may be lost by now, or have other IDs.
func (s *Server) isRemoved() bool {
	var machines []*coordpb.Member
	for _, url := range s.knownURLs() {
		machines = append(machines, &coordpb.Member{PeerUrls: []string{url}})
	}
	ctx, cancel := context.WithTimeout(s.ctx, hasRunTimeout)
	defer cancel()
	return peer.IsRemoved(ctx, s.self, machines)
}

// knownURLs returns the peer URLs of other machines: the members in the store, those that somebody has last announced, and
// those of --join.
func (s *Server) knownURLs() []string {
	urls := slices.Clone(s.cfg.Join)
	if told := s.told.Load(); told != nil {
		urls = append(urls, *told...)
	}
	for _, m := range s.storage.store.Members() {
		urls = append(urls, m.GetPeerUrls()...)
	}
	slices.Sort(urls)
	return slices.DeleteFunc(slices.Compact(urls), func(url string) bool {
		return s.cfg.joins() && slices.Contains(s.cfg.InitialAdvertisePeerURLs, url)
	})
}

// awaitFormed waits until a new cluster has enough voters to keep what it acknowledges when a machine is lost: three, if so
// many machines are listed.
func (s *Server) awaitFormed() {
	store := s.storage.store
	if len(s.cfg.Join) < enoughVoters {
		return
	}
	for logged := false; ; logged = true {
		changed := store.Changed()
		voters := len(store.ConfState().GetVoters())
		if voters >= min(enoughVoters, int(store.VoterPolicy().GetVoters())) || store.Revision() > 1 {
			return
		}
		if !logged {
			s.log.Info("the new cluster serves clients when three machines vote", "voters", voters)
		}
		select {
		case <-changed:
		case <-s.ctx.Done():
			return
		}
	}
}
