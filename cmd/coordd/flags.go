package main

import (
	"fmt"
	"strconv"
	"strings"
	"time"

	"github.com/spf13/pflag"

	"github.com/coordd/coordd/coordd"
	"github.com/coordd/coordd/recipes/input"
)

// section is a group of flags, as --help shows them.
type section struct {
	title string
	flags *pflag.FlagSet
}

// settings are what the flags of a member set.
type settings struct {
	coordd.Config
	log        logFlags
	configFile string
	rebuild    bool
}

// bindFlags binds the flags to cfg and returns them by section. The values in cfg are the defaults.
func bindFlags(f *pflag.FlagSet, cfg *settings) (sections []section) {
	in := func(title string) *pflag.FlagSet {
		sections = append(sections, section{title, newFlagSet()})
		return sections[len(sections)-1].flags
	}
	in("Settings").StringVar(&cfg.configFile, "config-file", "", "configuration file in etcd's format; flags and the environment take precedence")
	bindMember(in("Member"), cfg)
	bindCluster(in("Cluster"), cfg)
	bindSecurity(in("Security"), cfg)
	bindUsers(in("Users"), cfg)
	bindLimits(in("Limits"), cfg)
	bindStore(in("Store"), cfg)
	bindReplication(in("Replication"), cfg)
	bindMonitoring(in("Monitoring"), cfg)
	bindReboots(in("Reboots"), cfg)
	in("Danger").BoolVar(&cfg.ForceNewCluster, "force-new-cluster", false, "start a new cluster of only this member with its data; the other members must never run again")
	bindLog(in("Log"), cfg)
	in("Repair").BoolVar(&cfg.rebuild, "rebuild-from-peers", false, "replace damaged or lost data of this member with data from the others, then serve; use it for one start only")
	for _, s := range sections {
		f.AddFlagSet(s.flags)
	}
	return sections
}

func newFlagSet() *pflag.FlagSet {
	f := pflag.NewFlagSet("", pflag.ContinueOnError)
	f.SortFlags = false
	return f
}

func bindMember(f *pflag.FlagSet, cfg *settings) {
	f.StringVar(&cfg.Name, "name", cfg.Name, "name of this member, as in --initial-cluster")
	f.StringVar(&cfg.DataDir, "data-dir", "", "data directory (default \"<name>.coordd\")")
	f.StringVar(&cfg.WALDir, "wal-dir", "", "directory of the write-ahead log (default: in --data-dir)")
	f.Var((*list)(&cfg.ListenClientURLs), "listen-client-urls", "URLs to listen on for clients: http, https, unix or unixs")
	f.Var((*list)(&cfg.ListenClientHTTPURLs), "listen-client-http-urls", "URLs to listen on for HTTP; --listen-client-urls then serves only gRPC")
	f.Var((*list)(&cfg.AdvertiseClientURLs), "advertise-client-urls", "URLs at which clients reach this member; required with --listen-client-urls")
	f.Var((*list)(&cfg.ListenPeerURLs), "listen-peer-urls", "URLs to listen on for other members")
	f.BoolVar(&cfg.EnableConsole, "enable-console", cfg.EnableConsole, "serve the web console under /console/ on --listen-client-urls")
	f.BoolVar(&cfg.EnableV2, "enable-v2", cfg.EnableV2, "serve etcd's v2 API under /v2/ on --listen-client-urls")
}

func bindCluster(f *pflag.FlagSet, cfg *settings) {
	f.Var((*appendList)(&cfg.Join), "join", "addresses or DNS names of some machines of the cluster, the same on every machine: the cluster starts by itself, chooses its voters, and replaces lost ones")
	f.BoolVar(&cfg.VoteOnlyIfListed, "vote-only-if-listed", false, "stay an observer unless --join has the --initial-advertise-peer-urls of this machine: the machines that are not listed can go away at any time")
	f.StringVar(&cfg.MovedTo, "moved-to", "", "the new address of this machine, if it waits for voters that will not come: confirms that its data was moved, not copied. It has no effect at another address")
	f.StringVar(&cfg.Zone, "zone", "", "failure domain of this machine, such as a rack or data center: the voters of --join are spread over the zones")
	f.Var((*list)(&cfg.InitialAdvertisePeerURLs), "initial-advertise-peer-urls", "URLs at which other members reach this one")
	f.StringVar(&cfg.InitialCluster, "initial-cluster", "", "all members of the cluster: name=url,name=url (default: only this member)")
	f.StringVar(&cfg.InitialClusterState, "initial-cluster-state", cfg.InitialClusterState, "new, or existing to join a cluster after 'member add'; ignored if the member has data")
	f.StringVar(&cfg.InitialClusterToken, "initial-cluster-token", cfg.InitialClusterToken, "different tokens give clusters with equal addresses different IDs")
	f.Var((*list)(&cfg.Observe), "observe", "be an observer: a read replica that is no member, and copies the cluster from these peer URLs of members or observers; without --data-dir the copy is in memory")
	f.DurationVar(&cfg.ObserveMaxLag, "observe-max-lag", cfg.ObserveMaxLag, "/readyz of an observer fails if its copy is further behind")
	f.BoolVar(&cfg.StrictReconfigCheck, "strict-reconfig-check", cfg.StrictReconfigCheck, "refuse membership changes that would lose the quorum")
	f.IntVar(&cfg.MaxLearners, "max-learners", cfg.MaxLearners, "maximum number of learners in the cluster")
}

