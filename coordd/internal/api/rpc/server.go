// Package rpc serves the etcd v3 gRPC API from one member. It checks requests, proposes writes through raftnode,
// reads from kvcore, and converts the results to etcd's messages, codes and texts.
package rpc

import (
	"context"
	"log/slog"
	"sync"
	"sync/atomic"
	"time"

	"github.com/coordd/coordd/coordd/internal/api/token"
	"github.com/coordd/coordd/coordd/internal/cluster/maintenance"
	"github.com/coordd/coordd/coordd/internal/cluster/raftnode"
	"github.com/coordd/coordd/coordd/internal/transport/clientconn"
	"github.com/coordd/coordd/coordd/internal/transport/grpcserver"
	"github.com/coordd/coordd/kvcore"
	"github.com/coordd/coordd/proto/coordpb"
	"github.com/coordd/coordd/proto/coordv1"
	"github.com/coordd/coordd/proto/v3electionpb"
	"github.com/coordd/coordd/proto/v3lockpb"
	"github.com/prometheus/client_golang/prometheus"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc/health"
	"google.golang.org/grpc/health/grpc_health_v1"
)

const (
	// Version is the etcd release whose API the server implements. Clients use it to choose features.
	Version = ClusterVersion + ".3"
	// ClusterVersion is the lowest etcd release whose API all members serve.
	ClusterVersion = "3.7"

	// overheadBytes is how much larger than MaxRequestBytes a request may be on the wire before gRPC refuses it, as
	// in etcd. Up to that size, the client gets an error that names the cause.
	overheadBytes = 512 << 10
	// headerBytes bounds the metadata of a call, as in gRPC for Go. Large metadata count as unfinished requests.
	headerBytes = 16 << 20
)

// Config configures a Server. Every field is required, unless its comment says otherwise.
type Config struct {
	Node                *raftnode.Node
	Store               *kvcore.Store
	ClusterID, MemberID uint64

	MaxRequestBytes    int           // encoded size of one request
	MaxTxnOps          int           // operations in one branch of a transaction
	Limits             *Limits       // of what users share
	ElectionTimeout    time.Duration // of the cluster
	RequestTimeout     time.Duration // limit for a request to the leader
	ProgressInterval   time.Duration // between progress responses of an idle watcher; up to a tenth is added at random
	MinLeaseTTLSeconds int64         // shorter leases get this TTL
	Tokens             token.Provider
	BcryptCost         int  // for new passwords
	ClientCertAuth     bool // the common name of a client's certificate names its user
	Now                func() time.Time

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

	Quota *maintenance.Quota
	// AddState fills in what other parts know of the member's state: its observers, its zone, the plan and so on.
	AddState func(*coordv1.MemberState)
	// BackupReported gets each report of a continuous backup.
	BackupReported func(*coordv1.BackupState)
	// Unfit returns why this machine is not healthy although it answers.
	Unfit func() []string
	// Listed returns how many machines --join lists; nil: none.
	Listed func() int
	// Survey returns the machines of this cluster that answer at any known address, including this one.
	Survey func(context.Context) []*coordpb.Machine

	// Defragment defragments the store. It fails if the store is replaced or closed meanwhile.
	Defragment func(ctx context.Context, progress func(done, total int64)) error

	// Connections has the limits for streams and memory, and the times of pings. New adds the rest.
	Connections grpcserver.Config

	Logger *slog.Logger
}

// Server is one member's gRPC server.
type Server struct {
	Config
	GRPC    *grpcserver.Server   // serves the connections
	Metrics *prometheus.Registry // of the server, the node and the store; other parts may add theirs

	etcd       *etcdServer
	methods    map[string]*method // by full name; immutable
	clients    clientVersions
	rangeTimes map[bool]prometheus.Observer // by success
	slowCalls  atomic.Uint64
	slowLines  clientconn.Sparse // of the log
	health     *health.Server
	stall      stall
	bcrypt     *passwords
	checks     []check // of reads and writes
	admits     *admission
	cold       coldPages
	long       sync.Map // of *func(): see onChange
	grants     grants
	members    view[*coordv1.ObserveMembersResponse]
	formats    view[map[uint64]uint32]           // by member: see allKnowReserve
	heard      atomic.Pointer[map[uint64]uint32] // the latest formats, for readers that cannot wait while members are asked

	reserveLines clientconn.Sparse // of the log

	stopping context.Context
	stop     context.CancelFunc
	done     sync.WaitGroup
}

