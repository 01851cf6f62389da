package coordd

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"os/user"
	"strconv"
	"syscall"

	"github.com/coordd/coordd/coordd/internal/cluster/member"
	"github.com/coordd/coordd/recipes/input"
)

func (c *Config) hasSecret() bool { return c.SecretFile != "" }

// onlySecret reports whether the ports serve nobody without TLS, and no stranger while users are off.
func (c *Config) onlySecret() bool { return c.hasSecret() && !c.AllowPlain }

// startsSwitched reports whether the machine calls the others only with TLS from its start.
func (c *Config) startsSwitched() bool { return c.onlySecret() || c.protected }

// scheme returns that of the URLs which the settings leave out.
func (c *Config) scheme(t *TLS) string {
	if c.onlySecret() || t.Enabled() {
		return "https"
	}
	return "http"
}

// validateSecret refuses settings that would have no effect with the secret, or would leave a port open.
func (c *Config) validateSecret() error {
	client, peer := &c.ClientTLS, &c.PeerTLS
	switch {
	case !c.hasSecret() && c.AllowPlain:
		return fmt.Errorf("%w: --allow-plain needs --secret-file: it is for the move of an open cluster to a secret", ErrConfig)
	case !c.hasSecret():
		return nil
	case peer.Enabled() || peer.checksOthers() || peer.KeyFile+peer.ClientCertFile+peer.ClientKeyFile != "" || peer.SkipClientSANVerify || peer.TrustAnyServer:
		return fmt.Errorf("%w: --secret-file makes the certificates of members, so it does not go with --peer-cert-file, --peer-auto-tls "+
			"or the other --peer-* flags for TLS. %s", ErrConfig, keepCertificates)
	case client.Auto:
		return fmt.Errorf("%w: --secret-file makes the certificate for clients, so it does not go with --auto-tls. %s", ErrConfig, keepCertificates)
	case client.checksOthers():
		return fmt.Errorf("%w: with --secret-file, clients get passwords and certificates from 'coordctl credentials new', so it does not go with "+
			"--trusted-ca-file, --client-cert-auth, --client-crl-file or --client-cert-allowed-hostname. %s", ErrConfig, keepCertificates)
	case c.TLSMaxVersion == "TLS1.2":
		return fmt.Errorf("%w: --tls-max-version TLS1.2: with --secret-file, members use TLS1.3", ErrConfig)
	case c.AllowPlain:
		return nil
	}
	return c.refusePlainURLs()
}

func (c *Config) refusePlainURLs() error {
	for _, l := range []struct {
		flag string
		urls []string
	}{
		{"join", c.Join}, {"observe", c.Observe},
		{"listen-client-urls", c.ListenClientURLs}, {"listen-client-http-urls", c.ListenClientHTTPURLs},
		{"advertise-client-urls", c.AdvertiseClientURLs},
		{"listen-peer-urls", c.ListenPeerURLs}, {"initial-advertise-peer-urls", c.InitialAdvertisePeerURLs},
	} {
		for _, s := range l.urls {
			if secure := member.WithTLS(s); secure != s {
				return fmt.Errorf("%w: --%s %s has no TLS: with --secret-file, write %s. %s", ErrConfig, l.flag, s, secure, c.adviseMove())
			}
		}
	}
	return nil
}

// settleProtected refuses to open the ports of a machine whose cluster uses a secret, only because a setting was lost. It
// notes whether the data directory has that mark.
func (c *Config) settleProtected() error {
	_, err := os.Stat(c.layout().Protected(c.observes()))
	switch {
	case c.inMemory(), errors.Is(err, fs.ErrNotExist), errors.Is(err, syscall.ENOTDIR):
		return nil
	case err != nil:
		return c.layout().AdviseAccess(fmt.Errorf("coordd: --data-dir %s: %w", c.dataDir(), err))
	}
	c.protected = true
	if !c.hasSecret() {
		return fmt.Errorf("%w: the data in %s belongs to a cluster that is protected by a secret: give --secret-file again. To run without it on purpose, delete %s",
			ErrConfig, c.dataDir(), c.layout().Protected(c.observes()))
	}
	c.InitialAdvertisePeerURLs = member.AllWithTLS(c.InitialAdvertisePeerURLs) // with AllowPlain, they may lack it
	return nil
}

// secretFileError says what to do about a secret file that cannot be used.
func (c *Config) secretFileError(err error) error {
	switch {
	case errors.Is(err, fs.ErrNotExist):
		return fmt.Errorf("%w: --secret-file: %w; copy it from another machine of the cluster, or for a new cluster run 'coordctl secret new %s' on one",
			ErrConfig, err, input.ShellWord(c.SecretFile))
	case errors.Is(err, fs.ErrPermission):
		group := strconv.Itoa(os.Getgid())
		if g, err := user.LookupGroupId(group); err == nil {
			group = g.Name
		}
		return fmt.Errorf("%w: --secret-file: %w; run 'chgrp %s %s' and 'chmod 640 %[4]s'. If a container mounts it, set fsGroup (Kubernetes) or gid (Docker) to %d, with the mode 0440",
			ErrConfig, err, input.ShellWord(group), input.ShellWord(c.SecretFile), os.Getgid())
	}
	return fmt.Errorf("%w: --secret-file: %w", ErrConfig, err)
}
