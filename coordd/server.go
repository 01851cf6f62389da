// Package coordd runs a cluster member as a library. Start connects its parts; Stop ends them in
// the opposite order.
package coordd

import (
	"context"
	"errors"
	"log/slog"
	"net/http"
	"runtime/debug"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/coordd/coordd/coordd/peer"
	"github.com/coordd/coordd/coordd/raftnode"
	"github.com/coordd/coordd/coordd/token"
	"github.com/coordd/coordd/coordd/upkeep"
	"github.com/coordd/coordd/kvcore"
	"github.com/coordd/coordd/proto/coordpb"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc"
)

const (
	// catchUpBytes limits the log that is kept for lagging followers. etcd limits only the number
	// of entries, but one entry here may hold a thousand requests.
	catchUpBytes = 64 << 20
	// stopTimeout limits how long running requests may delay Stop.
	stopTimeout = 2 * time.Second
	// snapshotTimeout limits how long a member that receives a store may take per chunk, or to
	// report what it already holds.
	snapshotTimeout = 30 * time.Second
)

// Server is a running member. Its methods may be called concurrently.
type Server struct {
	cfg Config
	log *slog.Logger

	listeners *listeners
	security  security
	storage   *storage
	self      peer.Self
	transport *peer.Transport
	source    *peer.Source // nil unless this is an observer
	observers peer.Observers
	node      *raftnode.Node
	quota     *upkeep.Quota
	comparer  *upkeep.Comparer
	yielder   *upkeep.Yielder
	voters    *upkeep.Voters
	peers     *grpc.Server
	peerHTTP  *http.Server
	clients   *clients
	tokens    token.Provider
	others    others
	told      atomic.Pointer[[]string] // see knownURLs

	ready    chan struct{}
	failure  context.Context // canceled by failWith
	failWith context.CancelCauseFunc

	ctx     context.Context // canceled by Stop
	stop    context.CancelFunc
	running sync.WaitGroup
}

// Start runs a member until Stop. It fails with ErrConfig, and if a port or the data directory is
// in use, or if the data are damaged. It returns before the member has reached its cluster: see
// Ready.
func Start(cfg Config, log *slog.Logger) (*Server, error) {
	if err := cfg.settle(); err != nil {
		return nil, err
	}
	s := &Server{cfg: cfg, log: log, ready: make(chan struct{}), others: newOthers()}
	s.ctx, s.stop = context.WithCancel(context.Background())
	s.failure, s.failWith = context.WithCancelCause(context.Background())
	if err := s.start(); err != nil {
		s.Stop()
		return nil, err
	}
	return s, nil
}

func (s *Server) start() (err error) {
	if s.listeners, err = listen(&s.cfg); err != nil {
		return err
	}
	var role role
	if s.cfg.joins() {
		if role, err = takeRole(&s.cfg); err != nil {
			return err
		}
	}
	dataDir := s.cfg.dataDir()
	if s.cfg.observes() {
		dataDir = s.cfg.DataDir // empty: the copy is in memory
	}
	s.log.Info("member", "name", s.cfg.Name, "data-dir", dataDir, "client-tls", s.cfg.ClientTLS.String(), "peer-tls", s.cfg.PeerTLS.String(),
		"listen-client-urls", s.ClientURLs(), "listen-peer-urls", s.cfg.ListenPeerURLs)
	if s.security, err = openTLS(&s.cfg, s.log); err != nil {
		return err
	}
	switch {
	case role.isNew:
		return s.startSearch()
	case role.observed != 0 && s.cfg.ForceNewCluster:
		s.cfg.Observe = nil
		s.storage, err = forceCopy(&s.cfg, role.observed, s.security.peer.Client, s.log)
	case role.observed != 0:
		s.storage, err = openJoinedCopy(&s.cfg, role.observed, s.log)
	case s.cfg.observes():
		s.storage, err = openCopy(&s.cfg, s.security.peer.Client, s.log)
	default:
		s.storage, err = openStorage(&s.cfg, s.security.peer.Client)
	}
	if err != nil {
		return err
	}
	go debug.FreeOSMemory() // reading the log and the store needed memory that is free now
	if s.cfg.ForceNewCluster {
		s.log.Warn("started a new cluster of only this member; remove --force-new-cluster from the command line, and add other members with 'member add'")
	}
	if err := s.openTokens(); err != nil {
		return err
	}
	if r := s.storage.recovered; r != nil && r.TornBytes > 0 {
		s.log.Warn("removed an unfinished write from the end of the log; it was never acknowledged", "bytes", r.TornBytes)
	}
	s.self = peer.Self{
		ClusterID: s.storage.clusterID, MemberID: s.storage.memberID, Logs: s.logs(),
		Logger: s.log, TLS: s.security.peer.Client, StuckAfter: snapshotTimeout,
	}
	s.transport = peer.New(peer.Config{
		Self:              s.self,
		CallsOnly:         s.cfg.observes(),
		URLs:              s.peerURLs,
		OpenSnapshot:      s.openSnapshot,
		ReportUnreachable: func(id uint64) { s.node.ReportUnreachable(id) },
		ReportSnapshot:    func(id uint64, ok bool) { s.node.ReportSnapshot(id, ok) },
		Removed:           s.refused,
	})
	if err := s.startNode(); err != nil {
		return err
	}
	s.startUpkeep()
	if err := s.serveClients(); err != nil {
		return err
	}
	s.servePeers() // after serveClients: peer calls use s.clients
	s.running.Go(s.followMembers)
	s.running.Go(s.warnUnprotected)
	if s.cfg.joins() {
		s.running.Go(s.keepInTouch)
	}
	if s.cfg.observes() {
		s.running.Go(s.observe)
		s.running.Go(s.awaitCopy)
		return nil
	}
	s.running.Go(func() { s.voters.Run(s.ctx) })
	s.running.Go(s.publish)
	s.running.Go(s.completeRebuild)
	return nil
}

