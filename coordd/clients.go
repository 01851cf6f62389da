package coordd

import (
	"cmp"
	"context"
	"fmt"
	"math"
	"net/http"
	"slices"
	"syscall"
	"time"

	"github.com/coordd/coordd/coordd/internal/api"
	"github.com/coordd/coordd/coordd/internal/api/httpapi"
	"github.com/coordd/coordd/coordd/internal/api/rpc"
	"github.com/coordd/coordd/coordd/internal/api/token"
	"github.com/coordd/coordd/coordd/internal/cluster/replica"
	"github.com/coordd/coordd/coordd/internal/transport/clientconn"
	"github.com/coordd/coordd/coordd/internal/transport/grpcserver"
	"github.com/coordd/coordd/proto/coordv1"
)

const (
	// stopTimeout limits how long running requests may delay Stop.
	stopTimeout = 2 * time.Second
	// reservedFiles is the number of file descriptors kept from clients, for the log, the store and
	// the other members. It is etcd's number.
	reservedFiles = 150
	// maxClients limits the connections if the system sets no limit.
	maxClients = 1 << 20
)

// clients serves gRPC and HTTP on the client ports, and health checks and metrics on the metrics
// ports. Package rpc documents what they get before the member is ready.
type clients struct {
	cfg     *Config
	replica *replica.Replica
	backup  *backupReport

	rpc       *api.Server
	http      *http.Server
	probes    *http.Server
	splitters []*clientconn.Mux
}

// serveClients starts to serve clients. Long requests of the v2 API end with ctx.
func serveClients(ctx context.Context, cfg *Config, r *replica.Replica, p *ports) (*clients, error) {
	limiter, err := connLimiter(cfg)
	if err != nil {
		return nil, err
	}
	c := &clients{cfg: cfg, replica: r, backup: loadBackupReport(cfg, r.Logger)}
	if c.rpc, err = c.newRPC(p); err != nil {
		return nil, err
	}
	c.rpc.Metrics.MustRegister(slices.Concat(r.Collectors(), p.security.collectors(), c.backup.collectors())...)
	handler, err := c.handler(ctx)
	if err != nil {
		c.rpc.Stop(0)
		return nil, err
	}
	handler = httpapi.GuardMarked(handler, c.rpc.Server)
	if _, unusable := httpapi.ParseOrigins(cfg.CORS); len(unusable) > 0 {
		r.Logger.Warn("ignoring --cors values that match no origin: give scheme, host and port, such as https://console.example.com:8443", "values", unusable)
	}
	c.http = httpapi.NewServer(cfg.guardAgainstPages(handler), r.Logger)
	c.probes = httpapi.NewServer(httpapi.ProbesOnly(handler), r.Logger)
	if len(cfg.ListenClientHTTPURLs) == 0 {
		c.rpc.GRPC.HTTP, c.rpc.GRPC.IsStream = c.http.Handler, httpapi.IsStream
	}
	for _, l := range p.clients {
		c.splitters = append(c.splitters, p.serve(l, p.security.client, limiter, c.rpc.GRPC.Serve, c.http.Serve))
	}
	for _, l := range p.metrics {
		c.splitters = append(c.splitters, p.serve(l, p.security.client, limiter, nil, c.probes.Serve))
	}
	return c, nil
}

