package cli

import (
	"cmp"
	"context"
	"fmt"
	"io"
	"math"
	"os"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"
	"go.etcd.io/etcd/client/pkg/v3/srv"
	clientv3 "go.etcd.io/etcd/client/v3"
	"go.uber.org/zap"
	"go.uber.org/zap/zapcore"
	"google.golang.org/grpc/grpclog"

	"github.com/coordd/coordd/cmd/coordctl/internal/exit"
	"github.com/coordd/coordd/cmd/internal/environment"
	"github.com/coordd/coordd/coordd/secret"
	"github.com/coordd/coordd/recipes/connection"
	"github.com/coordd/coordd/recipes/credentials"
	"github.com/coordd/coordd/recipes/input"
)

// Session holds the global flags and creates clients from them.
type Session struct {
	Addresses      []string      // --endpoints, or the endpoints that the folder or DNS names
	CommandTimeout time.Duration // --command-timeout
	Folder         string        // --credentials, or the folder that the environment names
	SecretFile     string        // --secret-file, or the secret of the local member
	Format         string        // --write-out
	Hex            bool          // --hex
	WaitsQuietly   bool          // SayWhyWaiting prints nothing

	spec          clientv3.Config // only timeouts and size limits
	secure        clientv3.SecureConfig
	folderFromEnv bool // credentials.Variable has named the folder
	user          string
	password      string
	token         string
	srvDomain     string
	srvName       string
	srvInsecure   bool
	debug         bool
	longRunning   bool // of the command that runs

	shared         func() (clientv3.Config, error) // spec with credentials and TLS; set by readOnce
	accessWarnings []string                        // about ignored variables; offline commands do not print them
	withoutSecret  []string                        // URLs that NoteListed has found
	lastWaitReason atomic.Pointer[string]          // that SayWhyWaiting has printed
	warnedOf       sync.Map                        // the IDs of the members that WarnOfMember has named
}

// Bind adds the global flags.
func (s *Session) Bind(fs *pflag.FlagSet) {
	fs.StringSliceVar(&s.Addresses, "endpoints", []string{"127.0.0.1:2379"}, "comma-separated addresses of the cluster's members")
	fs.DurationVar(&s.spec.DialTimeout, "dial-timeout", 2*time.Second, "longest time to log in when --user is set")
	fs.DurationVar(&s.CommandTimeout, "command-timeout", 5*time.Second, "longest time to wait for a response; watch and lease keep-alive have no limit")
	fs.DurationVar(&s.spec.DialKeepAliveTime, "keepalive-time", 2*time.Second, "time between pings on an idle connection")
	fs.DurationVar(&s.spec.DialKeepAliveTimeout, "keepalive-timeout", 6*time.Second, "time to wait for the answer to a ping")
	fs.IntVar(&s.spec.MaxCallSendMsgSize, "max-request-bytes", 0, "largest request to send, in bytes; 0 means 2 MiB")
	fs.IntVar(&s.spec.MaxCallRecvMsgSize, "max-recv-bytes", 0, "largest response to accept, in bytes; 0 means no limit")

	fs.StringVar(&s.Folder, "credentials", "", "`directory` from 'coordctl credentials new', with a user, its password, the CA and the endpoints (default $"+credentials.Variable+", unless other flags give a user, TLS settings or http://)")
	fs.StringVar(&s.SecretFile, "secret-file", "", "`file` with the cluster's secret, to act as root (default "+secret.DefaultFile+" if it can be read, unless TLS flags or http:// name another store)")
	fs.BoolVar(&s.secure.InsecureTransport, "insecure-transport", true, "allow connections without TLS; false uses TLS with the system's CAs even without --cacert")
	fs.BoolVar(&s.secure.InsecureSkipVerify, "insecure-skip-tls-verify", false, "do not verify the server's certificate; for tests only")
	fs.StringVar(&s.secure.Cert, "cert", "", "file with the client's TLS certificate")
	fs.StringVar(&s.secure.Key, "key", "", "file with the key of the client's TLS certificate")
	fs.StringVar(&s.secure.Cacert, "cacert", "", "file with the CAs that sign the servers' certificates")
	fs.StringVar(&s.user, "user", "", "user, as NAME:PASSWORD or NAME; without a password, the command asks for it")
	fs.StringVar(&s.password, "password", "", "password of --user")
	fs.StringVar(&s.token, "auth-jwt-token", "", "JWT token, instead of a user and password")

	fs.StringVarP(&s.srvDomain, "discovery-srv", "d", "", "domain with DNS SRV records of the cluster's members, instead of --endpoints")
	fs.StringVar(&s.srvName, "discovery-srv-name", "", "suffix of the service in the SRV records: NAME for _etcd-client-NAME._tcp")
	fs.BoolVar(&s.srvInsecure, "insecure-discovery", true, "accept SRV records of members without TLS; false also checks that certificates are for the domain")

	fs.StringVarP(&s.Format, "write-out", "w", "simple", "output format: fields, json, protobuf, simple or table")
	fs.BoolVar(&s.Hex, "hex", false, "print keys and values (simple, table) and IDs (fields, json member list) in hexadecimal")
	fs.BoolVar(&s.debug, "debug", false, "print the effective flags and the events of the connections on standard error")
}

