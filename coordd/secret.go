package coordd

import (
	"crypto/tls"
	"fmt"
	"net"
	"slices"
	"time"

	"github.com/coordd/coordd/coordd/internal/cluster/identity"
	"github.com/coordd/coordd/coordd/internal/cluster/member"
	"github.com/coordd/coordd/coordd/internal/transport/clientconn"
	"github.com/coordd/coordd/coordd/internal/transport/tlsconfig"
	"github.com/coordd/coordd/kvcore/auth"
	"github.com/coordd/coordd/proto/coordpb"
	"github.com/coordd/coordd/proto/coordv1"
	"github.com/coordd/coordd/recipes/retry"
)

// A machine with a secret is in one of three states. It never returns to an earlier one by itself.
//
//	                        serves            calls other machines   starts without the secret
//	AllowPlain              everybody         as their URLs say      yes
//	AllowPlain, switched    everybody         with TLS               no
//	neither                 only with TLS     with TLS               no, once it has reached its cluster
//
// The member records carry the switch: 'coordctl secret switch' gives one after the other https, when all machines have the secret.

const (
	// recheckInterval is the time until a change of the secret or of a CA file closes connections.
	recheckInterval = time.Second
	// plainMemory is for how many election timeouts a client without TLS, or with an old certificate, stays listed after its
	// last connection.
	plainMemory = 30
)

// recheck follows the files of TLS, and the users of certificates, until Stop.
func (s *Server) recheck(cfg *Config) {
	for p := s.ports; retry.Sleep(s.ctx, min(recheckInterval, cfg.ElectionTimeout)); {
		required := p.security.peer.RequiresTLS()
		p.security.peer.Recheck(clientconn.IsClosed)
		p.switched.Store(required) // Recheck has closed the last connections without TLS
		if p.security.client != nil {
			p.security.client.Recheck(clientconn.IsClosed)
			p.security.client.CloseRevoked(time.Now(), s.isRevoked)
		}
		p.plainClients.Update(time.Now(), plainMemory*cfg.ElectionTimeout)
	}
}

// followSwitch marks this machine now if it can, so that no client is served before, and otherwise in the background.
func (s *Server) followSwitch(cfg *Config) error {
	members := s.storage.Store.Members()
	// Such a machine may be the only one with the secret. Until it has reached the others, it can return to its certificates.
	leavesCertificates := cfg.leavesCertificates(members) && len(members) > 1 && s.storage.HasRun(s.storage.MemberID)
	switch {
	case !cfg.hasSecret() || cfg.protected:
		return nil
	case leavesCertificates:
		s.log.Warn("the members have used certificates of their own, and this machine talks only to those with the secret; see " + leaveCertificatesPage)
	case allUseTLS(members):
		return s.markProtected(cfg)
	case cfg.onlySecret() && len(members) > 1: // a sole member, as after a restore, has nobody to call
		s.log.Warn("the members have peer URLs without TLS, and this machine talks only to those with the secret; " + adviseMoveOf(members))
	}
	s.running.Go(func() { s.awaitSwitch(cfg, leavesCertificates) })
	return nil
}

// adviseMoveOf says how members without TLS between them get a secret.
func adviseMoveOf(members []*coordpb.Member) string {
	if slices.ContainsFunc(members, func(m *coordpb.Member) bool { return slices.ContainsFunc(m.GetClientUrls(), hasTLS) }) {
		return "see " + leaveCertificatesPage
	}
	return "to move a running cluster, give --allow-plain too"
}

// awaitSwitch marks this machine as protected when its cluster uses the secret. After certificates, https does not show that.
func (s *Server) awaitSwitch(cfg *Config, leavesCertificates bool) {
	var ready <-chan struct{}
	if cfg.onlySecret() { // records with http may be those of a backup, or of a cluster that was stopped for the move
		ready = s.replica.Ready()
	}
	for reached := false; !reached; {
		changed := s.storage.Store.Changed()
		if !leavesCertificates && allUseTLS(s.storage.Store.Members()) {
			break
		}
		select {
		case <-changed:
		case <-ready:
			reached = true
		case <-s.ctx.Done():
			return
		}
	}
	if err := s.markProtected(cfg); err != nil {
		s.fail(err)
	}
}

func (s *Server) markProtected(cfg *Config) error {
	if !cfg.inMemory() {
		if err := s.storage.Dir.MarkProtected(s.storage.FS, cfg.observes()); err != nil {
			return fmt.Errorf("coordd: note that the cluster uses a secret: %w", err)
		}
	}
	s.ports.security.peer.RequireTLS()
	s.log.Info("the cluster uses the secret; from now on, this machine needs it, and calls the others only with TLS")
	return nil
}

// allUseTLS reports whether there are members, and none has a peer URL without TLS.
func allUseTLS(members []*coordpb.Member) bool {
	return len(members) > 0 && !slices.ContainsFunc(members, func(m *coordpb.Member) bool {
		urls := m.GetPeerUrls()
		return !slices.Equal(urls, member.AllWithTLS(urls)) && !slices.Equal(urls, identity.Parked(m.GetId()))
	})
}

// secretState returns what this machine tells 'coordctl secret status', or nil if it has no secret.
func (p *ports) secretState(cfg *Config, users *auth.Table) *coordv1.SecretState {
	if !cfg.hasSecret() {
		return nil
	}
	state := &coordv1.SecretState{
		AllowPlain: cfg.AllowPlain, Switched: cfg.startsSwitched() || p.switched.Load(),
		PlainClients: p.plainClients.List(), ConnectedPlainClients: p.plainClients.Connected(),
	}
	for _, source := range []*tlsconfig.Source{p.security.client, p.security.peer} { // each reads the file itself
		var err error
		if state.Fingerprints, err = source.Fingerprints(); err != nil {
			state.Error = err.Error()
		}
	}
	call := p.security.peer.LastStranger()
	if call != nil && time.Since(call.At) < quietFor*cfg.ElectionTimeout && !slices.Contains(state.Fingerprints, call.Theirs) { // our file may have been the wrong one
		state.Stranger = call.Host
	}
	p.security.reportCertificates(state, cfg, users)
	return state
}

// dialWithoutData is the ClientTLS of a machine that searches its cluster. It does not tell its fingerprint: a machine
// with the wrong secret must keep others from founding a cluster only if it has one.
func (s security) dialWithoutData(conn net.Conn, serverName string, secure bool) *tls.Config {
	config := s.peer.Dial(conn, serverName, secure)
	if config != nil {
		config.NextProtos = nil
	}
	return config
}

// otherSecret returns the last call of a machine that has data and another secret, or nil.
func (s security) otherSecret() *identity.Sighting {
	call := s.peer.LastStranger()
	if call == nil {
		return nil
	}
	return &identity.Sighting{Kind: identity.TLSFailure, At: call.At, Where: call.Host, Detail: call.Error()}
}
