package coordd

import (
	"errors"
	"net"
	"net/netip"
	"strings"
	"testing"
	"time"

	"github.com/coordd/coordd/coordd/certs/certtest"
	"github.com/coordd/coordd/coordd/datatool"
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
	s, err := Start(cfg, quiet)
	if err == nil {
		s.Stop()
	}
	if !errors.Is(err, ErrConfig) {
		t.Fatalf("Start: %v, want a refusal", err)
	}
	for _, want := range []string{"does not start a new cluster", "://192.0.2.1:2379", "COORDD_SECRET_FILE", "COORDD_ALLOW_OPEN"} {
		if !strings.Contains(err.Error(), want) {
			t.Errorf("the refusal lacks %q: %v", want, err)
		}
	}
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
	secure := []string{"https://127.0.0.1:0"}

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

		"--allow-open":            {"client", func(c *Config) { c.AllowOpen = true }, false},
		"only metrics":            {"metrics", func(c *Config) { c.ListenMetricsURLs = []string{freeURL(t)} }, false},
		"certificates of clients": {"client", func(c *Config) { c.ListenClientURLs, c.ClientTLS = secure, required }, false},
		"certificates of members": {"peer", func(c *Config) { c.ListenPeerURLs, c.PeerTLS = secure, required }, false},
		"a secret":                {"client", func(c *Config) { *c = withSecret(t, *c, secret.New()) }, false},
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
