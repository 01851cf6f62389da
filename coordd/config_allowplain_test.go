package coordd

import (
	"errors"
	"io/fs"
	"maps"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/coordd/coordd/coordd/internal/cluster/member"
	"github.com/coordd/coordd/coordd/internal/storage/datadir"
	"github.com/coordd/coordd/coordd/secret"
	"github.com/coordd/coordd/e2e/testenv"
)

// pairOf returns the settings of a cluster of two members.
func pairOf(t *testing.T, edit func(*Config)) []Config {
	t.Helper()
	pair := []Config{machine(t, "a"), machine(t, "b")}
	for i := range pair {
		edit(&pair[i])
	}
	for i := range pair {
		pair[i].InitialCluster = "a=" + pair[0].ListenPeerURLs[0] + ",b=" + pair[1].ListenPeerURLs[0]
	}
	return pair
}

// runPair starts both members, calls use with the first one when they are ready, and stops them.
func runPair(t *testing.T, pair []Config, use func(*Server)) {
	t.Helper()
	second, err := Start(pair[1], quiet)
	check(t, err)
	defer second.Stop()
	first, stop := serveUntilCleanup(t, pair[0])
	defer stop()
	soon(t, "both have run", func() bool { return second.storage.HasRun(second.storage.MemberID) })
	use(first)
}

func modificationTimes(t *testing.T, dir string) map[string]time.Time {
	t.Helper()
	times := map[string]time.Time{}
	check(t, filepath.Walk(dir, func(path string, info fs.FileInfo, err error) error {
		if err == nil {
			times[path] = info.ModTime()
		}
		return err
	}))
	return times
}

func TestAllowPlainOpensNoClusterWithCertificates(t *testing.T) {
	t.Parallel()
	pair := pairOf(t, func(c *Config) {
		c.PeerTLS.Auto = true
		c.ListenPeerURLs = member.AllWithTLS(c.ListenPeerURLs)
		c.InitialAdvertisePeerURLs = c.ListenPeerURLs
	})
	runPair(t, pair, func(*Server) {})
	line := secret.New()
	closed := []Config{withSecret(t, pair[0], line), withSecret(t, pair[1], line)}
	closed[0].PeerTLS = TLS{}
	closed[1].PeerTLS = TLS{}

	alone, err := Start(closed[0], quiet) // an attempt that reaches nobody must not count as having had a secret
	check(t, err)
	alone.Stop()

	before := modificationTimes(t, pair[0].DataDir)
	for name, edit := range map[string]func(*Config){
		"with the flags for members": func(c *Config) { c.PeerTLS.Auto = true },
		"with the flags for clients": func(c *Config) { c.ClientTLS.ClientCertAuth = true },
		"without these flags":        func(*Config) {},
		"with http":                  func(c *Config) { c.InitialAdvertisePeerURLs = []string{freeURL(t)} },
		"forced":                     func(c *Config) { c.ForceNewCluster = true },
	} {
		cfg := closed[0]
		cfg.AllowPlain = true
		edit(&cfg)
		s, err := Start(cfg, quiet)
		if err == nil {
			s.Stop()
		}
		if !errors.Is(err, ErrConfig) || !strings.Contains(err.Error(), leaveCertificatesPage) {
			t.Errorf("%s: %v, want a refusal that names the page", name, err)
		}
	}
	if !maps.Equal(before, modificationTimes(t, pair[0].DataDir)) {
		t.Error("a refused start has written to the data directory")
	}

	runPair(t, pair, func(*Server) {})
	runPair(t, closed, func(*Server) { // as the page says
		soon(t, "the member needs the secret", func() bool {
			_, err := os.Stat(closed[0].layout().Protected(false))
			return err == nil
		})
	})
}

func TestInterruptedSwitchContinues(t *testing.T) {
	t.Parallel()
	file := secretFile(t, secret.New())
	pair := pairOf(t, func(c *Config) {
		c.SecretFile = file
		c.AllowPlain = true
	})
	switchMember := func(s *Server, at int) {
		m := s.storage.Store.Members()[at]
		_, err := connectTo(t, s).MemberUpdate(t.Context(), m.GetId(), member.AllWithTLS(m.GetPeerUrls()))
		check(t, err)
	}
	awaitSwitch := func(s *Server) { soon(t, "the switch", func() bool { return s.replica.Secret().GetSwitched() }) }
	runPair(t, pair, func(s *Server) { switchMember(s, 0) })

	check(t, os.Remove(pair[0].layout().NotePath(datadir.MovesToSecret))) // as under an earlier release
	runPair(t, pair, func(s *Server) {
		switchMember(s, 1)
		awaitSwitch(s)
	})

	check(t, os.Remove(pair[0].layout().Protected(false))) // as after a crash just before the end
	runPair(t, pair, awaitSwitch)
}

func TestErasedMemberIsRebuiltDuringTheMove(t *testing.T) {
	testenv.Long(t)
	t.Parallel()
	c := startTrio(t)
	c.put(t, 0, "kept")
	file := secretFile(t, secret.New())
	for i := range c.cfgs {
		c.stop(i)
		c.cfgs[i].SecretFile = file
		c.cfgs[i].AllowPlain = true
		c.start(t, i)
		c.awaitReady(t, i)
	}
	client := connectTo(t, c.servers[0])
	for _, m := range c.servers[0].storage.Store.Members() {
		soon(t, "the switch of "+m.GetName(), func() bool {
			_, err := client.MemberUpdate(t.Context(), m.GetId(), member.AllWithTLS(m.GetPeerUrls()))
			return err == nil
		})
	}
	c.stop(1)
	check(t, os.RemoveAll(c.cfgs[1].DataDir))
	check(t, Rebuild(t.Context(), c.cfgs[1], quiet))
	c.start(t, 1)
	awaitVoter(t, c.servers[1])
	c.checkHas(t, 1, "kept")
}
