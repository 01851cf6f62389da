package coordd

import (
	"fmt"
	"log/slog"

	"github.com/coordd/coordd/coordd/internal/storage"
)

// An empty setting for the secret is usually a variable that a template has not filled, so it must not found or join an open
// cluster. But a machine that has served such a cluster keeps starting: a refusal would turn an upgrade into an outage.

// missesSecret reports whether the setting for the secret is empty, and no certificates take its place.
func (c *Config) missesSecret() bool {
	hasCertificates := c.ClientTLS.Enabled() && c.PeerTLS.verifies()
	return c.EmptySecretSetting != "" && !c.hasSecret() && !hasCertificates
}

func (c *Config) emptySecretError() error {
	return fmt.Errorf("%w: %s is empty, so this machine would serve everybody: give the file from 'coordctl secret new', or for an open cluster leave the setting out",
		ErrConfig, c.EmptySecretSetting)
}

// checkEmptySecret refuses a machine without data, before it creates some.
func (c *Config) checkEmptySecret() error {
	if !c.missesSecret() {
		return nil
	}
	switch exists, err := c.HasData(); {
	case err != nil:
		return err
	case !exists:
		return c.emptySecretError()
	}
	return nil
}

// admitEmptySecret warns of the setting. It refuses data that have never served: they may be from the backup of a protected cluster.
func (c *Config) admitEmptySecret(data *storage.Storage, log *slog.Logger) error {
	if !c.missesSecret() {
		return nil
	}
	if data.Store == nil || !data.Observes() && !data.HasRun(data.MemberID) {
		return c.emptySecretError()
	}
	log.Warn("the setting for the secret is empty; this machine starts because its cluster is open. Remove the setting, or move the cluster to a secret: see docs/guides/protect-open-cluster.md",
		"setting", c.EmptySecretSetting)
	return nil
}
