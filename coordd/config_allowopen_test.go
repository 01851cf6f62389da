package coordd

import (
	"errors"
	"net"
	"net/netip"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/coordd/coordd/coordd/certs/certtest"
	"github.com/coordd/coordd/coordd/datatool"
	"github.com/coordd/coordd/coordd/internal/cluster/member"
	"github.com/coordd/coordd/coordd/secret"
)

// networkListener listens on loopback, but claims to have an address on the network.
type networkListener struct {
	net.Listener
	address net.Addr
}

func (l networkListener) Addr() net.Addr { return l.address }

// withNetworkPorts returns cfg with sockets of these names that seem to be on the network. They last for one start.
func withNetworkPorts(t *testing.T, cfg Config, names ...string) Config {
	t.Helper()
	for i, name := range names {
		address := "127.0.0.1:0"
		if name == "peer" {
			_, address, _ = strings.Cut(cfg.ListenPeerURLs[0], "://")
		}
		l, err := net.Listen("tcp", address)
		if err != nil {
			t.Fatal(err)
		}
		claimed := netip.AddrPortFrom(netip.MustParseAddr("192.0.2.1"), uint16(2379+i))
		cfg.Sockets = append(cfg.Sockets, Socket{Name: name, Listener: networkListener{l, net.TCPAddrFromAddrPort(claimed)}})
	}
	return cfg
}

// wantOpenRefused checks that a start fails because of an open port, and names the ways to continue.
func wantOpenRefused(t *testing.T, cfg Config) {
	t.Helper()
	advice := "COORDD_SECRET_FILE"
	if cfg.AllowPlain {
		advice = "Remove --allow-plain"
	}
	wantPortRefused(t, cfg, "does not start a new cluster", advice)
}

func wantPortRefused(t *testing.T, cfg Config, refusal, advice string) {
	t.Helper()
	s, err := Start(cfg, quiet)
	if err == nil {
		s.Stop()
	}
	if !errors.Is(err, ErrConfig) {
		t.Fatalf("Start: %v, want a refusal", err)
	}
	for _, want := range []string{refusal, "://192.0.2.1:2379", advice, "COORDD_ALLOW_OPEN"} {
		if !strings.Contains(err.Error(), want) {
			t.Errorf("the refusal lacks %q: %v", want, err)
		}
	}
}

// moving returns cfg as in the first step of the move to a secret.
func moving(cfg Config, secretFile string) Config {
	cfg.SecretFile, cfg.AllowPlain = secretFile, true
	return cfg
}

// serveAndStop runs a member until it is ready.
func serveAndStop(t *testing.T, cfg Config) {
	t.Helper()
	s, err := Start(cfg, quiet)
	if err != nil {
		t.Fatal(err)
	}
	defer s.Stop()

	select {
	case <-s.Ready():
	case <-time.After(time.Minute):
		t.Fatal("the member is not ready after a minute")
	}
}

func TestWhichSettingsMayFoundACluster(t *testing.T) {
	dir := t.TempDir()
	ca := certtest.NewCA(t, dir, "ca")
	own := ca.Issue(t, dir, "member", "member", nil)
	offered := TLS{CertFile: own.CertFile, KeyFile: own.KeyFile}
	required := TLS{CertFile: own.CertFile, KeyFile: own.KeyFile, TrustedCAFile: ca.File}
	secure, file := []string{"https://127.0.0.1:0"}, secretFile(t, secret.New())

	for name, c := range map[string]struct {
		onNetwork string // the port
		edit      func(*Config)
		isRefused bool
	}{
		"open to clients":        {"client", func(*Config) {}, true},
		"open to peers":          {"peer", func(*Config) {}, true},
		"open to HTTP":           {"client-http", func(c *Config) { c.ListenClientHTTPURLs = []string{freeURL(t)} }, true},
		"a list of members":      {"client", func(c *Config) { c.InitialCluster = "a=" + c.ListenPeerURLs[0] + ",b=" + freeURL(t) }, true},
		"clients need no proof":  {"client", func(c *Config) { c.ListenClientURLs, c.ClientTLS = secure, offered }, true},
		"members need no proof":  {"peer", func(c *Config) { c.ListenPeerURLs, c.PeerTLS = secure, TLS{Auto: true} }, true},
		"a port that has no TLS": {"client", func(c *Config) { c.ClientTLS = required }, true},
		"--allow-plain":          {"client", func(c *Config) { *c = moving(*c, file) }, true},

		"--allow-plain --allow-open": {"client", func(c *Config) { *c = moving(*c, file); c.AllowOpen = true }, false},
		"--allow-open":               {"client", func(c *Config) { c.AllowOpen = true }, false},
		"only metrics":               {"metrics", func(c *Config) { c.ListenMetricsURLs = []string{freeURL(t)} }, false},
		"certificates of clients":    {"client", func(c *Config) { c.ListenClientURLs, c.ClientTLS = secure, required }, false},
		"certificates of members":    {"peer", func(c *Config) { c.ListenPeerURLs, c.PeerTLS = secure, required }, false},
		"a secret":                   {"client", func(c *Config) { *c = withSecret(t, *c, secret.New()) }, false},
	} {
		t.Run(name, func(t *testing.T) {
			cfg := machine(t, "a")
			c.edit(&cfg)
			if !c.isRefused {
				serveAndStop(t, withNetworkPorts(t, cfg, c.onNetwork))
				return
			}

			wantOpenRefused(t, withNetworkPorts(t, cfg, c.onNetwork))
			if exists, err := cfg.HasData(); exists || err != nil {
				t.Errorf("the refused start has left data: %t, %v", exists, err)
			}
		})
	}
}

