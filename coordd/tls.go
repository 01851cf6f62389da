package coordd

import (
	"cmp"
	"crypto/tls"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"go.etcd.io/etcd/client/pkg/v3/tlsutil"

	"github.com/coordd/coordd/coordd/internal/cluster/maintenance"
	"github.com/coordd/coordd/coordd/internal/cluster/member"
	"github.com/coordd/coordd/coordd/internal/transport/tlsconfig"
	"github.com/coordd/coordd/proto/coordv1"
)

// TLS has the fields of [tlsconfig.Config]. The zero value disables TLS.
type TLS tlsconfig.Config

// SelfSign does now what Auto would do at the start, and clears Auto. It sets CertFile and KeyFile to a self-signed
// certificate in dir, which it creates unless it is there. hosts have the form host:port.
func (t *TLS) SelfSign(dir string, hosts []string, validYears uint, log *slog.Logger) error {
	certFile, keyFile, err := tlsconfig.SelfSigned(dir, hosts, validYears, log)
	if err != nil {
		return err
	}
	t.CertFile, t.KeyFile, t.Auto = certFile, keyFile, false
	return nil
}

// ClientConfig returns the configuration with which a machine with these settings dials others.
func (t *TLS) ClientConfig() (*tls.Config, error) {
	source, err := tlsconfig.Open(tlsconfig.Config(*t), tlsconfig.Options{Logger: slog.New(slog.DiscardHandler)})
	if err != nil {
		return nil, err
	}
	return source.Client(""), nil
}

// String summarizes the settings for the log.
func (t *TLS) String() string {
	switch {
	case t.CertFile == "" && t.Auto:
		return "self-signed certificate"
	case t.CertFile == "":
		return "off"
	}
	s := "certificate " + t.CertFile
	if t.verifies() {
		s += ", the other side's is needed, of " + t.TrustedCAFile
	}
	if t.CRLFile != "" {
		s += ", revoked " + t.CRLFile
	}
	if names := slices.Concat(t.AllowedCN, t.AllowedHostname); len(names) > 0 {
		s += ", allowed " + strings.Join(names, " ")
	}
	return s
}

// describeTLS is String for one side of a member that may have a secret.
func (c *Config) describeTLS(t *TLS) string {
	switch {
	case !c.hasSecret():
		return t.String()
	case t.Enabled():
		return "secret " + c.SecretFile + ", and " + t.String()
	}
	return "secret " + c.SecretFile
}

// checksOthers reports whether a setting asks for a check of the other side's certificate.
func (t *TLS) checksOthers() bool {
	return t.verifies() || t.ClientCertAuth || t.CRLFile != "" || len(t.AllowedCN)+len(t.AllowedHostname) > 0
}

// verifies reports whether the other side needs a certificate.
func (t *TLS) verifies() bool { return t.TrustedCAFile != "" }

// Enabled reports whether the server side has a certificate.
func (t *TLS) Enabled() bool { return t.CertFile != "" || t.Auto }

// maxCertYears keeps a certificate's lifetime within the range of a Duration.
const maxCertYears = 100

func (c *Config) validateTLS() error {
	if err := c.ClientTLS.validate(""); err != nil {
		return fmt.Errorf("%w: %w", ErrConfig, err)
	}
	if err := c.PeerTLS.validate("peer-"); err != nil {
		return fmt.Errorf("%w: %w", ErrConfig, err)
	}
	if _, err := c.tlsOptions(); err != nil {
		return fmt.Errorf("%w: %w", ErrConfig, err)
	}
	return nil
}

// validate refuses settings that would have no effect: a requested check must never be skipped
// silently.
func (t *TLS) validate(prefix string) error {
	switch {
	case (t.CertFile == "") != (t.KeyFile == ""):
		return fmt.Errorf("give both --%scert-file and --%skey-file, or neither", prefix, prefix)
	case (t.ClientCertFile == "") != (t.ClientKeyFile == ""):
		return fmt.Errorf("give both --%sclient-cert-file and --%sclient-key-file, or neither", prefix, prefix)
	case len(t.AllowedCN) > 0 && len(t.AllowedHostname) > 0:
		return fmt.Errorf("give --%scert-allowed-cn or --%scert-allowed-hostname, not both", prefix, prefix)
	case !t.checksOthers():
	case t.Auto && t.CertFile == "":
		return fmt.Errorf("--%sauto-tls cannot verify certificates: use --%scert-file and --%skey-file instead", prefix, prefix, prefix)
	case t.ClientCertAuth && !t.verifies():
		return fmt.Errorf("--%sclient-cert-auth needs --%[1]strusted-ca-file: give the CA that signs the certificates to accept. "+
			"Otherwise anyone with a certificate from a public CA could connect", prefix)
	case !t.verifies():
		return fmt.Errorf("allowed names and revocation lists need --%strusted-ca-file", prefix)
	case t.CertFile == "" && t.ClientCertAuth:
		return fmt.Errorf("--%sclient-cert-auth needs --%scert-file and --%skey-file", prefix, prefix, prefix)
	}
	return nil
}

