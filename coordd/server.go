// Package coordd runs a cluster member as a library. Start starts these parts in their order, and Stop ends them:
//
//	config*.go       the settings; config_parts.go hands each part its share of them
//	budget.go        the bounds of the buffers
//	address.go       finds and follows the address of a machine with Config.Join
//	ports.go         the listening sockets; tls.go their TLS, secret.go with a secret
//	package storage  the log and the store, or the copy of an observer
//	package replica  Raft, the connections to the other machines, and the background work
//	clients.go       the gRPC services; handler.go the HTTP routes
//	peers.go         the servers on the peer ports
//	waiting.go       what clients get from a machine that waits for its cluster
package coordd

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"net/http"
	"slices"
	"sync"

	"google.golang.org/grpc"

	"github.com/coordd/coordd/coordd/internal/cluster/address"
	"github.com/coordd/coordd/coordd/internal/cluster/bootstrap"
	"github.com/coordd/coordd/coordd/internal/cluster/member"
	"github.com/coordd/coordd/coordd/internal/cluster/replica"
	"github.com/coordd/coordd/coordd/internal/storage"
	"github.com/coordd/coordd/coordd/internal/storage/damage"
	"github.com/coordd/coordd/coordd/internal/transport/peer"
)

// The errors that a program may want to tell apart.
var (
	// ErrConfig reports an invalid setting. The error text names it and says what to write instead.
	ErrConfig = storage.ErrConfig
	// ErrRestart is the reason of [Server.Err] when a server with Config.Join must start again: call Stop, then Start with the
	// same Config. The cluster has made the machine a member or an observer, an observer needs a new copy, or the
	// machine has a new address.
	ErrRestart = storage.ErrRestart
	// ErrNoSource reports that no source of an observer answers.
	ErrNoSource = storage.ErrNoSource
	// ErrNobody reports that no other member can provide the data that a damaged member lacks.
	ErrNobody = storage.ErrNoHealthyPeer
)

// Server is a running member. Its methods may be called concurrently.
type Server struct {
	log *slog.Logger

	// The parts, in the order of their start.
	ports   *ports
	storage *storage.Storage
	replica *replica.Replica // nil while a machine with Config.Join searches its cluster, or may not vote
	clients *clients
	peers   *peers

	reason func() string // why the machine waits; nil if it does not. See tellClients

	failure context.Context // canceled by fail
	fail    context.CancelCauseFunc
	ctx     context.Context // canceled by Stop
	stop    context.CancelFunc
	running sync.WaitGroup
}

// Start runs a member until Stop. It fails with ErrConfig, and if a port or the data directory is
// in use, or if the data are damaged. It returns before the member has reached its cluster: see
// Ready.
func Start(cfg Config, log *slog.Logger) (*Server, error) {
	err := cfg.settle()
	if err != nil && !errors.Is(err, address.ErrNotYet) {
		return nil, err
	}
	s := &Server{log: log}
	s.ctx, s.stop = context.WithCancel(context.Background())
	s.failure, s.fail = context.WithCancelCause(context.Background())
	if err != nil {
		err = s.awaitAddress(&cfg, err)
	} else {
		err = s.start(&cfg)
	}
	if err != nil {
		s.Stop()
		return nil, storage.AdviseSpace(err)
	}
	s.running.Go(func() { s.recheck(&cfg) })
	return s, nil
}

func (s *Server) start(cfg *Config) (err error) {
	if s.ports, err = openPorts(cfg, s.log, s.run); err != nil {
		return err
	}
	data := cfg.forStorage(s.ports.security.peer.Dial, s.log)
	data.FoundingRefusal = cfg.checkFounding(s.ports)
	data.OpenURLs = func(hasUsers bool) (clients, peers []string) { return cfg.openURLs(s.ports, hasUsers) }
	if s.storage, err = storage.Open(data); err != nil {
		return err
	}
	if err := cfg.admitEmptySecret(s.storage, s.log); err != nil {
		return err
	}
	if err := cfg.admitOpenPorts(s.ports, s.storage, s.log); err != nil {
		return err
	}
	if err := cfg.admitAllowPlain(s.storage); err != nil {
		return err
	}
	s.followAddress(cfg)
	if s.storage.Store == nil {
		search := &bootstrap.Search{
			URLs: cfg.Join, Advertised: cfg.InitialAdvertisePeerURLs, Listen: cfg.ListenPeerURLs, Memory: s.storage,
			TLS: s.ports.security.dialWithoutData, OtherSecret: s.ports.security.otherSecret, Logger: s.log, Process: member.RandomID(),
			Interval: replica.AnnounceEvery * cfg.ElectionTimeout, Quiet: quietFor * cfg.ElectionTimeout,
		}
		s.peers = serveSearch(cfg, s.ports, search)
		s.running.Go(func() { s.settle(cfg, search) })
		return s.tellClients(cfg, search.Reason)
	}
	if s.storage.Waits {
		return s.awaitProof(cfg)
	}
	if s.replica, err = replica.Start(s.ctx, cfg.forReplica(s.storage, s.ports, s.fail)); err != nil {
		return err
	}
	if err := s.followSwitch(cfg); err != nil {
		return err
	}
	if s.clients, err = serveClients(s.ctx, cfg, s.replica, s.ports); err != nil {
		return err
	}
	server := s.replica.Run(s.clients.rpc, s.clients.stop)
	s.peers = servePeers(s.ports, peer.ServerOptions(), server, server)
	s.running.Go(func() { s.clients.warnUnprotected(s.ctx) })
	return nil
}