// Prepare completes the session from the environment before a command runs.
func (s *Session) Prepare(cmd *cobra.Command) error {
	err := s.readEnvironment(cmd)
	if err == nil && s.debug {
		showDebug(cmd.ErrOrStderr(), cmd.Root().PersistentFlags())
	}
	s.readOnce(cmd, "Password: ")
	return err
}

// readOnce lets all connections share the credentials and TLS files that the first one reads: the user types a missing
// password once, after prompt, and a pipe can be read only once.
func (s *Session) readOnce(cmd *cobra.Command, prompt string) {
	s.shared = sync.OnceValues(func() (clientv3.Config, error) {
		if err := s.readCredentials(cmd, prompt); err != nil {
			return clientv3.Config{}, err
		}
		return s.ReloadConfig()
	})
}

// Config returns the configuration of a client. The first call reads the credentials and may ask for a password. Later
// calls return the same result.
func (s *Session) Config() (clientv3.Config, error) { return s.shared() }

// DialTimeout returns the value of --dial-timeout.
func (s *Session) DialTimeout() time.Duration { return s.spec.DialTimeout }

// MaxRequestBytes returns the size of the largest request that a client sends.
func (s *Session) MaxRequestBytes() int64 {
	const clientDefault = 2 << 20
	if s.spec.MaxCallSendMsgSize <= 0 {
		return clientDefault
	}
	return int64(min(s.spec.MaxCallSendMsgSize, math.MaxInt32))
}

// ReloadConfig is Config, but reads the files anew, for a command that outlives its certificates. Call Config first.
func (s *Session) ReloadConfig() (clientv3.Config, error) {
	cfg, err := connection.Configure(s.Addresses, s.identity())
	if err != nil {
		return cfg, s.blameFlags(err)
	}
	cfg.DialTimeout, cfg.DialKeepAliveTime, cfg.DialKeepAliveTimeout = s.spec.DialTimeout, s.spec.DialKeepAliveTime, s.spec.DialKeepAliveTimeout
	cfg.MaxCallSendMsgSize, cfg.MaxCallRecvMsgSize = s.spec.MaxCallSendMsgSize, s.spec.MaxCallRecvMsgSize
	if s.debug {
		encoder := zapcore.NewConsoleEncoder(zap.NewDevelopmentEncoderConfig())
		cfg.Logger = zap.New(zapcore.NewCore(encoder, zapcore.Lock(os.Stderr), zap.DebugLevel))
	}
	return cfg, nil
}

// readEnvironment sets global flags from the environment, unless the command line sets them. It warns about a
// variable that matches no flag, because the user expects an effect.
func (s *Session) readEnvironment(cmd *cobra.Command) error {
	flags := cmd.Root().PersistentFlags()
	set := slices.Sorted(slices.Values(os.Environ()))
	set = slices.DeleteFunc(set, func(variable string) bool { return strings.HasSuffix(variable, "=") })
	prefixes := []string{"COORDCTL_", "ETCDCTL_"} // the first that sets a flag counts
	set, s.accessWarnings = environment.ResolveAccess(flags, set, prefixes...)
	for _, prefix := range prefixes {
		unknown, err := environment.Set(flags, prefix, set)
		if err != nil {
			return exit.BadArguments("%w", err)
		}
		for _, name := range unknown {
			isKey := slices.Contains([]string{WatchKeyVariable, WatchRangeEndVariable}, strings.TrimPrefix(name, prefix))
			if name != "ETCDCTL_API" && !(isKey && cmd.Name() == "watch") { // ETCDCTL_API once selected the API version
				fmt.Fprintf(cmd.ErrOrStderr(), "Warning: ignoring %s: coordctl has no such global flag\n", name)
			}
		}
	}
	for _, name := range []string{"cert", "key", "cacert", "credentials", "secret-file"} {
		// An empty value is usually an unset shell variable. Stop instead of connecting without TLS.
		if f := flags.Lookup(name); f.Changed && f.Value.String() == "" {
			return exit.BadArguments("--%s is empty; name a file or leave the flag out", name)
		}
	}
	return nil
}

// NewClient returns a client for the given endpoints. It does not wait for a connection. The caller closes it.
func (s *Session) NewClient(endpoints ...string) (*clientv3.Client, error) {
	cfg, err := s.shared()
	if err != nil {
		return nil, err
	}
	return s.NewClientWith(cfg, endpoints...)
}

