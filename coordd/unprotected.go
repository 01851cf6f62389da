package coordd

import (
	"context"
	"fmt"
	"net/netip"
	"net/url"
)

// unprotected returns a sentence for each way in which others than its users can use a member. A member that only its
// own machine reaches may be open, unless its clients need certificates.
func (c *Config) unprotected(hasUsers bool) (all []string) {
	page := "The flag --secret-file protects both ports. See docs/guides/cluster.md."
	if c.ClientTLS.Enabled() || c.PeerTLS.Enabled() {
		page = "See docs/guides/tls.md."
	}
	const finishMove = "Finish the move to the secret: 'coordctl secret status' shows the next step."
	switch {
	case c.AllowPlain && hasUsers:
		return []string{"With --allow-plain, the client port accepts passwords without TLS, and anyone who reaches the peer port can replace the whole store. " + finishMove}
	case c.AllowPlain:
		return []string{"With --allow-plain, anyone who reaches the client port or the peer port can read and change all keys. " + finishMove}
	case c.hasSecret():
		return nil
	}
	for _, address := range c.ListenClientURLs {
		u, err := url.Parse(address)
		switch {
		case err != nil || isLocal(u):
		case !hasUsers && !c.ClientTLS.guards(u):
			all = append(all, fmt.Sprintf("Anyone who reaches %s can read and change all keys: there are no users, and no certificate is needed. %s", address, page))
		case !isSecure(u):
			all = append(all, fmt.Sprintf("Passwords and keys pass %s without TLS: anyone on the way can read them. %s", address, page))
		}
	}
	for _, address := range c.ListenPeerURLs {
		u, err := url.Parse(address)
		switch {
		case err == nil && c.PeerTLS.guards(u) && c.peersAcceptClients():
			all = append(all, fmt.Sprintf("Every client with a certificate can copy and replace the whole store at %s: that port trusts the CA of the clients. "+
				"See docs/guides/tls.md#give-the-members-a-ca-of-their-own.", address))
		case err != nil || c.PeerTLS.guards(u):
		case !isLocal(u):
			all = append(all, fmt.Sprintf("Anyone who reaches %s can replace the whole store: members need no certificate. %s", address, page))
		case c.ClientTLS.verifies() && !isSocket(u):
			all = append(all, fmt.Sprintf("Every account of this machine can copy the whole store from %s: members need no certificate, but clients do. %s", address, page))
		}
	}
	return all
}

func (c *clients) unprotected() []string { return c.cfg.unprotected(c.replica.Store.Auth().Enabled()) }

// warnUnprotected logs what unprotected returns. A copy of another store has users only when it is complete.
func (c *clients) warnUnprotected(ctx context.Context) {
	if c.replica.Observes() || c.replica.Existing {
		select {
		case <-c.replica.Ready():
		case <-ctx.Done():
			return
		}
	}
	for _, why := range c.unprotected() {
		c.replica.Logger.Warn("this member is not protected", "why", why)
	}
	if c.cfg.onlySecret() && !c.replica.Store.Auth().Enabled() {
		c.replica.Logger.Info("user authentication is disabled, so only holders of the secret are served; 'coordctl credentials new' admits other clients")
	}
}

// guards reports whether callers need a certificate at a listen URL.
func (t *TLS) guards(u *url.URL) bool { return isSecure(u) && t.verifies() }

// isLocal reports whether only this machine reaches a listen URL.
func isLocal(u *url.URL) bool {
	ip, err := netip.ParseAddr(u.Hostname())
	return isSocket(u) || u.Hostname() == "localhost" || err == nil && ip.IsLoopback()
}