func bindSecurity(f *pflag.FlagSet, cfg *settings) {
	f.StringVar(&cfg.SecretFile, "secret-file", "", "file from 'coordctl secret new', the same on every machine: both ports use TLS and admit no strangers, without certificates to make or renew. Changes need no restart")
	f.BoolVar(&cfg.AllowPlain, "allow-plain", false, "with --secret-file, also serve without TLS, and strangers: only while an open cluster moves to the secret")
	f.BoolVar(&cfg.AllowOpen, "allow-open", false, "serve on the network without a secret or required certificates, although anyone there can then read and change all keys")
	f.Var((*appendList)(&cfg.ClientNames), "client-names", "with --secret-file, more DNS names and IP addresses by which clients reach this machine, such as those of a load balancer: its certificate names them, and they are not advertised")
	bindTLS(f, &cfg.ClientTLS, "", "clients")
	f.Var((*list)(&cfg.ClientTLS.AllowedHostname), "client-cert-allowed-hostname", "accept only client certificates for one of these host names")
	f.StringVar(&cfg.ClientTLS.CRLFile, "client-crl-file", "", "revocation list (CRL) for client certificates")
	bindTLS(f, &cfg.PeerTLS, "peer-", "members")
	f.StringVar(&cfg.PeerTLS.ClientCertFile, "peer-client-cert-file", "", "certificate for connections to other members (default --peer-cert-file)")
	f.StringVar(&cfg.PeerTLS.ClientKeyFile, "peer-client-key-file", "", "private key of --peer-client-cert-file")
	f.Var((*list)(&cfg.PeerTLS.AllowedCN), "peer-cert-allowed-cn", "accept only member certificates with one of these common names")
	f.Var((*list)(&cfg.PeerTLS.AllowedHostname), "peer-cert-allowed-hostname", "accept only member certificates for one of these host names")
	f.StringVar(&cfg.PeerTLS.CRLFile, "peer-crl-file", "", "revocation list (CRL) for member certificates")
	f.BoolVar(&cfg.PeerTLS.SkipClientSANVerify, "peer-skip-client-san-verification", false, "do not check that a connecting member's certificate is for its address")
	f.UintVar(&cfg.SelfSignedCertValidity, "self-signed-cert-validity", cfg.SelfSignedCertValidity, "validity of certificates from --auto-tls and --peer-auto-tls, in years")
	f.StringVar(&cfg.TLSMinVersion, "tls-min-version", cfg.TLSMinVersion, "TLS1.2 or TLS1.3")
	f.StringVar(&cfg.TLSMaxVersion, "tls-max-version", cfg.TLSMaxVersion, "TLS1.2 or TLS1.3 (default: the highest version)")
	f.Var((*list)(&cfg.CipherSuites), "cipher-suites", "cipher suites for TLS1.2 (default: chosen by Go)")
	f.Var((*list)(&cfg.CORS), "cors", "origins of other web pages than the console that may send requests; * means all")
	f.Var((*list)(&cfg.HostWhitelist), "host-whitelist", "accepted host names in HTTP requests without TLS; * means any, but browsers still need a name that is listed, advertised or in --cors")
}

// bindTLS binds the TLS flags that exist for clients and for members.
func bindTLS(f *pflag.FlagSet, t *coordd.TLS, prefix, who string) {
	f.StringVar(&t.CertFile, prefix+"cert-file", "", "certificate that this member shows to "+who)
	f.StringVar(&t.KeyFile, prefix+"key-file", "", "private key of --"+prefix+"cert-file")
	f.StringVar(&t.TrustedCAFile, prefix+"trusted-ca-file", "", "CAs that sign the certificates of "+who)
	f.BoolVar(&t.ClientCertAuth, prefix+"client-cert-auth", false, "require a valid certificate from "+who+"; needs --"+prefix+"trusted-ca-file")
	f.BoolVar(&t.Auto, prefix+"auto-tls", false, "create a self-signed certificate: it encrypts connections but does not prove who the member is")
}

