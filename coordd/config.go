package coordd

import (
	"fmt"
	"math"
	"net/http"
	"strings"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
	"golang.org/x/crypto/bcrypt"
	"google.golang.org/grpc"

	"github.com/coordd/coordd/coordd/internal/api/token"
	"github.com/coordd/coordd/coordd/internal/cluster/maintenance"
	"github.com/coordd/coordd/coordd/internal/cluster/member"
	"github.com/coordd/coordd/recipes/human"
)

// Config holds the settings of one member. The names are etcd's.
type Config struct {
	Name    string // this member, as in InitialCluster
	DataDir string // empty: Name + ".coordd", and for an observer no directory
	WALDir  string // empty: inside DataDir

	ListenClientURLs         []string
	ListenClientHTTPURLs     []string // HTTP only; ListenClientURLs serve only gRPC then. Empty: they serve both
	AdvertiseClientURLs      []string
	ListenPeerURLs           []string
	InitialAdvertisePeerURLs []string
	InitialCluster           string // name=url,name=url,…; empty: this member alone
	InitialClusterToken      string
	InitialClusterState      string        // "new", or "existing" to join the cluster of InitialCluster
	ForceNewCluster          bool          // start a new cluster of only this member, with its existing data
	Join                     []string      // peer addresses of any machines of the cluster: it decides what this machine does
	VoteOnlyIfListed         bool          // stay an observer unless Join has one of InitialAdvertisePeerURLs
	MovedTo                  string        // the present peer address, if an operator confirms that this voter has moved and is no copy
	Zone                     string        // what fails together with this machine, such as a rack; the cluster spreads its voters
	Version                  string        // of the program, for the console: an operator follows an upgrade by it
	Observe                  []string      // peer URLs: copy the cluster from there as an observer, which is no member
	ObserveMaxLag            time.Duration // /readyz fails if an observer's copy is further behind
	Namespace                string        // of an observer: prefix of all keys of its clients, which they do not see
	ProxyURL                 string        // of an observer: replaces the members in its member list, so that clients stay with it
	StrictReconfigCheck      bool          // refuse membership changes that would lose the quorum
	MaxLearners              int           // at least 1

	SecretFile string // has the cluster's secret, from which both ports get their certificates; see package secret
	AllowPlain bool   // with SecretFile: also serve without TLS, and everybody, while an open cluster moves to the secret
	AllowOpen  bool   // give a cluster its first port that anyone on the network can use
	// ClientNames are more DNS names and IP addresses for the certificate of the client port, such as those of a load
	// balancer. They are not advertised. They need SecretFile.
	ClientNames []string
	// EmptySecretSetting names a setting for SecretFile that is present but empty, such as a variable. Then a machine without
	// certificates of its own starts only with the data of an open cluster that it has served.
	EmptySecretSetting string

	ClientTLS              TLS // for client connections
	PeerTLS                TLS // for connections between members
	TLSMinVersion          string
	TLSMaxVersion          string   // empty: the highest version that Go supports
	CipherSuites           []string // empty: Go's defaults
	SelfSignedCertValidity uint     // years; for certificates that the member creates itself

	AuthToken    string        // "simple", or "jwt,pub-key=…,priv-key=…,sign-method=…,ttl=…"
	AuthTokenTTL time.Duration // of simple tokens, counted from their last use
	BcryptCost   int

	HeartbeatInterval      time.Duration // at least 10 ms
	ElectionTimeout        time.Duration // at least 5 heartbeats, at most 50 s
	SnapshotCatchupEntries uint64        // log entries kept for followers that lag
	PreVote                bool

	QuotaBackendBytes       int64         // 0: 2 GiB; negative: no quota
	AutoCompactionMode      string        // "periodic" or "revision"
	AutoCompactionRetention string        // a duration or hours, or revisions; "0": no auto-compaction
	DefaultRetention        bool          // if this member starts a cluster alone, that gets a retention of 24 hours
	CompactionBatchLimit    int           // records per compaction step; more if there are many to remove
	CorruptCheckTime        time.Duration // between comparisons of the members' stores; 0: never
	CompactHashCheckTime    time.Duration // between comparisons of the hashes taken at compactions; 0: never
	ChainCheckTime          time.Duration // between comparisons of the hash chains over applied entries; 0: never

	// MemoryLimit is the memory of this member in bytes, at least MinMemoryLimit; 0: no limit. The bounds of its buffers derive
	// from it. The settings of the Go runtime are left to the program.
	MemoryLimit int64

	MaxTxnOps                   int           // operations in one branch of a transaction; at least 1
	MaxRequestBytes             int           // encoded size of one request; 1 KiB to 64 MiB
	MaxConcurrentStreams        uint32        // per connection
	MaxConnections              int           // client connections; 0: as many as the file descriptor limit allows
	MaxConnectionsPerAddress    int           // client connections; 0: half of all
	MaxWatchesPerConnection     int           // at least 1
	MaxWatchesPerUser           int           // over all connections of the user; at least 1
	MaxCallsPerUser             int           // concurrent calls except KV, over all connections of the user; at least 1
	WatchProgressNotifyInterval time.Duration // see progressInterval

	GRPCKeepAliveMinTime  time.Duration // minimum time between a client's pings
	GRPCKeepAliveInterval time.Duration // between the server's pings on an idle connection; 0: gRPC's default of 2 h
	GRPCKeepAliveTimeout  time.Duration // the connection closes when a ping has no answer for this long

	ListenMetricsURLs           []string
	CORS                        []string // origins of web pages that may call, besides those of this member; "*": all
	HostWhitelist               []string // host names that requests without TLS may use for this member; "*": any
	Metrics                     string   // "basic", or "extensive" with histograms of every call
	EnablePprof                 bool
	WarningUnaryRequestDuration time.Duration // log slower requests

	EnableConsole bool // serve the web console

	EnableV2 bool // serve etcd's v2 API; its keys are stored as v3 keys
	// OpenRebootLock returns the reboot lock of the v2 API, which uses a client of this member. If
	// nil, the lock's key is an ordinary node. The program sets it, like FleetLock.Open.
	OpenRebootLock func(*clientv3.Client) RebootLock

	FleetLock FleetLock // reboot slots for Zincati and other FleetLock clients

	// RebootSlots finds the machines that reboot: they keep their votes. The program sets it, like FleetLock.Open.
	RebootSlots RebootSlots

	// OpenReboots returns the handler of /locksmith/ for this member. If nil, the path is not
	// served. The program sets it, like FleetLock.Open.
	OpenReboots func(Reboots) http.Handler

	// OpenStatus returns the handler of /status/v1 for this member. Each call on the connection has the permissions of the
	// caller whose HTTP request context it uses. If nil, the path is not served. The program sets it, like FleetLock.Open.
	OpenStatus func(grpc.ClientConnInterface) http.Handler

	Sockets []Socket // already open; the member opens the listen URLs that have no socket here

	resolver    *addressResolver // set by settle; nil unless the machine must find its address
	protected   bool             // set by settle; the data directory has the mark of a cluster with a secret
	firstSecret bool             // set by settle; the machine has a secret, and data that never had one
}