func (s *Server) startNode() (err error) {
	tick := s.cfg.HeartbeatInterval
	cfg := raftnode.Config{
		ID:              s.storage.memberID,
		Tick:            tick,
		ElectionTicks:   int(s.cfg.ElectionTimeout / tick),
		PreVote:         s.cfg.PreVote,
		RequestTimeout:  requestTimeout(&s.cfg),
		CatchUpBytes:    catchUpBytes,
		CatchUpEntries:  s.cfg.SnapshotCatchupEntries,
		CompactLimit:    s.cfg.CompactionBatchLimit,
		Log:             s.storage.log,
		Recovered:       s.storage.recovered,
		StateMachine:    s.stateMachine(),
		Transport:       s.transport,
		Now:             time.Now,
		InstallSnapshot: s.storage.install,
		Fatal:           s.nodeFailed,
		Logger:          s.log,
	}
	if s.cfg.observes() {
		s.source = s.newSource()
		cfg.Observer, cfg.Transport = true, s.source
	}
	s.node, err = raftnode.Start(cfg)
	return err
}

// requestTimeout is etcd's: 5 s for the queue, plus two election timeouts.
func requestTimeout(cfg *Config) time.Duration { return 5*time.Second + 2*cfg.ElectionTimeout }

func (s *Server) applied() uint64 {
	index, _ := s.storage.store.Applied()
	return index
}

func (s *Server) servePeers() {
	// Wait for handlers: one that receives a store must not write to the directory after Stop.
	s.peers = grpc.NewServer(append(peer.ServerOptions(), grpc.WaitForHandlers(true))...)
	server := peer.NewServer(peer.ServerConfig{
		Self:         s.self,
		Step:         s.node.Step,
		Meet:         s.meet,
		Called:       s.calledBy,
		HungUp:       s.hungUp,
		Snapshots:    s.storage.snaps,
		StepSnapshot: s.stepSnapshot,
		Removed:      s.storage.store.RemovedForGood,
		Requests:     requests{server: s},
		OpenSnapshot: s.openSnapshot,
		Feed:         s.feed,
		ReadIndex:    s.node.ReadIndex,
		Applied:      s.storage.store.LastLink,
		Observers:    &s.observers,
		Source:       s.source,
		Heartbeat:    s.cfg.HeartbeatInterval,
	})
	coordpb.RegisterPeerServer(s.peers, server)
	s.peerHTTP = s.httpServer()
	s.peerHTTP.Handler = server
	s.peerHTTP.SetKeepAlivesEnabled(false)
	for _, l := range s.listeners.peers {
		s.serve(l, s.security.peer, nil, s.peers.Serve, s.peerHTTP.Serve)
	}
}

// hasRun reports whether a member was ever ready: a ready member has published its client URLs.
func (s *Server) hasRun(id uint64) bool {
	return len(memberByID(s.storage.store.Members(), id).GetClientUrls()) > 0
}

// history reports whether this member has served clients before. If not, joins reports whether it
// joins an existing cluster or is being rebuilt.
func (s *Server) history() (hasServed, joins bool, err error) {
	if s.cfg.observes() {
		return false, true, nil
	}
	rebuild, err := s.cfg.layout().Rebuild()
	hasServed = rebuild == nil && s.hasRun(s.storage.memberID)
	return hasServed, rebuild != nil || !hasServed && s.cfg.InitialClusterState == "existing", err
}

// publishRetryInterval is the pause before a member that could not reach its cluster tries again.
const publishRetryInterval = 100 * time.Millisecond

// repeat calls attempt until it returns true, with a pause between two calls. It returns false if ctx ends first.
func repeat(ctx context.Context, pause time.Duration, attempt func() (done bool)) bool {
	for !attempt() {
		select {
		case <-time.After(pause):
		case <-ctx.Done():
			return false
		}
	}
	return true
}