func bindUsers(f *pflag.FlagSet, cfg *settings) {
	f.StringVar(&cfg.AuthToken, "auth-token", cfg.AuthToken, "simple, or jwt with options: jwt,pub-key=FILE,priv-key=FILE,sign-method=RS256,ttl=10m")
	f.Var(unitDuration{&cfg.AuthTokenTTL, time.Second}, "auth-token-ttl", "time until an unused simple token expires, in seconds")
	f.IntVar(&cfg.BcryptCost, "bcrypt-cost", cfg.BcryptCost, "bcrypt cost of new passwords, 4 to 31")
}

func bindLimits(f *pflag.FlagSet, cfg *settings) {
	f.Var((*memoryLimit)(&cfg.MemoryLimit), "memory-limit", "memory that this member may use, such as 128MiB, at least 32MiB; its buffers shrink to fit (default: the limit of its container or unit, if any)")
	f.IntVar(&cfg.MaxTxnOps, "max-txn-ops", cfg.MaxTxnOps, "maximum number of operations in one branch of a transaction")
	f.IntVar(&cfg.MaxRequestBytes, "max-request-bytes", cfg.MaxRequestBytes, "maximum size of a request")
	f.Uint32Var(&cfg.MaxConcurrentStreams, "max-concurrent-streams", cfg.MaxConcurrentStreams, "maximum number of streams per client connection")
	f.IntVar(&cfg.MaxConnections, "max-connections", 0, "maximum number of client connections; 0: limited by file descriptors")
	f.IntVar(&cfg.MaxConnectionsPerAddress, "max-connections-per-address", 0, "maximum number of connections per client address, or per /64 network with IPv6; 0: half of all")
	f.IntVar(&cfg.MaxWatchesPerConnection, "max-watches-per-connection", cfg.MaxWatchesPerConnection, "maximum number of watches per client connection")
	f.IntVar(&cfg.MaxWatchesPerUser, "max-watches-per-user", cfg.MaxWatchesPerUser, "maximum number of watches per user; without authentication, per client address")
	f.IntVar(&cfg.MaxCallsPerUser, "max-calls-per-user", cfg.MaxCallsPerUser, "maximum number of open streams and waiting lock calls per user; without authentication, per client address")
	f.DurationVar(&cfg.GRPCKeepAliveMinTime, "grpc-keepalive-min-time", cfg.GRPCKeepAliveMinTime, "shortest time between keepalive pings of a client; the member disconnects clients that ping more often")
	f.DurationVar(&cfg.GRPCKeepAliveInterval, "grpc-keepalive-interval", cfg.GRPCKeepAliveInterval, "time between pings on an idle client connection; 0: the default")
	f.DurationVar(&cfg.GRPCKeepAliveTimeout, "grpc-keepalive-timeout", cfg.GRPCKeepAliveTimeout, "time to wait for the answer to a ping; 0: the default")
	f.DurationVar(&cfg.WatchProgressNotifyInterval, "watch-progress-notify-interval", cfg.WatchProgressNotifyInterval, "time between progress notifications on an idle watch; at least 100ms, 0: the default")
}

func bindStore(f *pflag.FlagSet, cfg *settings) {
	f.Int64Var(&cfg.QuotaBackendBytes, "quota-backend-bytes", cfg.QuotaBackendBytes, "maximum size of the store, after which writes are refused; 0: 2 GiB, negative: no limit")
	f.StringVar(&cfg.AutoCompactionMode, "auto-compaction-mode", cfg.AutoCompactionMode, "periodic or revision")
	f.StringVar(&cfg.AutoCompactionRetention, "auto-compaction-retention", cfg.AutoCompactionRetention, "history to keep: hours, a duration, or a number of revisions; 0: all. If the cluster has a 'coordctl retention', the longest of all settings counts, and 0 does not")
	f.BoolVar(&cfg.DefaultRetention, "default-retention", cfg.DefaultRetention, "if this member starts a new cluster, give that a 'coordctl retention' of 24 hours; "+
		"--initial-cluster and --auto-compaction-retention turn it off")
	f.IntVar(&cfg.CompactionBatchLimit, "compaction-batch-limit", cfg.CompactionBatchLimit, "revisions that a compaction removes in one step; large compactions use more")
	f.DurationVar(&cfg.CorruptCheckTime, "corrupt-check-time", cfg.CorruptCheckTime, "time between comparisons of all members' stores; 0: never")
	f.DurationVar(&cfg.CompactHashCheckTime, "compact-hash-check-time", cfg.CompactHashCheckTime, "time between comparisons of the hashes that members compute at compactions")
	f.DurationVar(&cfg.ChainCheckTime, "chain-check-time", cfg.ChainCheckTime, "time between comparisons of the members' hash chains of applied entries; 0: never")
}