// NewClientWith is NewClient with a configuration from Config or ReloadConfig.
func (s *Session) NewClientWith(cfg clientv3.Config, endpoints ...string) (*clientv3.Client, error) {
	cfg.Endpoints = endpoints
	if !s.longRunning {
		cfg.DialOptions = append(slices.Clip(cfg.DialOptions), failIfAllWait())
	}
	c, err := connection.New(cfg)
	if err != nil {
		return nil, exit.WithCode(exit.BadConnection, LoginError{err})
	}
	c.Username = cmp.Or(c.Username, s.certifiedCaller()) // recipes need it; without a password, it causes no login
	return c, nil
}

// NewClientUntil is NewClientWith for a client that closes when ctx ends. That also ends its login.
func (s *Session) NewClientUntil(ctx context.Context, cfg clientv3.Config, endpoints ...string) (*clientv3.Client, error) {
	if cfg.Context == nil {
		cfg.Context = context.Background()
	}
	var endLogin context.CancelFunc
	cfg.Context, endLogin = context.WithCancel(cfg.Context) // it has values that the client needs
	context.AfterFunc(ctx, endLogin)
	c, err := s.NewClientWith(cfg, endpoints...)
	if err == nil {
		context.AfterFunc(ctx, func() { c.Close() })
	}
	return c, err
}

// NewClientWithoutLogin returns a client for a cluster that may have lost its majority, which a login needs.
func (s *Session) NewClientWithoutLogin(cfg clientv3.Config) (*clientv3.Client, error) {
	cfg.Endpoints, cfg.Username, cfg.Password = s.Addresses, "", ""
	cfg.DialOptions = append(slices.Clip(cfg.DialOptions), failIfAllWait())
	return connection.New(cfg)
}

// readCredentials leaves the name in user and the password in password. It shows prompt to ask for a password that no
// flag gives.
func (s *Session) readCredentials(cmd *cobra.Command, prompt string) (err error) {
	for flag, value := range map[string]*string{"user": &s.user, "password": &s.password, "auth-jwt-token": &s.token} {
		if *value, err = input.Exact(*value); err != nil {
			return exit.BadArguments("--%s: %w", flag, err)
		}
	}
	switch {
	case s.token != "" && s.user+s.password != "":
		return exit.BadArguments("--auth-jwt-token excludes --user and --password")
	case s.lacksPassword():
		if s.password, err = askPassword(cmd, prompt); err != nil {
			return exit.BadArguments("no password for user %q (%w): pass --user %[1]s:PASSWORD, --password or COORDCTL_PASSWORD", s.user, err)
		}
	default:
		s.user, s.password = environment.Login(s.user, s.password)
	}
	return nil
}

func (s *Session) lacksPassword() bool {
	return s.user != "" && s.password == "" && !strings.Contains(s.user, ":")
}

// discoverSRV replaces the endpoints if --discovery-srv names a domain. As etcd's clients do, it looks up the SRV records
// _etcd-client-ssl._tcp and _etcd-client._tcp.
func (r Request) discoverSRV() error {
	if r.srvDomain == "" {
		return nil
	}
	found, err := srv.GetClient("etcd-client", r.srvDomain, r.srvName)
	if err != nil {
		return fmt.Errorf("discover the members of %s: %w", r.srvDomain, err)
	}
	r.Addresses = nil
	for _, endpoint := range found.Endpoints {
		if r.srvInsecure || !strings.HasPrefix(endpoint, "http://") {
			r.Addresses = append(r.Addresses, endpoint)
		} else {
			r.Notef("Warning: ignoring discovered insecure endpoint %q", endpoint)
		}
	}
	if len(r.Addresses) == 0 {
		return fmt.Errorf("discover the members of %s: no usable endpoint", r.srvDomain)
	}
	if !r.srvInsecure { // insecure SRV records do not say which name the members' certificates must contain
		r.secure.ServerName = r.srvDomain
	}
	return nil
}

// grpcVerbosity is the level of gRPC's log with --debug, as in etcdctl.
const grpcVerbosity = 4

// showDebug prints the effective global flags without secrets, and turns on gRPC's log.
func showDebug(w io.Writer, flags *pflag.FlagSet) {
	flags.VisitAll(func(f *pflag.Flag) {
		value := f.Value.String()
		switch {
		case f.Hidden: // an alias of another flag
			return
		case value == "":
		case f.Name == "user":
			value, _, _ = strings.Cut(value, ":")
		case f.Name == "password", f.Name == "auth-jwt-token":
			value = "…"
		}
		fmt.Fprintf(w, "%s=%s\n", "COORDCTL_"+strings.ToUpper(strings.ReplaceAll(f.Name, "-", "_")), value)
	})
	grpclog.SetLoggerV2(grpclog.NewLoggerV2WithVerbosity(os.Stderr, os.Stderr, os.Stderr, grpcVerbosity))
}

// Name suffixes of the environment variables that select the keys to watch.
const (
	WatchKeyVariable      = "WATCH_KEY"
	WatchRangeEndVariable = "WATCH_RANGE_END"
)