// publish records this member's client URLs in the cluster and then closes ready. At that point the
// member has a leader, has caught up with it, and has raised the epoch if that was due.
func (s *Server) publish() {
	repeat(s.ctx, publishRetryInterval, func() bool {
		err := s.publishOnce()
		if err == nil {
			s.awaitFormed()
			close(s.ready)
			s.running.Go(s.publishLog)
		} else if s.ctx.Err() == nil && !errors.Is(err, raftnode.ErrStopped) {
			s.log.Warn("cannot reach the cluster yet", "error", err)
		}
		return err == nil || errors.Is(err, raftnode.ErrStopped)
	})
}

// publishOnce records this member's client URLs in the store. If they are already recorded, a
// ReadIndex proves that the cluster answers.
func (s *Server) publishOnce() error {
	if s.storage.store.EpochDue() {
		if err := s.quota.RaiseEpoch(s.ctx); err != nil {
			return err
		}
		if !s.storage.store.EpochDue() { // an alarm can prevent the raise
			s.log.Info("raised the epoch of fencing tokens, because revisions may have decreased", "key", kvcore.EpochKey)
		}
	}
	want := s.record()
	own := memberByID(s.storage.store.Members(), want.Id)
	if urls := s.cfg.InitialAdvertisePeerURLs; s.cfg.joins() && !shareURL(own.GetPeerUrls(), urls) { // see checkMoved
		if _, err := s.node.Propose(s.ctx, &pb.MemberUpdateRequest{ID: want.Id, PeerURLs: urls}); err != nil {
			return err
		}
	}
	if own.GetName() == want.Name && slices.Equal(own.GetClientUrls(), want.ClientUrls) && own.GetLogId() == want.LogId {
		return s.node.ReadIndex(s.ctx)
	}
	_, err := s.node.Propose(s.ctx, want)
	return err
}

// record returns what this member publishes about itself.
func (s *Server) record() *coordpb.MemberPublishRequest {
	return &coordpb.MemberPublishRequest{
		Id: s.storage.memberID, Name: s.cfg.Name, ClientUrls: s.advertised(), LogId: s.storage.recovered.ID,
	}
}

// advertised returns AdvertiseClientURLs. If such a URL has port 0 and is also a listen URL, it
// gets the port that the system chose.
func (s *Server) advertised() []string {
	urls := slices.Clone(s.cfg.AdvertiseClientURLs)
	for i, u := range urls {
		if at := slices.Index(s.cfg.ListenClientURLs, u); at >= 0 {
			urls[i] = s.ClientURLs()[at]
		}
	}
	return urls
}

// ClientURLs returns the URLs at which the member serves clients.
func (s *Server) ClientURLs() []string { return slices.Clone(s.listeners.clientURLs) }

// Ports returns the open ports of the member for Config.Sockets of the next start, after [ErrRestart]. So clients wait for
// that start, and get no error. Call it before Stop.
func (s *Server) Ports() ([]Socket, error) { return s.listeners.duplicates() }

// Ready returns a channel that is closed when the member has reached its cluster and serves
// clients.
func (s *Server) Ready() <-chan struct{} { return s.ready }

// Failed returns a channel that is closed when the member fails. Err then returns the reason; call
// Stop.
func (s *Server) Failed() <-chan struct{} { return s.failure.Done() }

// Err returns why the member failed, or nil before Failed is closed.
func (s *Server) Err() error { return context.Cause(s.failure) }

// Stop transfers leadership to another member if this one leads, then ends the member and waits for
// all its goroutines. Acknowledged writes are durable; the next start replays entries that were not
// applied. After a clean Stop the store is complete: a copy of it is a backup.
func (s *Server) Stop() {
	s.handOver()
	s.stop()
	if s.Err() != nil && s.node != nil {
		s.node.Retire() // nothing will answer the running requests
	}
	if s.clients != nil {
		s.clients.stop(stopTimeout)
	}
	if s.peers != nil {
		s.peers.Stop()
		s.peerHTTP.Close()
	}
	if s.node != nil {
		s.node.Stop()
		s.completeStore()
	}
	if s.transport != nil {
		s.transport.Stop()
	}
	s.running.Wait()
	if errors.Is(s.Err(), errNewRole) && s.node != nil {
		if err := s.changeRole(); err != nil {
			s.log.Error("cannot change the role of this machine", "error", err)
		}
	}
	if s.storage != nil {
		if err := s.storage.close(); err != nil {
			s.log.Warn("cannot close the data directory", "error", err)
		}
	}
	s.listeners.close()
}

// Alive returns nil when the replication loop has completed a turn and the disk has finished
// earlier writes. It fails if ctx ends first. It does not check the rest of the cluster; see Ready.
func (s *Server) Alive(ctx context.Context) error {
	if s.node == nil { // it searches its cluster
		return nil
	}
	return s.node.Alive(ctx)
}

// completeStore writes the entries applied since the last flush to the store.
func (s *Server) completeStore() {
	if s.Err() != nil {
		return // the disk may have failed; a later successful write must not hide that
	}
	if _, err := s.storage.store.Flush(); err != nil {
		s.log.Warn("cannot write the latest entries to the store; the next start applies them from the log", "error", err)
	}
}
