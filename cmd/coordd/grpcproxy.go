package main

import (
	"cmp"
	"context"
	"crypto/tls"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"log/slog"
	"os"
	"path/filepath"
	"strings"
	"time"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/client/pkg/v3/srv"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/coordd/coordd/cmd/internal/diagnose"
	"github.com/coordd/coordd/cmd/internal/environment"
	"github.com/coordd/coordd/coordd"
	"github.com/coordd/coordd/coordd/secret"
	"github.com/coordd/coordd/proto/storeerr"
	"github.com/coordd/coordd/recipes/connection"
)

// proxySettings are the settings of 'etcd grpc-proxy start'. The proxy is an observer without a disk.
type proxySettings struct {
	settings
	listenAddress string
	endpoints     []string
	discovery
	certDir string
	debug   bool
}

func newProxyCommand(stderr io.Writer) *cobra.Command {
	s := &proxySettings{settings: settings{Config: coordd.Defaults()}}
	start := &cobra.Command{
		Use:   "start [flags]",
		Short: "Serve clients from a copy of the store, so that they do not load the members",
		Long: `Serve clients from a copy of the store, so that they do not load the members.

The proxy keeps the whole store in memory and answers reads and watches from it.
It passes writes to the members. Programs use its address like a member's. The
flags are those of 'etcd grpc-proxy start'.

It copies the store from the members' peer URLs, which it gets from --endpoints.
So it must reach those URLs too, and --cert must be valid there.
'coordd --observe' starts the same with more settings and a copy on disk.

The proxy acts with its own credentials. So an address other than loopback needs
users, --secret-file, --trusted-ca-file or --allow-open, unless the cluster is
open already.`,
		Example: `  coordd grpc-proxy start --endpoints 10.0.0.1:2379,10.0.0.2:2379,10.0.0.3:2379 --secret-file /etc/coordd/secret \
    --listen-addr 127.0.0.1:23790 --advertise-client-url 127.0.0.1:23790

  # the cluster needs a certificate, and so do the clients of the proxy
  coordd grpc-proxy start --endpoints https://10.0.0.1:2379 --cacert ca.pem --cert peer.pem --key peer-key.pem \
    --listen-addr 10.0.0.9:23790 --advertise-client-url https://10.0.0.9:23790 \
    --cert-file proxy.pem --key-file proxy-key.pem --trusted-ca-file ca.pem

  # a program that sees only the keys below team-a/, without that prefix
  coordd grpc-proxy start --secret-file /etc/coordd/secret --namespace team-a/`,
		Args: cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error { return s.run(cmd.Context(), cmd.Flags(), stderr) },
	}
	start.Flags().SortFlags = false
	s.bind(start.Flags())
	bindIgnored(start.Flags(), ignoredProxyFlags())
	cmd := &cobra.Command{Use: "grpc-proxy", Short: "Serve clients from a copy of the store (grpc-proxy start)", Args: cobra.NoArgs}
	cmd.AddCommand(start)
	return cmd
}

// run serves clients until ctx ends.
func (s *proxySettings) run(ctx context.Context, flags *pflag.FlagSet, stderr io.Writer) error {
	if err := s.checkSecretFlag(flags); err != nil {
		return err
	}
	s.allowOpenAsEtcd(os.Args[0], flags)
	if s.debug {
		s.log.level = "debug"
	}
	logs, err := s.log.open(stderr)
	if err != nil {
		return err
	}
	warnWithoutEffect(logs, flags)
	environment.WarnOfEmpty(logs.Logger, flags,
		"cacert", "cert-file", "auto-tls", "trusted-ca-file", "client-crl-file", "tls-min-version", "listen-cipher-suites", "namespace")
	cfg, err := s.observer(ctx, logs.Logger)
	if err != nil {
		return err
	}
	if err = serve(ctx, cfg, flags, logs); errors.Is(err, coordd.ErrNoSource) {
		err = fmt.Errorf("no member answers the proxy at %s; if the members are etcd, run 'etcd grpc-proxy start': %w", strings.Join(cfg.Observe, ", "), err)
	}
	if err != nil {
		return proxyError{err}
	}
	return nil
}