func TestRestoredClusterIsNotOpenByAccident(t *testing.T) {
	source, restored := machine(t, "source"), machine(t, "restored")
	serveAndStop(t, source)
	err := datatool.Restore(datatool.RestoreConfig{Snapshot: source.layout().Store(), SkipHashCheck: true, DataDir: restored.DataDir,
		Name: restored.Name, InitialAdvertisePeerURLs: restored.InitialAdvertisePeerURLs, InitialCluster: restored.initialCluster()})
	if err != nil {
		t.Fatal(err)
	}

	forced, allowed := restored, restored
	forced.ForceNewCluster, allowed.AllowOpen = true, true
	wantOpenRefused(t, withNetworkPorts(t, restored, "client"))
	wantOpenRefused(t, withNetworkPorts(t, forced, "client"))
	wantOpenRefused(t, withNetworkPorts(t, moving(restored, secretFile(t, secret.New())), "client"))
	wantOpenRefused(t, withNetworkPorts(t, restored, "peer")) // a refused start is no precedent

	serveAndStop(t, withNetworkPorts(t, allowed, "client", "peer"))
	serveAndStop(t, withNetworkPorts(t, restored, "client", "peer"))
}

// TestOpenClusterRestartsAndGrows gives AllowOpen only to the members that found the cluster.
func TestOpenClusterRestartsAndGrows(t *testing.T) {
	a, b, late, added := machine(t, "a"), machine(t, "b"), machine(t, "late"), machine(t, "added")
	list := "a=" + a.ListenPeerURLs[0] + ",b=" + b.ListenPeerURLs[0] + ",late=" + late.ListenPeerURLs[0]
	a.InitialCluster, b.InitialCluster, late.InitialCluster = list, list, list
	added.InitialCluster, added.InitialClusterState = list+",added="+added.ListenPeerURLs[0], "existing"

	c := &trio{cfgs: [3]Config{a, b, late}}
	for i := range c.cfgs {
		t.Cleanup(func() { c.stop(i) })
	}
	for i := range 2 {
		c.cfgs[i].AllowOpen, c.cfgs[i].StrictReconfigCheck = true, false
		c.cfgs[i] = withNetworkPorts(t, c.cfgs[i], "peer")
		c.start(t, i)
	}
	c.awaitReady(t, 0)
	c.awaitReady(t, 1)

	c.cfgs[2] = withNetworkPorts(t, late, "peer")
	c.start(t, 2)
	c.awaitReady(t, 2)

	if _, err := connectTo(t, c.servers[0]).MemberAddAsLearner(t.Context(), added.ListenPeerURLs); err != nil {
		t.Fatal(err)
	}
	serveAndStop(t, withNetworkPorts(t, added, "peer"))

	c.stop(1)
	serveAndStop(t, withNetworkPorts(t, b, "peer"))
}

