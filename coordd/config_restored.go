package coordd

import (
	"fmt"
	"os"
)

// lacksTLSOfBackup reports whether the data were restored from a cluster with TLS, and this machine has neither a secret nor
// certificates. That is usually a new machine whose settings are incomplete.
func (c *Config) lacksTLSOfBackup() bool {
	if c.hasSecret() || c.ClientTLS.Enabled() || c.PeerTLS.Enabled() || c.observes() {
		return false
	}
	_, err := os.Stat(c.layout().RestoredFromTLS())
	return err == nil
}

// checkRestored refuses to serve such data to other machines. A trial restore may run on loopback.
func (c *Config) checkRestored() error {
	if !c.lacksTLSOfBackup() || len(c.unprotected(false)) == 0 {
		return nil
	}
	return fmt.Errorf("%w: the data in %s were restored from a protected cluster, but this machine would serve them without TLS: give --secret-file "+
		"(COORDD_SECRET_FILE in /etc/coordd/coordd.env), or certificates. If the secret is lost, 'coordctl secret new /etc/coordd/secret' makes another. "+
		"To run without TLS on purpose, delete %s", ErrConfig, c.dataDir(), c.layout().RestoredFromTLS())
}
