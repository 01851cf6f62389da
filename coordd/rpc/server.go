// Package rpc serves the etcd v3 gRPC API from one member. It checks requests, proposes writes through raftnode,
// reads from kvcore, and converts the results to etcd's messages, codes and texts.
package rpc

import (
	"context"
	"log/slog"
	"net"
	"net/http"
	"sync"
	"sync/atomic"
	"time"

	"github.com/coordd/coordd/coordd/clientconn"
	"github.com/coordd/coordd/coordd/grpcserver"
	"github.com/coordd/coordd/coordd/raftnode"
	"github.com/coordd/coordd/coordd/token"
	"github.com/coordd/coordd/coordd/upkeep"
	"github.com/coordd/coordd/kvcore"
	"github.com/coordd/coordd/proto/coordpb"
	"github.com/coordd/coordd/proto/coordv1"
	"github.com/coordd/coordd/proto/v3electionpb"
	"github.com/coordd/coordd/proto/v3lockpb"
	"github.com/prometheus/client_golang/prometheus"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc/credentials"
	"google.golang.org/grpc/health"
	"google.golang.org/grpc/health/grpc_health_v1"
)

const (
	// Version is the etcd release whose API the server implements. Clients use it to choose features.
	Version = "3.7.3"

	// overheadBytes is how much larger than MaxRequestBytes a request may be on the wire before gRPC refuses it, as
	// in etcd. Up to that size, the client gets an error that names the cause.
	overheadBytes = 512 << 10
	// headerBytes bounds the metadata of a call, as in gRPC for Go. Large metadata count toward UnfinishedBytes.
	headerBytes = 16 << 20
)

// Config configures a Server. Every field is required, unless its comment says otherwise.
type Config struct {
	Node                *raftnode.Node
	Store               *kvcore.Store
	ClusterID, MemberID uint64

	MaxRequestBytes      int           // encoded size of one request
	MaxTxnOps            int           // operations in one branch of a transaction
	MaxConcurrentStreams uint32        // per connection
	MaxWatches           int           // per connection; 0: no limit
	Limits               Limits        // of what users share
	ElectionTimeout      time.Duration // of the cluster
	RequestTimeout       time.Duration // limit for a request to the leader
	ProgressInterval     time.Duration // between progress responses of an idle watcher; up to a tenth is added at random
	MinLeaseTTLSeconds   int64         // shorter leases get this TTL
	Tokens               token.Provider
	BcryptCost           int  // for new passwords
	ClientCertAuth       bool // the common name of a client's certificate names its user
	Now                  func() time.Time

	// CaughtUp is closed when this member has applied everything that was committed when it started. HasServed says
	// that the member had caught up before its last stop. Joins says that the member is new in an existing cluster,
	// or is being rebuilt.
	CaughtUp         <-chan struct{}
	HasServed, Joins bool

	// Member returns a client for requests to another member.
	Member func(id uint64) coordpb.PeerClient

	StrictReconfigCheck bool                          // refuse changes of members that would lose the quorum
	MaxLearners         int                           // limit when a learner is added
	ActiveSince         func(member uint64) time.Time // start of the current connection; zero if not connected
	// Observers returns the observers that get their entries from this member.
	Observers func() []*coordv1.Observer

	// MemberStore gets the store of another member, up to an entry at least. It is set if this server's own store is
	// no file: then it is an observer that keeps its copy in memory.
	MemberStore func(ctx context.Context, atLeast uint64) (StoreFile, error)

	SlowRequest time.Duration // slower unary calls are logged; 0: none
	Extensive   bool          // measure the time of every call

	// Namespace is a prefix of all keys of clients, which they do not see. With one, there are no coord.v1 services.
	Namespace string
	// ProxyURL replaces the members in responses to MemberList, so that clients that look for members stay with this
	// server. Empty: they get the members.
	ProxyURL string

	Quota *upkeep.Quota
	// VoterPlan returns MemberState.plan.
	VoterPlan func() *coordv1.VoterPlan
	Zone      string // see MemberState.zone
	// Unprotected returns MemberState.unprotected.
	Unprotected func() []string

	// Defragment defragments the store. It fails if the store is replaced or closed meanwhile.
	Defragment func(ctx context.Context, progress func(done, total int64)) error

	// These fields configure connections: see grpcserver.Config.
	Credentials                                credentials.TransportCredentials
	UnfinishedBytes, UnsentBytes               int64 // of requests and of responses
	PingInterval, PingTimeout, MinPingInterval time.Duration

	Logger *slog.Logger
}

// Server is one member's gRPC server.
type Server struct {
	Config
	grpc        *grpcserver.Server
	etcd        *etcdServer
	methods     map[string]*method // by full name; immutable
	clients     *clientVersions
	ranges      *prometheus.HistogramVec
	rangeTimes  map[bool]prometheus.Observer // of ranges, by success
	seconds     *prometheus.HistogramVec     // of calls; empty unless extensive
	slow        slowLog
	health      *health.Server
	leaderless  atomic.Bool // there has been no leader for leaderPatience
	bcrypt      *passwords
	checks      []check // of reads and writes
	admits      *admission
	cold        coldPages
	open        atomic.Bool                             // this member has caught up with its cluster
	calls       *clientconn.Shares[string]              // concurrent calls by user, without requests for keys
	watches     *clientconn.Shares[string]              // by user
	connWatches *clientconn.Shares[*clientconn.Address] // watches by connection
	long        sync.Map                                // of *func(): see onChange
	lasting     *clientconn.Shares[string]              // coord.v1 calls that wait or hold, by user
	backups     *clientconn.Shares[string]              // by user
	grants      *grants                                 // leases by user
	members     view[*coordv1.ObserveMembersResponse]

	stopping context.Context
	stop     context.CancelFunc
	done     sync.WaitGroup
}

