// Package membertest runs the store, the raft node and the services of one member for tests. It uses no disk and no
// network, so it also works in a bubble of testing/synctest.
package membertest

import (
	"context"
	"errors"
	"log/slog"
	"net"
	"sync"
	"testing"
	"time"

	"go.etcd.io/raft/v3/raftpb"
	"golang.org/x/crypto/bcrypt"
	"google.golang.org/grpc"
	"google.golang.org/protobuf/proto"

	"github.com/coordd/coordd/coordd/internal/api"
	"github.com/coordd/coordd/coordd/internal/api/admission"
	"github.com/coordd/coordd/coordd/internal/api/etcdapi"
	"github.com/coordd/coordd/coordd/internal/api/rpc"
	"github.com/coordd/coordd/coordd/internal/api/token"
	"github.com/coordd/coordd/coordd/internal/cluster/maintenance"
	"github.com/coordd/coordd/coordd/internal/cluster/raftnode"
	"github.com/coordd/coordd/coordd/internal/storage/wal"
	"github.com/coordd/coordd/coordd/internal/transport/grpcserver"
	"github.com/coordd/coordd/kvcore"
	"github.com/coordd/coordd/kvcore/backend"
	"github.com/coordd/coordd/proto/coordpb"
	"github.com/coordd/coordd/proto/coordv1"
)

const (
	// ClusterID is the cluster of every member.
	ClusterID      = 0xc00d
	requestTimeout = 7 * time.Second // the same as coordd's
	memoryBytes    = 64 << 20        // limit for unfinished requests, and for unread responses
)

// Config configures a member. Self and Tick are required.
type Config struct {
	Self   *coordpb.Member
	Others []uint64 // voters that do not exist; with any, the cluster has no leader
	Tick   time.Duration
	Change func(*rpc.Config) // changes the defaults of the services
	Paused func() bool       // reports whether no lease may expire now
}

// Member is a running member.
type Member struct {
	*rpc.Server
	Etcd    *etcdapi.Services
	tb      testing.TB
	running sync.WaitGroup
}

// Start runs a new, empty member until the test and its subtests end.
func Start(tb testing.TB, cfg Config) *Member {
	tb.Helper()
	log, first := slog.New(slog.DiscardHandler), wal.Position{Index: 1, Term: 1}
	store, err := kvcore.Open(backend.NewMemory(), kvcore.Defaults())
	if err != nil {
		tb.Fatalf("start a member: %v", err)
	}
	tb.Cleanup(func() { store.Close() })
	if err := store.Bootstrap(first.Term, first.Index, &raftpb.ConfState{Voters: append(cfg.Others, cfg.Self.Id)}, []*coordpb.Member{cfg.Self}); err != nil {
		tb.Fatalf("start a member: %v", err)
	}
	node, err := raftnode.Start(raftnode.Config{
		ID: cfg.Self.Id, Tick: cfg.Tick, ElectionTicks: 10, PreVote: true, RequestTimeout: requestTimeout,
		CatchUpBytes: 1 << 20, CatchUpEntries: 1000, CompactLimit: 1000,
		Log: raftnode.NoLog{}, Recovered: &wal.Recovered{Snapshot: first}, StateMachine: store, Transport: noTransport{},
		Fatal: func(err error) { tb.Errorf("the member failed: %v", err) }, Now: time.Now, Logger: log,
	})
	if err != nil {
		tb.Fatalf("start a member: %v", err)
	}
	tb.Cleanup(node.Stop)
	if len(cfg.Others) == 0 {
		if err := node.ReadIndex(context.Background()); err != nil {
			tb.Fatalf("start a member: %v", err)
		}
	}
	services := defaults(node, store, log)
	if cfg.Change != nil {
		cfg.Change(&services)
	}
	server := api.New(services)
	m := &Member{Server: server.Server, Etcd: server.Etcd, tb: tb}
	expirer := maintenance.Expirer{Member: maintenance.NewMember(pausing{node, cfg.Paused}, store, services.Logger)}
	expirer.Now = services.Now
	ctx, cancel := context.WithCancel(context.Background())
	m.running.Go(func() { expirer.Run(ctx) })
	tb.Cleanup(func() {
		m.Stop(0)
		cancel()
		m.running.Wait()
	})
	return m
}

// StartFast is Start for tests of the services: elections are fast, any change of members is allowed, and clients may ping.
// change may be nil.
func StartFast(tb testing.TB, self *coordpb.Member, others []uint64, change func(*rpc.Config)) *Member {
	tb.Helper()
	return Start(tb, Config{Self: self, Others: others, Tick: 10 * time.Millisecond, Change: func(c *rpc.Config) {
		c.StrictReconfigCheck, c.Connections.MinPingInterval = false, 0
		if len(others) > 0 { // it is meant to stall; any other must not take a busy machine for that
			c.ElectionTimeout = 50 * time.Millisecond
		}
		if change != nil {
			change(c)
		}
	}})
}

// defaults returns the configuration of a real member's services.
func defaults(node *raftnode.Node, store *kvcore.Store, log *slog.Logger) rpc.Config {
	tokens, _ := token.Options{}.Open(store.Tokens(), 5*time.Minute, time.Now) // simple tokens need no keys
	caughtUp := make(chan struct{})
	close(caughtUp)
	return rpc.Config{
		Node: node, Store: store, ClusterID: ClusterID, MemberID: node.Status().ID, CaughtUp: caughtUp, Now: time.Now, Logger: log,
		MaxRequestBytes: 1536 << 10, MaxTxnOps: 128, MinLeaseTTLSeconds: 2,
		Limits: new(admission.Limits), Tokens: tokens, BcryptCost: bcrypt.MinCost,
		ElectionTimeout: time.Second, RequestTimeout: requestTimeout, ProgressInterval: 10 * time.Minute,
		Connections:         grpcserver.Config{MaxPartialRequests: memoryBytes, MaxUnsent: memoryBytes, MinPingInterval: time.Second},
		StrictReconfigCheck: true, ActiveSince: noTransport{}.ActiveSince, Defragment: store.Defragment, AddState: func(*coordv1.MemberState) {},
		StateAtConnect: func(uint64) *coordv1.MemberState { return nil },
		LacksRoom:      func() bool { return false },
		Unfit:          func() []string { return nil }, Survey: func(context.Context) []*coordpb.Machine { return nil },
		Quota: &maintenance.Quota{Member: maintenance.NewMember(node, store, log), Bytes: maintenance.DefaultQuotaBytes},
	}
}

// ServeOn serves the connections of a listener until the member stops.
func (m *Member) ServeOn(l net.Listener) {
	m.running.Go(func() {
		if err := m.GRPC.Serve(l); err != nil && !errors.Is(err, grpc.ErrServerStopped) {
			m.tb.Errorf("the member cannot serve: %v", err)
		}
	})
}

// pausing is the node for the task that expires leases: its proposals fail during a pause, and the task repeats them.
type pausing struct {
	*raftnode.Node
	paused func() bool
}

func (p pausing) Propose(ctx context.Context, r proto.Message) (proto.Message, error) {
	if p.paused != nil && p.paused() {
		return nil, errors.New("the member is paused")
	}
	return p.Node.Propose(ctx, r)
}

// noTransport is the transport of a member that has nobody to send to.
type noTransport struct{}

func (noTransport) Send([]*raftpb.Message)       {}
func (noTransport) ActiveSince(uint64) time.Time { return time.Time{} }