// tlsOptions checks and returns the settings that both sides share.
func (c *Config) tlsOptions() (o tlsconfig.Options, err error) {
	if o.MinVersion, err = tlsutil.GetTLSVersion(c.TLSMinVersion); err != nil {
		return o, fmt.Errorf("--tls-min-version: %w", err)
	}
	if o.MaxVersion, err = tlsutil.GetTLSVersion(c.TLSMaxVersion); err != nil {
		return o, fmt.Errorf("--tls-max-version: %w", err)
	}
	switch o.CipherSuites, err = tlsutil.GetCipherSuites(c.CipherSuites); {
	case err != nil:
		return o, fmt.Errorf("--cipher-suites: %w", err)
	case o.MaxVersion != 0 && o.MinVersion > o.MaxVersion:
		return o, fmt.Errorf("--tls-min-version %s is above --tls-max-version %s", c.TLSMinVersion, c.TLSMaxVersion)
	case o.MinVersion == tls.VersionTLS13 && len(c.CipherSuites) > 0:
		return o, errors.New("--cipher-suites: TLS1.3 does not let you choose them; remove the flag, or use a lower --tls-min-version")
	case (c.ClientTLS.Auto || c.PeerTLS.Auto) && (c.SelfSignedCertValidity < 1 || c.SelfSignedCertValidity > maxCertYears):
		return o, fmt.Errorf("--self-signed-cert-validity is %d: give 1 to %d years", c.SelfSignedCertValidity, maxCertYears)
	}
	return o, nil
}

// security holds the TLS sources for client and peer connections.
type security struct {
	client *tlsconfig.Source // nil: client connections use no TLS
	peer   *tlsconfig.Source // never nil: other members may use TLS even if this one does not
}

// openTLS reads the certificates. It creates self-signed ones in <data-dir>/fixtures/client and
// <data-dir>/fixtures/peer, as etcd does.
func openTLS(cfg *Config, log *slog.Logger) (s security, err error) {
	if cfg.ClientTLS.Enabled() || cfg.hasSecret() {
		urls := slices.Concat(cfg.ListenClientURLs, cfg.ListenClientHTTPURLs)
		if s.client, err = cfg.openSide(&cfg.ClientTLS, "client", "", urls, log); err != nil {
			return s, err
		}
	}
	s.peer, err = cfg.openSide(&cfg.PeerTLS, "peer", "peer-", cfg.ListenPeerURLs, log)
	if err == nil && cfg.startsSwitched() {
		s.peer.RequireTLS()
	}
	return s, err
}

// openSide reads the certificates for the connections of clients or members. The flags of that side begin with prefix.
func (c *Config) openSide(t *TLS, side, prefix string, listen []string, log *slog.Logger) (*tlsconfig.Source, error) {
	files := tlsconfig.Config(*t)
	options, _ := c.tlsOptions() // Validate has parsed them
	options.CheckClientAddress, options.Logger = side == "peer" && !t.SkipClientSANVerify, log.With("tls", side)
	if c.hasSecret() {
		options.Secret = tlsconfig.Secret{File: c.SecretFile, Members: side == "peer", Hosts: c.certifiedHosts()}
	}
	if options.Secret.Members {
		options.MinVersion = tls.VersionTLS13
	}
	var hosts []string // as host:port, for a self-signed certificate
	for _, s := range listen {
		u, _ := member.ParseURL(s) // likewise
		if !isSocket(u) && u.Hostname() != "" {
			hosts = append(hosts, u.Host)
		}
		if t.Enabled() && !isSecure(u) {
			log.Warn("this URL uses no TLS although certificates are configured; use https or unixs", "url", s)
		}
	}
	if t.Auto && t.CertFile != "" {
		options.Logger.Warn("using the given certificate instead of creating one", "cert-file", t.CertFile)
	} else if t.Auto {
		var err error
		dir, hosts := filepath.Join(c.dataDir(), "fixtures", side), append(hosts, "localhost:0")
		files.CertFile, files.KeyFile, err = tlsconfig.SelfSigned(dir, hosts, c.SelfSignedCertValidity, options.Logger)
		if err != nil {
			return nil, c.layout().AdviseAccess(err)
		}
		files.TrustAnyServer = true
	}
	source, err := tlsconfig.Open(files, options)
	if unusable, ok := errors.AsType[*fs.PathError](err); ok && unusable.Path == c.SecretFile {
		return nil, c.secretFileError(err)
	}
	if err != nil {
		return nil, t.fileError(prefix, err)
	}
	return source, nil
}