// New returns a server that is ready for Serve. The caller must call Stop.
func New(cfg Config) *Server {
	s := &Server{
		Config: cfg, health: health.NewServer(), checks: allChecks(),
		lasting:     clientconn.NewShares[string](cfg.Limits.Acquisitions),
		backups:     clientconn.NewShares[string](cfg.Limits.Backups),
		calls:       clientconn.NewShares[string](cfg.Limits.Calls),
		watches:     clientconn.NewShares[string](cfg.Limits.Watches),
		connWatches: clientconn.NewShares[*clientconn.Address](clientconn.Limit{Each: cfg.MaxWatches}),
		grants:      newGrants(cfg.Limits.Leases, cfg.Store.Leases()),
		bcrypt:      newPasswords(cfg.BcryptCost, cfg.RequestTimeout), clients: newClientVersions(), ranges: newRangeTimes(),
	}
	s.admits = newAdmission(func() bool { return cfg.Node.Lag().Behind }, time.Now, s.gateShareOf)
	s.rangeTimes = map[bool]prometheus.Observer{true: s.ranges.WithLabelValues("true"), false: s.ranges.WithLabelValues("false")}
	s.stopping, s.stop = context.WithCancel(context.Background())
	s.grpc = grpcserver.New(grpcserver.Config{
		Unary: s.unary, Stream: s.stream, Check: s.checkParts, ShareOf: s.ShareOf, Credentials: cfg.Credentials,
		MaxRequestBytes: cfg.MaxRequestBytes + overheadBytes, MaxHeaderBytes: headerBytes, MaxStreams: cfg.MaxConcurrentStreams,
		MaxUnfinished: cfg.UnfinishedBytes, MaxUnsent: cfg.UnsentBytes,
		PingInterval: cfg.PingInterval, PingTimeout: cfg.PingTimeout, MinPingInterval: cfg.MinPingInterval, Logger: cfg.Logger,
	})
	s.etcd = &etcdServer{Server: s}
	s.registerServices()
	s.listMethods()
	if cfg.Namespace == "" {
		s.beginQuickly()
	}

	s.done.Go(s.tellChanges)
	return s
}

// etcdServer implements all services of etcd. Each file has the methods of one subject.
type etcdServer struct {
	pb.UnimplementedKVServer
	pb.UnimplementedWatchServer
	pb.UnimplementedLeaseServer
	pb.UnimplementedClusterServer
	pb.UnimplementedMaintenanceServer
	pb.UnimplementedAuthServer
	v3lockpb.UnimplementedLockServer
	v3electionpb.UnimplementedElectionServer
	*Server
}

func (s *Server) registerServices() {
	pb.RegisterKVServer(s.grpc, s.etcd)
	pb.RegisterWatchServer(s.grpc, s.etcd)
	pb.RegisterLeaseServer(s.grpc, s.etcd)
	pb.RegisterClusterServer(s.grpc, s.etcd)
	pb.RegisterMaintenanceServer(s.grpc, s.etcd)
	pb.RegisterAuthServer(s.grpc, s.etcd)
	v3lockpb.RegisterLockServer(s.grpc, s.etcd)
	v3electionpb.RegisterElectionServer(s.grpc, s.etcd)
	if s.Namespace == "" {
		coordv1.RegisterLocksServer(s.grpc, &coordLocks{Server: s})
		coordv1.RegisterSemaphoresServer(s.grpc, &coordSemaphores{Server: s})
		coordv1.RegisterElectionsServer(s.grpc, &coordElections{Server: s})
		coordv1.RegisterHoldsServer(s.grpc, &coordHolds{Server: s})
		coordv1.RegisterBarriersServer(s.grpc, &coordBarriers{Server: s})
		coordv1.RegisterTurnsServer(s.grpc, &coordTurns{Server: s})
		coordv1.RegisterMembersServer(s.grpc, &coordMembers{Server: s})
		coordv1.RegisterVotersServer(s.grpc, &coordVoters{Server: s})
		coordv1.RegisterPlacesServer(s.grpc, &coordPlaces{Server: s})
		coordv1.RegisterSpaceServer(s.grpc, &coordSpace{Server: s})
		coordv1.RegisterHistoryServer(s.grpc, &coordHistory{Server: s})
	}
	grpc_health_v1.RegisterHealthServer(s.grpc, s.health)
}

// HandleHTTP makes h serve requests on the same connections that are not gRPC calls. Call it before Serve.
func (s *Server) HandleHTTP(h http.Handler) { s.grpc.HTTP = h }

// Serve accepts connections from the listener until Stop. Then it returns nil.
func (s *Server) Serve(l net.Listener) error { return s.grpc.Serve(l) }

// Stop ends all streams with etcd's "server stopped". It waits for unary calls, at most for grace, and then closes
// all connections. Later calls of Serve fail.
func (s *Server) Stop(grace time.Duration) {
	s.health.Shutdown()
	s.stop()
	ctx, cancel := context.WithTimeout(context.Background(), grace)
	defer cancel()
	defer context.AfterFunc(ctx, func() { s.Logger.Warn("stopping: canceling unfinished calls", "grace", grace) })()
	s.grpc.Stop(ctx)
	s.done.Wait()
}

func (s *Server) header(revision int64) *pb.ResponseHeader {
	return s.fill(&pb.ResponseHeader{Revision: revision})
}

// fill completes a header that the store has started.
func (s *Server) fill(h *pb.ResponseHeader) *pb.ResponseHeader {
	h.ClusterId, h.MemberId, h.RaftTerm = s.ClusterID, s.MemberID, s.Node.Status().Term
	return h
}
