package coordd

import (
	"cmp"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"net/url"
	"path/filepath"
	"slices"
	"strings"

	"github.com/coordd/coordd/coordd/tlsconfig"
	"github.com/prometheus/client_golang/prometheus"
	"go.etcd.io/etcd/client/pkg/v3/tlsutil"
)

// security holds the TLS sources for client and peer connections.
type security struct {
	client *tlsconfig.Source // nil: client connections use no TLS
	peer   *tlsconfig.Source // never nil: other members may use TLS even if this one does not
}

// openTLS reads the certificates. It creates self-signed ones in <data-dir>/fixtures/client and
// <data-dir>/fixtures/peer, as etcd does.
func openTLS(cfg *Config, log *slog.Logger) (s security, err error) {
	if cfg.ClientTLS.Enabled() {
		urls := slices.Concat(cfg.ListenClientURLs, cfg.ListenClientHTTPURLs)
		if s.client, err = cfg.openSide(&cfg.ClientTLS, "client", "", urls, log); err != nil {
			return s, err
		}
	}
	s.peer, err = cfg.openSide(&cfg.PeerTLS, "peer", "peer-", cfg.ListenPeerURLs, log)
	return s, err
}

// openSide reads the certificates for the connections of clients or members. The flags of that side begin with prefix.
func (cfg *Config) openSide(t *TLS, side, prefix string, listen []string, log *slog.Logger) (*tlsconfig.Source, error) {
	files, err := cfg.certificates(t, side, listen, log.With("tls", side))
	if err != nil {
		return nil, err
	}
	// Validate has already parsed these settings.
	low, _ := tlsutil.GetTLSVersion(cfg.TLSMinVersion)
	high, _ := tlsutil.GetTLSVersion(cfg.TLSMaxVersion)
	suites, _ := tlsutil.GetCipherSuites(cfg.CipherSuites)
	source, err := tlsconfig.Open(files, tlsconfig.Options{
		CheckClientAddress: side == "peer" && !t.SkipClientSANVerify,
		MinVersion:         low, MaxVersion: high, CipherSuites: suites,
		Logger: log.With("tls", side),
	})
	if err != nil {
		return nil, t.fileError(prefix, err)
	}
	for _, s := range listen {
		if u, err := url.Parse(s); err == nil && t.Enabled() && !isSecure(u) {
			log.Warn("this URL uses no TLS although certificates are configured; use https or unixs", "url", s)
		}
	}
	return source, nil
}

// collectors returns a metric for each certificate that this member serves with.
func (s security) collectors() (all []prometheus.Collector) {
	for side, source := range map[string]*tlsconfig.Source{"client": s.client, "peer": s.peer} {
		if source == nil || source.NotAfter().IsZero() {
			continue
		}
		all = append(all, prometheus.NewGaugeFunc(prometheus.GaugeOpts{
			Name: "coordd_certificate_not_after_seconds", Help: "Unix time at which the certificate expires, for connections of clients or peers.",
			ConstLabels: prometheus.Labels{"tls": side},
		}, func() float64 { return float64(source.NotAfter().Unix()) }))
	}
	return all
}

// fileError names the flags with the file that caused err.
func (t *TLS) fileError(prefix string, err error) error {
	var flags []string
	unusable, _ := errors.AsType[*fs.PathError](err)
	for _, f := range [][2]string{
		{prefix + "cert-file", t.CertFile}, {prefix + "key-file", t.KeyFile}, {cmp.Or(prefix, "client-") + "crl-file", t.CRLFile},
		{prefix + "trusted-ca-file", t.TrustedCAFile}, {prefix + "client-cert-file", t.ClientCertFile}, {prefix + "client-key-file", t.ClientKeyFile},
	} {
		if unusable != nil && f[1] == unusable.Path {
			flags = append(flags, "--"+f[0])
		}
	}
	return fmt.Errorf("%w: %s: %w", ErrConfig, strings.Join(flags, ", "), err)
}

// certificates returns the settings of one side with the files of a self-made certificate, if Auto requests one.
func (cfg *Config) certificates(t *TLS, side string, listen []string, log *slog.Logger) (files tlsconfig.Config, err error) {
	files = tlsconfig.Config(*t)
	switch {
	case t.Auto && t.CertFile != "":
		log.Warn("using the given certificate instead of creating one", "cert-file", t.CertFile)
	case t.Auto:
		files.TrustAnyServer = true
		files.CertFile, files.KeyFile, err = tlsconfig.SelfMade(filepath.Join(cfg.dataDir(), "fixtures", side), hosts(listen), cfg.SelfSignedCertValidity, log)
		err = cfg.layout().AdviseAccess(err)
	}
	return files, err
}

// hosts returns the addresses, as host:port, that a certificate for the URLs must contain.
func hosts(urls []string) []string {
	var all []string
	for _, s := range urls {
		if u, err := url.Parse(s); err == nil && !isSocket(u) && u.Hostname() != "" {
			all = append(all, u.Host)
		}
	}
	return append(all, "localhost:0")
}