func (s *proxySettings) bind(f *pflag.FlagSet) {
	f.StringSliceVar(&s.endpoints, "endpoints", []string{"127.0.0.1:2379"}, "client addresses of the members, separated by commas")
	f.StringVar(&s.PeerTLS.TrustedCAFile, "cacert", "", "CAs that sign the members' certificates")
	f.StringVar(&s.PeerTLS.ClientCertFile, "cert", "", "certificate that the proxy shows to members; it must be valid at their peer URLs")
	f.StringVar(&s.PeerTLS.ClientKeyFile, "key", "", "private key of --cert")
	f.BoolVar(&s.PeerTLS.TrustAnyServer, "insecure-skip-tls-verify", false, "do not verify the members' certificates; for tests only")
	s.discovery.bind(f)
	f.StringVar(&s.listenAddress, "listen-addr", "127.0.0.1:23790", "address to listen on for clients")
	f.StringVar(&s.ProxyURL, "advertise-client-url", "127.0.0.1:23790", "address that clients get as the only member, so that they stay with the proxy; empty: they get the members")
	f.StringVar(&s.Namespace, "namespace", "", "prefix that the proxy adds to all keys; clients see only these keys, without the prefix")
	f.StringVar(&s.ClientTLS.CertFile, "cert-file", "", "certificate that the proxy shows to clients")
	f.StringVar(&s.ClientTLS.KeyFile, "key-file", "", "private key of --cert-file")
	f.StringVar(&s.ClientTLS.TrustedCAFile, "trusted-ca-file", "", "accept only clients with a certificate of these CAs")
	f.BoolVar(&s.ClientTLS.Auto, "auto-tls", false, "create a self-signed certificate for clients, in --data-dir")
	f.StringVar(&s.certDir, "data-dir", "default.proxy", "directory for the certificate of --auto-tls")
	f.Var((*list)(&s.CipherSuites), "listen-cipher-suites", "cipher suites for TLS1.2 (default: chosen by Go)")
	f.Var((*list)(&s.ListenMetricsURLs), "metrics-addr", "additional URL that serves only /metrics and health checks")
	f.BoolVar(&s.debug, "debug", false, "log more")
	f.IntVar(&s.MaxRequestBytes, "max-send-bytes", s.MaxRequestBytes, "maximum size of a request; the members have their own limit")
	asForMembers := newFlagSet()
	bindFlags(asForMembers, &s.settings)
	for _, name := range []string{
		"secret-file", "allow-plain", "allow-open", "client-names", "client-crl-file", "self-signed-cert-validity", "tls-min-version", "tls-max-version", "enable-pprof", "max-concurrent-streams",
		"grpc-keepalive-min-time", "grpc-keepalive-interval", "grpc-keepalive-timeout",
	} {
		f.AddFlag(asForMembers.Lookup(name))
	}
}

// ignoredProxyFlags returns the flags of 'etcd grpc-proxy start' without effect.
func ignoredProxyFlags() []ignoredFlags {
	const noRegister = "name all proxies in the --endpoints of the clients, or in DNS"
	return []ignoredFlags{
		{names: "dial-keepalive-time dial-keepalive-timeout endpoints-auto-sync-interval max-recv-bytes"},
		{names: "permit-without-stream serializable-ordering enable-grpc-logging", isBool: true},
		{names: "resolver-prefix", harmless: []string{""}, why: noRegister},
		{names: "resolver-ttl", harmless: []string{"0"}, why: noRegister},
		{names: "leasing-prefix", harmless: []string{""}, why: "reads are local without it, but other proxies with this prefix would miss writes"},
	}
}

// observer returns the settings of the observer that serves the clients.
func (s *proxySettings) observer(ctx context.Context, log *slog.Logger) (cfg coordd.Config, err error) {
	s.caFile = s.PeerTLS.TrustedCAFile
	endpoints, _, err := s.find(srv.GetClient, log)
	if err != nil {
		return cfg, err
	}
	if len(endpoints) == 0 {
		endpoints = s.endpoints
	}
	cfg = s.Config
	cfg.Name, cfg.ListenPeerURLs = "proxy", nil
	cfg.EnableConsole, cfg.EnableV2 = false, false // they would show keys outside the namespace
	scheme := "http://"
	if cfg.ClientTLS.Enabled() || cfg.SecretFile != "" && !cfg.AllowPlain {
		scheme = "https://"
	}
	cfg.ListenClientURLs = []string{scheme + s.listenAddress}
	cfg.AdvertiseClientURLs = []string{cmp.Or(s.ProxyURL, s.listenAddress)} // the members list it among the observers
	if !strings.Contains(cfg.AdvertiseClientURLs[0], "://") {
		cfg.AdvertiseClientURLs[0] = scheme + cfg.AdvertiseClientURLs[0]
	}
	cfg.InitialAdvertisePeerURLs = []string{"https://127.0.0.1:2380"} // nobody calls a proxy there
	cfg.Observe = cfg.InitialAdvertisePeerURLs                        // only for Validate: the members tell their peer URLs below
	if err := cfg.Validate(); err != nil {
		return cfg, proxyError{err}
	}
	if cfg.ClientTLS.TrustedCAFile != "" && !cfg.ClientTLS.Enabled() {
		return cfg, errors.New("--trusted-ca-file also requires --cert-file and --key-file: without them, clients use no certificates")
	}
	if cfg.Observe, err = s.peerURLs(ctx, endpoints); err != nil {
		return cfg, err
	}
	if cfg.ClientTLS.Auto && cfg.ClientTLS.CertFile == "" {
		dir := filepath.Join(s.certDir, "fixtures", "proxy")
		err = cfg.ClientTLS.SelfSign(dir, []string{s.listenAddress, "localhost:0"}, s.SelfSignedCertValidity, log)
	}
	return cfg, err
}