// Defaults returns the settings of a one-member cluster on loopback.
func Defaults() Config {
	return Config{
		Name:                        member.DefaultName,
		ListenClientURLs:            []string{"http://127.0.0.1:2379"},
		AdvertiseClientURLs:         []string{"http://127.0.0.1:2379"},
		ListenPeerURLs:              []string{"http://127.0.0.1:2380"},
		InitialAdvertisePeerURLs:    []string{member.DefaultPeerURL},
		InitialClusterToken:         "etcd-cluster",
		InitialClusterState:         "new",
		StrictReconfigCheck:         true,
		MaxLearners:                 1,
		ObserveMaxLag:               5 * time.Second,
		TLSMinVersion:               "TLS1.2",
		SelfSignedCertValidity:      1,
		AuthToken:                   "simple",
		AuthTokenTTL:                300 * time.Second,
		BcryptCost:                  10,
		HeartbeatInterval:           100 * time.Millisecond,
		ElectionTimeout:             time.Second,
		SnapshotCatchupEntries:      5000,
		PreVote:                     true,
		AutoCompactionMode:          "periodic",
		AutoCompactionRetention:     "0",
		DefaultRetention:            true,
		CompactionBatchLimit:        200,
		CompactHashCheckTime:        time.Minute,
		ChainCheckTime:              5 * time.Second,
		MaxTxnOps:                   128,
		MaxRequestBytes:             1536 << 10,
		MaxConcurrentStreams:        10_000,
		MaxWatchesPerConnection:     1_000_000,
		MaxWatchesPerUser:           1_000_000,
		MaxCallsPerUser:             100_000,
		WatchProgressNotifyInterval: 10 * time.Minute,
		GRPCKeepAliveMinTime:        5 * time.Second,
		GRPCKeepAliveInterval:       2 * time.Hour,
		GRPCKeepAliveTimeout:        20 * time.Second,
		Metrics:                     "basic",
		EnableConsole:               true,
		EnableV2:                    true,
		HostWhitelist:               []string{"*"},
		WarningUnaryRequestDuration: 300 * time.Millisecond,
	}
}

// Validate returns the first invalid setting as ErrConfig.
func (c *Config) Validate() error {
	for _, validate := range []func() error{
		c.validateWords, c.validateSecret, c.validateClientNames, c.validateTLS, c.validateURLs, c.validateNumbers, c.validateMemory, c.validateFleetLock, c.validateObserver,
	} {
		if err := validate(); err != nil {
			return err
		}
	}
	return nil
}