func bindReplication(f *pflag.FlagSet, cfg *settings) {
	f.Var(unitDuration{&cfg.HeartbeatInterval, time.Millisecond}, "heartbeat-interval", "time between heartbeats of the leader, in milliseconds")
	f.Var(unitDuration{&cfg.ElectionTimeout, time.Millisecond}, "election-timeout", "time without a heartbeat until members elect a new leader, in milliseconds")
	f.BoolVar(&cfg.PreVote, "pre-vote", cfg.PreVote, "hold a test vote before each election, so that a member that reconnects does not interrupt the leader")
	f.Uint64Var(&cfg.SnapshotCatchupEntries, "snapshot-catchup-entries", cfg.SnapshotCatchupEntries, "log entries to keep for slow members; members further behind receive a snapshot")
}

func bindMonitoring(f *pflag.FlagSet, cfg *settings) {
	f.Var((*list)(&cfg.ListenMetricsURLs), "listen-metrics-urls", "additional URLs that serve only /metrics and health checks; https uses --cert-file")
	f.StringVar(&cfg.Metrics, "metrics", cfg.Metrics, "basic, or extensive to add latency histograms of gRPC calls, and the names of jobs and services")
	f.BoolVar(&cfg.EnablePprof, "enable-pprof", false, "serve Go profiles under /debug/pprof/")
	f.DurationVar(&cfg.WarningUnaryRequestDuration, "warning-unary-request-duration", cfg.WarningUnaryRequestDuration, "log unary requests that take longer")
}

func bindReboots(f *pflag.FlagSet, cfg *settings) {
	f.BoolVar(&cfg.FleetLock.Enabled, "fleet-lock", false, "serve FleetLock v1, the protocol of Zincati, under /fleetlock/ on --listen-client-urls")
	f.Var((*list)(&cfg.FleetLock.Groups), "fleet-lock-groups", "machine groups that may take reboot slots; * means any (default \"default\")")
	f.StringVar(&cfg.FleetLock.TokenFile, "fleet-lock-token-file", "", "file with one token per line; each machine must send one of them")
	f.StringVar(&cfg.FleetLock.User, "fleet-lock-user", "", "user whose permissions machines have if authentication is enabled (default: the user of the machine's certificate)")
}

func bindLog(f *pflag.FlagSet, cfg *settings) {
	cfg.log = defaultLog()
	f.StringVar(&cfg.log.level, "log-level", cfg.log.level, "debug, info, warn or error; SIGUSR1 switches to debug and back")
	f.StringVar(&cfg.log.format, "log-format", cfg.log.format, "json, text (etcd's name console works too), or auto: text on a terminal, else json")
	f.Var(&cfg.log.outputs, "log-outputs", "stderr, stdout or file names; coordd appends to files")
}

// list is a flag of comma-separated words. If the flag is repeated, the last value counts.
type list []string

func (l *list) String() string { return strings.Join(*l, ",") }
func (l *list) Type() string   { return "list" }
func (l *list) Set(s string) error {
	*l = input.List(s)
	return nil
}

// appendList is a list to which a repeated flag adds.
type appendList list

func (l *appendList) String() string { return (*list)(l).String() }
func (l *appendList) Type() string   { return (*list)(l).Type() }
func (l *appendList) Set(s string) error {
	var more list
	err := more.Set(s)
	if s == "" { // as with other lists, it takes the earlier ones back
		*l = nil
	}
	*l = append(*l, more...)
	return err
}

// unitDuration is a flag for a duration whose plain number counts units, as in etcd.
type unitDuration struct {
	duration *time.Duration
	unit     time.Duration
}

func (c unitDuration) String() string { return fmt.Sprint(int64(*c.duration / c.unit)) }
func (c unitDuration) Type() string   { return strings.TrimPrefix(c.unit.String(), "1") }
func (c unitDuration) Set(s string) error {
	d, err := input.DurationIn(s, c.unit)
	if err != nil {
		return err
	}
	*c.duration = d
	return nil
}

// memoryLimit is a flag with a size. 0 is the default.
type memoryLimit int64

func (m *memoryLimit) Type() string { return "size" }

func (m *memoryLimit) String() string {
	if *m == 0 {
		return ""
	}
	return strconv.FormatInt(int64(*m), 10)
}

func (m *memoryLimit) Set(text string) error {
	bytes, err := input.Size(text)
	if err != nil {
		return err
	}
	*m = memoryLimit(bytes)
	return nil
}