// run serves a port in a goroutine. If that fails, the member fails.
func (s *Server) run(serve func() error) {
	s.running.Go(func() {
		err := serve()
		closed := errors.Is(err, net.ErrClosed) || errors.Is(err, http.ErrServerClosed) || errors.Is(err, grpc.ErrServerStopped)
		if err != nil && !closed && s.ctx.Err() == nil {
			s.fail(err)
		}
	})
}

// settle searches the cluster and creates the data of this machine. Then the server fails with ErrRestart.
func (s *Server) settle(cfg *Config, search *bootstrap.Search) {
	cluster, err := search.Run(s.ctx)
	if s.ctx.Err() != nil {
		return
	}
	s.peers.grpc.Stop() // from now on, this machine does not wait anymore
	if err != nil {
		s.fail(err)
		return
	}
	if cluster == nil {
		if err := cfg.checkFounding(s.ports); err != nil {
			s.fail(err)
			return
		}
	}
	if err := s.storage.Settle(cluster); err != nil {
		s.fail(err)
		return
	}
	s.fail(storage.ErrNewRole)
}

// Stop transfers leadership to another member if this one leads, then ends the member and waits for
// all its goroutines. Acknowledged writes are durable; the next start replays entries that were not
// applied. After a clean Stop the store is complete: a copy of it is a backup.
func (s *Server) Stop() {
	if s.replica != nil && s.Err() == nil {
		s.replica.TransferLeadership()
	}
	s.stop()
	if s.replica != nil && s.Err() != nil {
		s.replica.Node.Retire() // nothing will answer the running requests
	}
	if s.clients != nil { // first: their last requests need the peers
		s.clients.stop()
	}
	if s.peers != nil {
		s.peers.grpc.Stop()
		s.peers.http.Close()
	}
	if s.replica != nil {
		s.replica.Stop()
		s.completeData()
	}
	s.running.Wait()
	if s.storage != nil {
		if err := s.storage.Close(); err != nil {
			s.log.Warn("cannot close the data directory", "error", err)
		}
	}
	if s.ports != nil {
		s.ports.close()
	}
}

// completeData prepares the data of a stopped replica for the next start. After a failure it writes nothing: the disk may
// have failed, and a later successful write must not hide that.
func (s *Server) completeData() {
	switch {
	case s.Err() == nil:
		if _, err := s.storage.Store.Flush(); err != nil {
			s.log.Warn("cannot write the latest entries to the store; the next start applies them from the log", "error", err)
		}
	case errors.Is(s.Err(), storage.ErrNewRole):
		if err := s.storage.ChangeRole(); err != nil {
			s.log.Error("cannot change the role of this machine", "error", err)
		}
	}
}

// ClientURLs returns the URLs at which the member serves clients.
func (s *Server) ClientURLs() []string { return slices.Clone(s.ports.clientURLs) }

// Ports returns the open ports of the member for Config.Sockets of the next start, after [ErrRestart]. So clients wait for
// that start, and get no error. Call it before Stop.
func (s *Server) Ports() ([]Socket, error) { return s.ports.duplicates() }

// Ready returns a channel that is closed when the member has reached its cluster and serves
// clients.
func (s *Server) Ready() <-chan struct{} {
	if s.replica == nil {
		return nil // a search ends with ErrRestart
	}
	return s.replica.Ready()
}

// Failed returns a channel that is closed when the member fails. Err then returns the reason; call
// Stop.
func (s *Server) Failed() <-chan struct{} { return s.failure.Done() }

// Err returns why the member failed, or nil before Failed is closed.
func (s *Server) Err() error { return storage.AdviseSpace(context.Cause(s.failure)) }

// Alive returns nil when the replication loop has completed a turn and the disk has finished
// earlier writes. It fails if ctx ends first. It does not check the rest of the cluster; see Ready.
func (s *Server) Alive(ctx context.Context) error {
	if s.replica == nil { // it searches its cluster
		return nil
	}
	return s.replica.Node.Alive(ctx)
}

// Rebuild repairs the data of a stopped member from the other members, so that Start can use them.
// It does nothing if the data are sound.
//
// If the log is sound, the member keeps its identity and gets the store of another member. If not,
// the member must not vote again: the cluster removes it and adds a learner in its place, with new
// data. Start completes the rebuild from a record in the data directory: it promotes the learner
// and clears a CORRUPT alarm. A machine with Config.Join becomes an observer instead, and the cluster
// replaces its member. Damaged data are kept in damaged-<time>.
//
// Rebuild fails with [ErrConfig], with [ErrNobody], and if the other members have no quorum without
// this one. A repeated call continues an interrupted rebuild, also after a crash.
func Rebuild(ctx context.Context, cfg Config, log *slog.Logger) error {
	if err := cfg.settle(); err != nil {
		return err
	}
	if cfg.missesSecret() {
		return cfg.emptySecretError()
	}
	if cfg.ForceNewCluster {
		return fmt.Errorf("%w: %s with --force-new-cluster: give one of them", ErrConfig, damage.RebuildFlag)
	}
	security, err := openTLS(&cfg, log)
	if err != nil {
		return err
	}
	if err := cfg.noteMoveBeforeRebuild(); err != nil {
		return cfg.layout().AdviseAccess(err)
	}
	return storage.Rebuild(ctx, cfg.forStorage(security.peer.Dial, log))
}