// proxyError is an error with the names of the proxy's flags, not those of a member.
type proxyError struct{ error }

func (e proxyError) Error() string { return proxyNames.Replace(e.error.Error()) }
func (e proxyError) Unwrap() error { return e.error }

var proxyNames = strings.NewReplacer(
	"--listen-client-urls", "--listen-addr", "--advertise-client-urls", "--advertise-client-url", "--listen-metrics-urls", "--metrics-addr", "--max-request-bytes", "--max-send-bytes",
	"--cipher-suites", "--listen-cipher-suites", "--peer-client-cert-file", "--cert", "--peer-client-key-file", "--key",
	"--peer-trusted-ca-file", "--cacert",
	" (COORDD_ALLOW_OPEN=true)", "", // the proxy reads no variables
)

// findTimeout limits how long the proxy looks for the members.
const findTimeout = 10 * time.Second

// peerURLs asks the members at their client addresses for their peer URLs. If these use TLS, it checks that one accepts
// the proxy's certificate.
func (s *proxySettings) peerURLs(ctx context.Context, endpoints []string) (urls []string, err error) {
	config, err := s.configureClient(endpoints)
	if err != nil {
		return nil, err
	}
	secure := config.TLS
	ctx, cancel := context.WithTimeout(ctx, findTimeout)
	defer cancel()
	client, err := connection.New(config)
	if err != nil {
		return nil, fmt.Errorf("--endpoints: %w", err)
	}
	defer client.Close()
	list, err := client.MemberList(ctx, clientv3.WithSerializable())
	for _, m := range (*pb.MemberListResponse)(list).GetMembers() {
		urls = append(urls, m.PeerURLs...)
	}
	if storeerr.IsAccess(err) {
		urls, err = openPeerURLs(ctx, endpoints, secure)
	}
	if err != nil {
		if cause := diagnose.Probe(context.WithoutCancel(ctx), endpoints[0], secure); cause != nil {
			err = cause
		}
		return nil, fmt.Errorf("--endpoints: no member answers at %s: %w", strings.Join(endpoints, ", "), err)
	}
	if len(urls) == 0 {
		return nil, errors.New("--endpoints is the address of a proxy: give the client addresses of members")
	}
	if s.SecretFile != "" { // the peer ports admit only members, and the observer explains a refusal
		return s.withSecret(urls), nil
	}
	var refusal error
	for _, url := range urls {
		refusal = nil
		if strings.HasPrefix(url, "https://") {
			refusal = diagnose.Probe(ctx, url, secure)
		}
		if refusal == nil {
			return urls, nil
		}
	}
	return nil, fmt.Errorf("the proxy copies the store from the members' peer URLs, so --cert, --key and --cacert must be valid there: %s: %w", urls[len(urls)-1], refusal)
}

// openPeerURLs asks each endpoint for its own peer URLs, which needs no user. There the observer learns those of all
// members. openPeerURLs fails if no endpoint answers.
func openPeerURLs(ctx context.Context, endpoints []string, secure *tls.Config) (urls []string, err error) {
	answered := false
	for _, endpoint := range endpoints {
		ctx, cancel := context.WithTimeout(ctx, findTimeout/time.Duration(len(endpoints)))
		var own []string
		body, failed := diagnose.Get(ctx, endpoint, "/peer-urls", secure)
		cancel()
		if failed == nil {
			failed = json.Unmarshal(body, &own)
		}
		answered = answered || failed == nil
		urls, err = append(urls, own...), errors.Join(err, failed)
	}
	if answered {
		return urls, nil
	}
	return nil, fmt.Errorf("%w; if the members are etcd, run 'etcd grpc-proxy start'", err)
}

// configureClient returns the configuration of a client of the members.
func (s *proxySettings) configureClient(endpoints []string) (clientv3.Config, error) {
	t := s.PeerTLS
	flags, id := "--cert, --key or --cacert", connection.Identity{
		TLS: connection.TLS{CAFile: t.TrustedCAFile, CertFile: t.ClientCertFile, KeyFile: t.ClientKeyFile, InsecureSkipVerify: t.TrustAnyServer},
	}
	// Members that move to the secret still answer at http://. What they say there is only a hint: the peer port checks it.
	if s.SecretFile != "" && !connection.HasPlain(endpoints) {
		flags, id.Secret = "--secret-file", secret.Access(s.SecretFile)
	}
	config, err := connection.Configure(endpoints, id)
	if unread, ok := errors.AsType[*fs.PathError](err); ok {
		err = unread // the flags say what the file is for
	}
	if err != nil {
		return config, fmt.Errorf("%s: %w", flags, err)
	}
	return config, nil
}

// withSecret returns peer URLs with https: the members' records may have http, for example after a restore.
func (s *proxySettings) withSecret(urls []string) []string {
	if s.AllowPlain {
		return urls
	}
	return withHTTPS(urls)
}