// collectors returns a metric for each certificate that this member serves with, and those of [security.reportFiles].
func (s security) collectors() (all []prometheus.Collector) {
	for side, source := range map[string]*tlsconfig.Source{"client": s.client, "peer": s.peer} {
		if source == nil || source.NotAfter().IsZero() {
			continue
		}
		all = append(all, prometheus.NewGaugeFunc(prometheus.GaugeOpts{
			Name: "coordd_certificate_not_after_seconds", Help: "Unix time at which the certificate expires, for connections of clients or peers.",
			ConstLabels: prometheus.Labels{"tls": side},
		}, func() float64 { return float64(source.NotAfter().Unix()) }))
		all = append(all, prometheus.NewGaugeFunc(prometheus.GaugeOpts{
			Name: "coordd_certificate_life_left_ratio", Help: "Part of its validity that the certificate has left, from 1 to 0, for connections of clients or peers.",
			ConstLabels: prometheus.Labels{"tls": side},
		}, func() float64 { return source.LifeLeft(time.Now()) }))
	}
	return append(all,
		maintenance.Gauge("coordd_ca_not_after_seconds", s.caExpirySeconds,
			"Unix time at which the first CA or intermediate expires on which connections depend; 0 without a CA."),
		maintenance.Gauge("coordd_tls_files_unusable", func() int {
			var state coordv1.MemberState // it has no secret, so an unusable secret file counts too
			s.reportFiles(&state)
			if state.GetCertificateError() == "" {
				return 0
			}
			return 1
		}, "Whether the file of the secret, a certificate, a key, a CA or a revocation list is unusable: 1 or 0."))
}

func (s security) caExpirySeconds() int64 {
	return s.earliestSeconds(func(source *tlsconfig.Source) time.Time { return source.CANotAfter(time.Now()) })
}

// reportFiles reads the certificate files again, and adds to a member's state when they expire and whether they are usable.
// An unusable secret file is left out if the state has that error in its secret already.
func (s security) reportFiles(state *coordv1.MemberState) {
	state.CertificateExpiresSeconds = s.earliestSeconds((*tlsconfig.Source).NotAfter)
	state.CaExpiresSeconds = s.caExpirySeconds()
	state.Certificates = s.validities()
	if err := s.peer.Untrusted(); err != nil {
		state.CertificateError = "its own peer port would refuse " + err.Error()
	}
	for _, source := range []*tlsconfig.Source{s.client, s.peer} {
		if source == nil || state.GetSecret().GetError() != "" {
			continue
		}
		if err := source.Unusable(); err != nil {
			state.CertificateError = err.Error()
		}
	}
}

// validities returns the validity of each certificate of both sides.
func (s security) validities() (all []*coordv1.Validity) {
	for _, source := range []*tlsconfig.Source{s.client, s.peer} {
		if source == nil {
			continue
		}
		for _, leaf := range source.Leaves() {
			all = append(all, &coordv1.Validity{NotBeforeSeconds: leaf.NotBefore.Unix(), NotAfterSeconds: leaf.NotAfter.Unix()})
		}
	}
	return all
}

// earliestSeconds returns the earliest time of both sides as a Unix time, or 0 if neither has one.
func (s security) earliestSeconds(notAfter func(*tlsconfig.Source) time.Time) (first int64) {
	for _, source := range []*tlsconfig.Source{s.client, s.peer} {
		if source == nil {
			continue
		}
		if end := notAfter(source); !end.IsZero() && (first == 0 || end.Unix() < first) {
			first = end.Unix()
		}
	}
	return first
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