// New returns a server that is ready for GRPC.Serve. The caller must call Stop.
func New(cfg Config) *Server {
	s := &Server{Config: cfg, health: health.NewServer(), checks: allChecks(), bcrypt: newPasswords(cfg.BcryptCost, cfg.RequestTimeout)}
	s.grants = grants{shares: &cfg.Limits.Leases, leases: cfg.Store.Leases()}
	s.stall.node = cfg.Node
	s.admits = newAdmission(cfg.Node.Lag, s.gateShareOf)
	s.stopping, s.stop = context.WithCancel(context.Background())
	c := cfg.Connections
	c.Unary, c.Stream, c.Check, c.ShareOf = s.unary, s.stream, s.checkParts, s.ShareOf
	c.MaxRequestBytes, c.MaxHeaderBytes, c.Logger = cfg.MaxRequestBytes+overheadBytes, headerBytes, cfg.Logger
	s.GRPC, s.etcd = grpcserver.New(c), &etcdServer{Server: s}
	s.registerServices()
	s.registerMetrics()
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

// coordServer implements most services of coord.v1. The others have a type each, because their methods have the same
// names.
type coordServer struct {
	coordv1.UnimplementedMembersServer
	coordv1.UnimplementedVotersServer
	coordv1.UnimplementedSpaceServer
	coordv1.UnimplementedHistoryServer
	coordv1.UnimplementedRecoveryServer
	coordv1.UnimplementedHoldsServer
	coordv1.UnimplementedTurnsServer
	*Server
}

func (s *Server) registerServices() {
	pb.RegisterKVServer(s.GRPC, s.etcd)
	pb.RegisterWatchServer(s.GRPC, s.etcd)
	pb.RegisterLeaseServer(s.GRPC, s.etcd)
	pb.RegisterClusterServer(s.GRPC, s.etcd)
	pb.RegisterMaintenanceServer(s.GRPC, s.etcd)
	pb.RegisterAuthServer(s.GRPC, s.etcd)
	v3lockpb.RegisterLockServer(s.GRPC, s.etcd)
	v3electionpb.RegisterElectionServer(s.GRPC, s.etcd)
	if s.Namespace == "" {
		coordv1.RegisterLocksServer(s.GRPC, &coordLocks{Server: s})
		coordv1.RegisterSemaphoresServer(s.GRPC, &coordSemaphores{Server: s})
		coordv1.RegisterElectionsServer(s.GRPC, &coordElections{Server: s})
		coordv1.RegisterHoldsServer(s.GRPC, &coordServer{Server: s})
		coordv1.RegisterBarriersServer(s.GRPC, &coordBarriers{Server: s})
		coordv1.RegisterTurnsServer(s.GRPC, &coordServer{Server: s})
		coordv1.RegisterMembersServer(s.GRPC, &coordServer{Server: s})
		coordv1.RegisterVotersServer(s.GRPC, &coordServer{Server: s})
		coordv1.RegisterPlacesServer(s.GRPC, &coordPlaces{Server: s})
		coordv1.RegisterSpaceServer(s.GRPC, &coordServer{Server: s})
		coordv1.RegisterHistoryServer(s.GRPC, &coordServer{Server: s})
		coordv1.RegisterRecoveryServer(s.GRPC, &coordServer{Server: s})
	}
	grpc_health_v1.RegisterHealthServer(s.GRPC, s.health)
	s.methods = map[string]*method{}
	for _, info := range s.GRPC.Methods() {
		s.methods[info.FullMethod] = newMethod(info, namespace(s.Namespace))
	}
}

// Stop ends all streams with etcd's "server stopped". It waits for unary calls, at most for grace, and then closes
// all connections.
func (s *Server) Stop(grace time.Duration) {
	s.health.Shutdown()
	s.stop()
	ctx, cancel := context.WithTimeout(context.Background(), grace)
	defer cancel()
	defer context.AfterFunc(ctx, func() { s.Logger.Warn("stopping: canceling unfinished calls", "grace", grace) })()
	s.GRPC.Stop(ctx)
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