// newRPC returns the gRPC server for clients.
func (c *clients) newRPC(p *ports) (*api.Server, error) {
	hasServed, joins, err := c.replica.History()
	if err != nil {
		return nil, err
	}
	options, _ := token.Parse(c.cfg.AuthToken) // Validate has parsed them
	tokens, err := options.Open(c.replica.Store.Tokens(), c.cfg.AuthTokenTTL, time.Now)
	if err != nil {
		return nil, fmt.Errorf("%w: --auth-token: %w", ErrConfig, err)
	}
	var memberSnapshot func(context.Context, uint64) (rpc.SnapshotFile, error)
	if c.replica.InMemory {
		memberSnapshot = c.replica.MemberSnapshot
	}
	var switched func() bool
	if c.cfg.hasSecret() {
		switched = p.security.peer.RequiresTLS
	}
	return api.New(rpc.Config{
		MemberSnapshot:      memberSnapshot,
		Namespace:           c.cfg.Namespace,
		ProxyURL:            c.cfg.ProxyURL,
		Switched:            switched,
		Node:                c.replica.Node,
		Store:               c.replica.Store,
		ClusterID:           c.replica.ClusterID,
		MemberID:            c.replica.MemberID,
		Name:                c.cfg.Name,
		MaxRequestBytes:     c.cfg.MaxRequestBytes,
		MaxTxnOps:           c.cfg.MaxTxnOps,
		Limits:              limits(c.cfg),
		ElectionTimeout:     c.cfg.ElectionTimeout,
		RequestTimeout:      c.cfg.requestTimeout(),
		ProgressInterval:    progressInterval(c.cfg),
		MinLeaseTTLSeconds:  int64(math.Ceil(1.5 * c.cfg.ElectionTimeout.Seconds())), // as in etcd: a lease must outlive an election
		Tokens:              tokens,
		BcryptCost:          c.cfg.BcryptCost,
		ClientCertAuth:      c.cfg.ClientTLS.ClientCertAuth || c.cfg.hasSecret(),
		RootOnly:            c.cfg.onlySecret(),
		Now:                 time.Now,
		CaughtUp:            c.replica.Ready(),
		HasServed:           hasServed,
		Joins:               joins,
		WritesEpoch:         c.replica.WritesEpoch,
		ForgoEpoch:          c.replica.ForgoEpoch,
		Member:              c.replica.Transport.Member,
		StrictReconfigCheck: c.cfg.StrictReconfigCheck,
		MaxLearners:         c.cfg.MaxLearners,
		ActiveSince:         c.replica.Transport.ActiveSince,
		StateAtConnect:      c.replica.Transport.StateAtConnect,
		SlowRequest:         c.cfg.WarningUnaryRequestDuration,
		Extensive:           c.cfg.Metrics == "extensive",
		Quota:               c.replica.Quota,
		RebootSlots:         c.cfg.RebootSlots,
		Defragment:          c.replica.Defragment,
		Logger:              c.replica.Logger,
		Unfit:               c.replica.Unfit,
		LacksRoom:           func() bool { return c.replica.Shortage() != nil },
		Survey:              c.replica.Machines,
		Listed:              func() int { return c.replica.Listed().Machines },
		BackupReported:      c.backup.set,
		ForgetBackup:        c.backup.forget,
		AddState: func(s *coordv1.MemberState) {
			s.Observers, s.Unprotected, s.Zone, s.Plan = c.replica.Observers.List(), c.unprotected(), c.cfg.Zone, c.replica.Voters.Plan()
			s.Contacts, s.OtherClusters, s.Joins = c.replica.Voters.Contacts(), c.replica.OtherClusters(), c.cfg.joins()
			s.ClaimedBy = c.replica.ClaimedBy()
			s.MissingFiles = c.replica.MissingFiles()
			s.AutoCompaction, s.HostId = c.replica.Compaction.Flags(), coordv1.HostID()
			s.Backup, s.Secret, s.Version = c.backup.get(), c.replica.Secret(), c.replica.Version
			p.security.reportFiles(s)
		},
		Connections: grpcserver.Config{
			MaxStreams: c.cfg.MaxConcurrentStreams, MaxPartialRequests: c.cfg.budget().unfinished, MaxUnsent: c.cfg.budget().unsent,
			PingInterval:    cmp.Or(c.cfg.GRPCKeepAliveInterval, grpcPingInterval),
			PingTimeout:     cmp.Or(c.cfg.GRPCKeepAliveTimeout, grpcPingTimeout),
			MinPingInterval: cmp.Or(c.cfg.GRPCKeepAliveMinTime, grpcMinPingInterval),
		},
	}), nil
}

// As in etcd, gRPC's defaults replace settings of 0.
const (
	grpcPingInterval    = 2 * time.Hour
	grpcPingTimeout     = 20 * time.Second
	grpcMinPingInterval = 5 * time.Minute
)

// connLimiter returns one place for each client connection that the settings and the file
// descriptor limit allow. It fails if the limit is too low for the member itself.
func connLimiter(cfg *Config) (*clientconn.ConnLimiter, error) {
	var limit syscall.Rlimit
	if err := syscall.Getrlimit(syscall.RLIMIT_NOFILE, &limit); err != nil {
		return nil, fmt.Errorf("coordd: read the limit of open files: %w", err)
	}
	if limit.Cur <= reservedFiles {
		return nil, fmt.Errorf("coordd: the limit of open files is %d, but this member needs %d and one for each client: raise the limit, for example with ulimit -n",
			limit.Cur, reservedFiles)
	}
	n := int(min(limit.Cur-reservedFiles, maxClients))
	if cfg.MaxConnections > 0 {
		n = min(n, cfg.MaxConnections)
	}
	return clientconn.NewConnLimiter(n, cmp.Or(cfg.MaxConnectionsPerAddress, (n+1)/2)), nil
}

const minProgressInterval = 100 * time.Millisecond

// progressInterval returns the interval as etcd does: at least minProgressInterval, and ten minutes for 0.
func progressInterval(cfg *Config) time.Duration {
	if cfg.WatchProgressNotifyInterval <= 0 {
		return Defaults().WatchProgressNotifyInterval
	}
	return max(cfg.WatchProgressNotifyInterval, minProgressInterval)
}

// stop ends streams, waits for running gRPC calls and then for HTTP requests, and
// closes the connections. It may be called again.
func (c *clients) stop() {
	for _, splitter := range c.splitters {
		_ = splitter.Close() // never fails
	}
	c.rpc.Stop(stopTimeout)
	// HTTP clients must still receive the results of the calls that just ended.
	ctx, cancel := context.WithTimeout(context.Background(), stopTimeout)
	defer cancel()
	for _, server := range []*http.Server{c.http, c.probes} {
		if server.Shutdown(ctx) != nil {
			server.Close()
		}
	}
}