func TestLaterStartOpensNoPort(t *testing.T) {
	dir := t.TempDir()
	ca := certtest.NewCA(t, dir, "ca")
	own := ca.Issue(t, dir, "member", "member", nil)

	// Each of these is a start with these ports on the network.
	plain := func(ports ...string) func(*testing.T, Config) Config {
		return func(t *testing.T, c Config) Config { return withNetworkPorts(t, c, ports...) }
	}
	allowed := func(ports ...string) func(*testing.T, Config) Config {
		return func(t *testing.T, c Config) Config { c.AllowOpen = true; return withNetworkPorts(t, c, ports...) }
	}
	certified := func(t *testing.T, c Config) Config {
		c.ListenClientURLs = []string{"https://127.0.0.1:0"}
		c.ClientTLS = TLS{CertFile: own.CertFile, KeyFile: own.KeyFile, TrustedCAFile: ca.File}
		return withNetworkPorts(t, c, "client")
	}
	forced := func(_ *testing.T, c Config) Config { c.ForceNewCluster = true; return c }
	upgraded := func(t *testing.T, c Config) Config {
		check(t, os.Remove(filepath.Join(c.layout().Member(), "exposure")))
		return withNetworkPorts(t, c, "client", "peer")
	}
	advertising := func(url string, start func(*testing.T, Config) Config) func(*testing.T, Config) Config {
		return func(t *testing.T, c Config) Config { c.AdvertiseClientURLs = []string{url}; return start(t, c) }
	}
	const withTLS, withoutTLS = "https://192.0.2.1:2379", "http://192.0.2.1:2379"
	type starts = []func(*testing.T, Config) Config

	for name, c := range map[string]struct {
		starts        starts
		hasUsers      bool
		isLastRefused bool
	}{
		"the client port leaves loopback": {starts{plain(), plain("client")}, false, true},
		"the peer port leaves loopback":   {starts{plain(), plain("peer")}, false, true},
		"it has returned to loopback":     {starts{allowed("client"), plain(), plain("client")}, false, true},
		"its first start was forced":      {starts{forced, plain("client")}, false, true},
		"certificates are dropped":        {starts{certified, plain("client")}, false, true},
		"it was open before it had them":  {starts{allowed("client"), certified, plain("client")}, false, true},
		"only the peer port was open":     {starts{allowed("peer"), plain("client", "peer")}, false, true},
		"users, but the peer port":        {starts{plain("client"), plain("peer", "client")}, true, true},
		"an upgrade that leaves loopback": {starts{plain(), advertising(withoutTLS, upgraded)}, false, true},
		"an upgrade that drops TLS":       {starts{advertising(withTLS, certified), advertising(withoutTLS, upgraded)}, false, true},

		"an upgrade with a new name": {starts{advertising(withoutTLS, allowed("client")), advertising("http://a.example:2379", upgraded)}, false, false},
		"--allow-open, once":         {starts{plain(), allowed("client"), plain("client")}, false, false},
		"a repair on loopback":       {starts{allowed("client", "peer"), forced, plain("client", "peer")}, false, false},
		"an open member grows":       {starts{allowed("client"), plain("client", "peer")}, false, false},
		"users":                      {starts{plain("client")}, true, false},
		"data of an earlier release": {starts{plain(), upgraded, plain("client", "peer")}, false, false},
	} {
		t.Run(name, func(t *testing.T) {
			cfg := machine(t, "a")
			if c.hasUsers {
				enableUsers(t, cfg)
			}
			for i, start := range c.starts {
				if c.isLastRefused && i == len(c.starts)-1 {
					wantPortRefused(t, start(t, cfg), "does not open its data", "COORDD_SECRET_FILE")
					return
				}
				serveAndStop(t, start(t, cfg))
			}
		})
	}
}

func TestAddedMemberDoesNotOpenItsCluster(t *testing.T) {
	a, added := machine(t, "a"), machine(t, "added")
	a.StrictReconfigCheck = false
	s, _ := serveUntilCleanup(t, a)
	_, err := connectTo(t, s).MemberAddAsLearner(t.Context(), added.ListenPeerURLs)
	check(t, err)
	added.InitialCluster, added.InitialClusterState = "a="+a.ListenPeerURLs[0]+",added="+added.ListenPeerURLs[0], "existing"

	for range 2 { // a refused start is no precedent
		wantPortRefused(t, withNetworkPorts(t, added, "client"), "does not open its cluster", "COORDD_SECRET_FILE")
	}
	serveAndStop(t, added)
}

func TestOpenClusterMovesToASecretAndGrowsMeanwhile(t *testing.T) {
	a, added, observer, file := machine(t, "a"), machine(t, "added"), machine(t, "o"), secretFile(t, secret.New())
	a.StrictReconfigCheck = false
	founder := a
	founder.AllowOpen = true
	serveAndStop(t, withNetworkPorts(t, founder, "peer"))

	s, _ := serveUntilCleanup(t, withNetworkPorts(t, moving(a, file), "peer"))
	observer.Observe = a.ListenPeerURLs
	serveAndStop(t, withNetworkPorts(t, moving(observer, file), "peer"))

	_, err := connectTo(t, s).MemberAddAsLearner(t.Context(), added.ListenPeerURLs)
	check(t, err)
	added.InitialCluster, added.InitialClusterState = "a="+a.ListenPeerURLs[0]+",added="+added.ListenPeerURLs[0], "existing"
	serveAndStop(t, withNetworkPorts(t, moving(added, file), "peer"))
}