func (c *Config) validateWords() error {
	switch {
	case c.Name == "" || strings.ContainsAny(c.Name, "=,\n"):
		return fmt.Errorf("%w: --name %q: give a name without '=', ',' or line breaks", ErrConfig, c.Name)
	case c.InitialClusterState != "new" && c.InitialClusterState != "existing":
		return fmt.Errorf("%w: --initial-cluster-state %q: give new, or existing to join the cluster of --initial-cluster", ErrConfig, c.InitialClusterState)
	case c.VoteOnlyIfListed && !c.joins():
		return fmt.Errorf("%w: --vote-only-if-listed needs --join, which is the list", ErrConfig)
	case c.Metrics != "basic" && c.Metrics != "extensive":
		return fmt.Errorf("%w: --metrics %q: give basic or extensive", ErrConfig, c.Metrics)
	}
	if _, err := c.movedTo(); err != nil {
		return err
	}
	if _, err := token.Parse(c.AuthToken); err != nil { // Start reads the key files
		return fmt.Errorf("%w: --auth-token: %w", ErrConfig, err)
	}
	if _, err := maintenance.NewCompactionPolicy(c.AutoCompactionMode, c.AutoCompactionRetention); err != nil {
		return fmt.Errorf("%w: --auto-compaction-mode and --auto-compaction-retention: %w", ErrConfig, err)
	}
	return nil
}

func (c *Config) validateNumbers() error {
	for _, r := range []struct {
		flag            string
		value, min, max int64
		unit            string
	}{
		{"heartbeat-interval", c.HeartbeatInterval.Milliseconds(), 10, 10_000, "milliseconds"},
		{"election-timeout", c.ElectionTimeout.Milliseconds(), 5 * c.HeartbeatInterval.Milliseconds(), 50_000, "milliseconds, at least five heartbeats"},
		{"snapshot-catchup-entries", int64(min(c.SnapshotCatchupEntries, math.MaxInt64)), 1, 1_000_000, "entries"},
		{"max-learners", int64(c.MaxLearners), 1, math.MaxInt32, "members"},
		{"bcrypt-cost", int64(c.BcryptCost), int64(bcrypt.MinCost), int64(bcrypt.MaxCost), "rounds, as a power of two"},
		{"compaction-batch-limit", int64(c.CompactionBatchLimit), 1, math.MaxInt32, "records"},
		{"max-txn-ops", int64(c.MaxTxnOps), 1, 1 << 20, "operations"},
		{"max-request-bytes", int64(c.MaxRequestBytes), 1 << 10, 64 << 20, "bytes"},
		{"max-concurrent-streams", int64(c.MaxConcurrentStreams), 1, math.MaxUint32, "streams"},
		{"max-connections", int64(c.MaxConnections), 0, maxClients, "connections"},
		{"max-connections-per-address", int64(c.MaxConnectionsPerAddress), 0, maxClients, "connections"},
		{"max-watches-per-connection", int64(c.MaxWatchesPerConnection), 1, math.MaxInt32, "watches"},
		{"max-watches-per-user", int64(c.MaxWatchesPerUser), 1, math.MaxInt32, "watches"},
		{"max-calls-per-user", int64(c.MaxCallsPerUser), 1, math.MaxInt32, "calls"},
	} {
		if r.value < r.min || r.value > r.max {
			return fmt.Errorf("%w: --%s is %d: give %d to %d %s", ErrConfig, r.flag, r.value, r.min, r.max, r.unit)
		}
	}
	const between = "the time between checks, or 0 for none"
	for _, r := range []struct {
		flag       string
		value, min time.Duration
		advice     string
	}{
		{"auth-token-ttl", c.AuthTokenTTL, time.Second, "at least one second"},
		{"corrupt-check-time", c.CorruptCheckTime, 0, between},
		{"compact-hash-check-time", c.CompactHashCheckTime, 0, between},
		{"chain-check-time", c.ChainCheckTime, 0, between},
		{"grpc-keepalive-min-time", c.GRPCKeepAliveMinTime, 0, "0s or more"},
		{"grpc-keepalive-interval", c.GRPCKeepAliveInterval, 0, "0s or more"},
		{"grpc-keepalive-timeout", c.GRPCKeepAliveTimeout, 0, "0s or more"},
	} {
		if r.value < r.min {
			return fmt.Errorf("%w: --%s is %s: give %s", ErrConfig, r.flag, human.Duration(r.value), r.advice)
		}
	}
	return nil
}

func (c *Config) observes() bool { return len(c.Observe) > 0 }

func (c *Config) validateObserver() error {
	switch {
	case !c.observes():
	case c.ForceNewCluster:
		return fmt.Errorf("%w: --observe with --force-new-cluster: an observer is no member", ErrConfig)
	case c.WALDir != "":
		return fmt.Errorf("%w: --observe with --wal-dir: an observer has no log", ErrConfig)
	case c.ObserveMaxLag <= 0:
		return fmt.Errorf("%w: --observe-max-lag is %s: give the longest lag of a ready observer, such as 5s",
			ErrConfig, human.Duration(c.ObserveMaxLag))
	}
	return nil
}
