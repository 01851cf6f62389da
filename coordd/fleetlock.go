package coordd

import (
	"fmt"
	"log/slog"
	"net/http"
	"slices"

	"github.com/prometheus/client_golang/prometheus"
	clientv3 "go.etcd.io/etcd/client/v3"
)

// FleetLock configures the reboot slots for clients of the FleetLock protocol. The zero value
// disables it.
type FleetLock struct {
	Enabled   bool
	Groups    []string // groups that may take slots, "*": any; empty: "default"
	TokenFile string   // accepted tokens, one per line; empty: requests need no token
	// User is the user for requests that show a token or a verified certificate, if authentication
	// is enabled. Empty: the certificate's user.
	User string

	// Open returns the handler for these settings, which uses a client of this member, and its
	// metrics. With TokenFile, the handler must use the client only for requests that show a token.
	// The program sets Open: this package may not import locksmith/fleetlock.
	Open func(FleetLock, *clientv3.Client, *slog.Logger) (http.Handler, []prometheus.Collector, error)
}

// validateFleetLock refuses settings that would have no effect.
func (c *Config) validateFleetLock() error {
	f := &c.FleetLock
	switch {
	case f.Enabled && f.Open == nil:
		return fmt.Errorf("%w: --fleet-lock: this program does not support it", ErrConfig)
	case !f.Enabled && (len(f.Groups) > 0 || f.TokenFile != "" || f.User != ""):
		return fmt.Errorf("%w: --fleet-lock-groups, --fleet-lock-token-file and --fleet-lock-user need --fleet-lock", ErrConfig)
	case f.User != "" && f.TokenFile == "" && c.hasSecret():
		return fmt.Errorf("%w: --fleet-lock-user %q acts only for requests that show a token: give --fleet-lock-token-file. "+
			"Clients with a certificate from 'coordctl credentials new' act as their own user, and need neither flag", ErrConfig, f.User)
	case f.User != "" && f.TokenFile == "" && !c.verifiesHTTPClients():
		return fmt.Errorf("%w: --fleet-lock-user %q acts only for requests that show a token or a verified certificate, and none can: "+
			"give --fleet-lock-token-file, or --client-cert-auth and an https URL for HTTP clients", ErrConfig, f.User)
	}
	return nil
}

// verifiesHTTPClients reports whether any URL that serves HTTP verifies client certificates.
func (c *Config) verifiesHTTPClients() bool {
	urls := c.ListenClientHTTPURLs
	if len(urls) == 0 {
		urls = c.ListenClientURLs
	}
	return c.ClientTLS.ClientCertAuth && slices.ContainsFunc(urls, usesTLS)
}

// fleetLock returns the handler and registers its metrics. It is nil unless FleetLock is enabled.
func (c *clients) fleetLock() (http.Handler, error) {
	f := c.cfg.FleetLock
	if !f.Enabled {
		return nil, nil
	}
	// An http URL next to an https one asks for no certificate. Without a token, such a request must not act as User.
	h, metrics, err := f.Open(f, c.rpc.InProcessWithMembers(f.User, f.TokenFile == ""), c.replica.Logger)
	if err != nil {
		return nil, fmt.Errorf("%w: --fleet-lock-groups and --fleet-lock-token-file: %w", ErrConfig, err)
	}
	c.rpc.Metrics.MustRegister(metrics...)
	return h, nil
}