func TestObserverDoesNotOpenItsCluster(t *testing.T) {
	dir := t.TempDir()
	ca := certtest.NewCA(t, dir, "ca")
	own := ca.Issue(t, dir, "member", "member", nil)
	required := TLS{CertFile: own.CertFile, KeyFile: own.KeyFile, TrustedCAFile: ca.File}
	line := secret.New()

	certifyClients := func(c *Config) { c.ListenClientURLs, c.ClientTLS = []string{"https://127.0.0.1:0"}, required }
	certifyPeers := func(c *Config) {
		c.ListenPeerURLs, c.PeerTLS = member.AllWithTLS(c.ListenPeerURLs), required
		c.InitialAdvertisePeerURLs = c.ListenPeerURLs
	}
	certify := func(c *Config) { certifyClients(c); certifyPeers(c) }
	giveSecret := func(c *Config) { *c = withSecret(t, *c, line) }
	allowPlain := func(c *Config) { giveSecret(c); c.AllowPlain = true }
	keep := func(*Config) {}

	for name, c := range map[string]struct {
		member, observer     func(*Config)
		ofMember, ofObserver string // the ports on the network
		hasUsers             bool
		advice               string // of the refusal, if there is one
	}{
		"certificates":               {certify, certifyPeers, "client peer", "client", false, "--trusted-ca-file"},
		"only the peer port is open": {certifyClients, keep, "client peer", "client", false, "--trusted-ca-file"},
		"a cluster on loopback":      {keep, keep, "", "client", false, "Listen on loopback"},
		"--allow-plain":              {giveSecret, allowPlain, "client peer", "client", false, "Remove --allow-plain"},
		"users, but the peer port":   {keep, keep, "client", "peer", true, "--trusted-ca-file"},

		"--allow-open":              {certify, func(c *Config) { certifyPeers(c); c.AllowOpen = true }, "client peer", "client", false, ""},
		"an observer on loopback":   {certify, certifyPeers, "client peer", "", false, ""},
		"certificates of its own":   {certify, certify, "client peer", "client peer", false, ""},
		"a secret":                  {giveSecret, giveSecret, "client peer", "client peer", false, ""},
		"users":                     {certifyPeers, certifyPeers, "client peer", "client", true, ""},
		"a cluster open to clients": {certifyPeers, certifyPeers, "client peer", "client", false, ""},
		"a cluster open to peers":   {certifyClients, certifyClients, "client peer", "client peer", false, ""},
	} {
		t.Run(name, func(t *testing.T) {
			source, observer := machine(t, "a"), machine(t, "o")
			c.member(&source)
			c.observer(&observer)
			source.AllowOpen, observer.Observe = true, source.ListenPeerURLs
			if c.hasUsers {
				enableUsers(t, source)
			}
			serveUntilCleanup(t, withNetworkPorts(t, source, strings.Fields(c.ofMember)...))

			onNetwork := strings.Fields(c.ofObserver)
			if c.advice == "" {
				serveAndStop(t, withNetworkPorts(t, observer, onNetwork...))
				return
			}

			const refusal = "does not open its cluster"
			wantPortRefused(t, withNetworkPorts(t, observer, onNetwork...), refusal, c.advice)
			serveAndStop(t, observer) // on loopback; the copy that it leaves is no precedent
			wantPortRefused(t, withNetworkPorts(t, observer, onNetwork...), refusal, c.advice)
		})
	}
}

// enableUsers runs a member for that purpose. A client could not reach it at the address that withNetworkPorts claims.
func enableUsers(t *testing.T, cfg Config) {
	t.Helper()
	cfg.BcryptCost = 4
	s, stop := serveUntilCleanup(t, cfg)
	defer stop()
	client := connectTo(t, s)
	defer client.Close()

	_, err := client.UserAdd(t.Context(), "root", "password")
	check(t, err)
	_, err = client.UserGrantRole(t.Context(), "root", "root")
	check(t, err)
	_, err = client.AuthEnable(t.Context())
	check(t, err)
}
