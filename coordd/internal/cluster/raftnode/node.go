package raftnode

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"go.etcd.io/raft/v3"
	"go.etcd.io/raft/v3/raftpb"
	"google.golang.org/protobuf/proto"

	"github.com/coordd/coordd/coordd/internal/storage/wal"
	"github.com/coordd/coordd/kvcore"
)

// Errors of requests. After ErrLeaderChanged, ErrStopped and ErrTimeout the proposal may have been applied
// or may still be applied.
var (
	ErrNoLeader        = errors.New("raftnode: no leader")
	ErrLeaderChanged   = errors.New("raftnode: leader changed")
	ErrStopped         = errors.New("raftnode: stopped")
	ErrTimeout         = errors.New("raftnode: request timed out")
	ErrTooManyRequests = errors.New("raftnode: too many waiting requests")
	ErrTooLarge        = errors.New("raftnode: request too large")
	ErrNotLeader       = errors.New("raftnode: not leader")
	// ErrForgotten: the log lacks entries that this member has acknowledged.
	ErrForgotten      = errors.New("raftnode: the log lacks acknowledged entries")
	ErrTransferFailed = errors.New("raftnode: leadership transfer timed out")
)

// StateMachine applies committed entries. One worker calls Apply, CheckMembership, ApplyMembership and
// CompactStep; another calls Flush. ApplyMembership gets only requests that CheckMembership accepted at the
// same index.
type StateMachine interface {
	SetTime(millis int64) // of the next Apply
	LastTime() (millis int64)
	Apply(index, term uint64, reqs []proto.Message) []kvcore.Result
	CheckMembership(index uint64, req proto.Message) error
	ApplyMembership(index, term uint64, req proto.Message, cs *raftpb.ConfState) proto.Message
	Applied() (index, term uint64)
	ConfState() *raftpb.ConfState
	Removed(member uint64) bool
	CompactStep(limit int) (removed int, more bool)
	Unflushed() int
	Flush() (index uint64, err error)
}

// Transport carries messages to other members. Send never blocks and drops messages beyond its limits.
// ActiveSince returns zero while a member is not connected: entries and proposals for that member are lost
// then.
type Transport interface {
	Send(msgs []*raftpb.Message)
	ActiveSince(member uint64) time.Time
}

// Log keeps what raft must not forget; [wal.Log] documents the methods.
type Log interface {
	Save(hs *raftpb.HardState, entries []*raftpb.Entry, sync bool) error
	SaveSnapshot(wal.Position) error
	Release(upTo uint64) error
	Stat(index uint64) (term uint64, dataBytes int, err error)
	Entries(lo, hi uint64) ([]*raftpb.Entry, error)
	Collectors() []prometheus.Collector
}

// Config configures a Node. Every field but Memory is required.
type Config struct {
	ID             uint64
	Tick           time.Duration       // also the interval of a leader's heartbeats
	ElectionTicks  int                 // election timeout, in ticks; greater than 1
	PreVote        bool                // before an election, ask whether it can be won
	RequestTimeout time.Duration       // a request that waits longer fails with ErrTimeout
	CatchUpBytes   int                 // bytes of log kept for lagging followers
	CatchUpEntries uint64              // the same limit in entries; the lower limit applies
	FitLog         func(bytes int) int // lowers CatchUpBytes to what the disk can spare now; may be nil
	Memory         Memory              // zero: DefaultMemory
	// CompactLimit bounds one compaction step: the keys that it examines between two entries, or the records
	// that it removes between two flushes.
	CompactLimit int
	// Observer says that this node is no member: it gets committed entries from a [Feed] and never votes. It needs
	// neither Log nor Recovered.
	Observer     bool
	Log          Log
	Recovered    *wal.Recovered
	StateMachine StateMachine
	Transport    Transport
	Now          func() time.Time
	// InstallSnapshot replaces the state machine's content with the received
	// snapshot that meta describes.
	InstallSnapshot func(meta *raftpb.SnapshotMetadata) error
	// Fatal is called once with the error that stops this member; it must not block.
	Fatal  func(error)
	Logger *slog.Logger
}

// Status is a snapshot of a node's state. Leader is 0 when no leader is known.
type Status struct {
	ID, Leader, Term, Committed, Applied uint64
	Learner                              bool
	LeaderChanges                        uint64 // how many leader changes this node saw, including the first leader
}

// IsLeader reports whether this member believes that it is the leader.
func (s Status) IsLeader() bool { return s.Leader == s.ID }

// Node is one raft member. Its methods may be called concurrently.
type Node struct {
	cfg     Config
	raw     *raft.RawNode // owned by loop
	entries *entryLog
	// installing is the index of the last snapshot that raft accepted; written by loop. While applied is
	// lower, the installation is in progress.
	installing atomic.Uint64

	inbox     inbox
	proposals proposals
	reads     reads
	responder *responder
	feeds     sync.Map // has the open Feeds as keys
	clocks    clocks
	appends   *queue // to logWriter
	applies   *queue // to applier

	metrics metrics
	lag     lag

	writer  logWriter
	applier applier
	// writeBegan is when the running write to the log began, or nil; written by logWriter.
	writeBegan atomic.Pointer[time.Time]

	wake      chan struct{}                 // pokes loop; capacity 1
	flushNow  chan struct{}                 // pokes flusher; capacity 1
	removals  chan struct{}                 // wakes flusher for compacted records, after its pause; capacity 1
	nextFlush atomic.Pointer[chan struct{}] // closed when the next flush to begin is durable; replaced by flusher
	release   atomic.Uint64                 // the log up to this index may be deleted; set by flusher, read by logWriter

	feedPause     atomic.Int64  // ticks for which an observer still expects no message; loop counts it down
	leaderTracker leaderTracker // owned by loop
	responses     responses     // owned by loop
	lastAnswer    appendAnswer  // owned by loop
	conflicts     conflicts     // owned by loop

	probes []chan struct{} // waiting Alive calls, in order; owned by loop

	status   atomic.Pointer[Status] // written by loop; Status fills in Applied and Learner
	applied  atomic.Uint64          // written by applier
	reported atomic.Uint64          // applied index that raft knows; raft never reads entries up to it again; written by loop

	voters atomic.Pointer[raftpb.ConfState] // as raft has them; written by loop

	lastRead atomic.Pointer[time.Time] // when a backup or a feed last followed the log

	leadership atomic.Pointer[leadership] // loop ends and replaces it when the leader or the term changes

	fatal sync.Once
	stop  context.CancelFunc
	ctx   context.Context
	done  sync.WaitGroup
}

const (
	// maxMessageBytes bounds the entries of one append message and of one
	// proposal batch.
	maxMessageBytes = 1 << 20
	// maxApplyBytes bounds committed entries handed to the applier at a time.
	maxApplyBytes = 8 << 20
	// maxCommandBytes bounds one request.
	maxCommandBytes     = 64 << 20
	maxInflightMessages = 512
)

// Start starts the member and its goroutines.
func Start(cfg Config) (*Node, error) {
	n, err := newNode(cfg)
	if err != nil {
		return nil, err
	}
	n.done.Go(n.loop)
	n.done.Go(func() { n.work(n.appends.wake, n.writeLog) })
	n.done.Go(func() { n.work(n.applies.wake, n.apply) })
	n.done.Go(n.runFlushes)
	return n, nil
}

// work calls a worker's function each time the worker is woken, until the node stops.
func (n *Node) work(wake <-chan struct{}, step func() error) {
	for {
		select {
		case <-n.ctx.Done():
			return
		case <-wake:
		}
		if err := step(); err != nil {
			n.fail(err)
			return
		}
	}
}

// newNode returns a node whose workers do not run yet.
func newNode(cfg Config) (*Node, error) {
	applied, appliedTerm := cfg.StateMachine.Applied()
	if cfg.Observer {
		cfg.Log, cfg.Recovered = NoLog{}, &wal.Recovered{Snapshot: wal.Position{Index: applied, Term: appliedTerm}}
	}
	if cfg.Memory == (Memory{}) {
		cfg.Memory = DefaultMemory()
	}
	entries, err := newEntryLog(cfg)
	if err != nil {
		return nil, err
	}
	raw, err := raft.NewRawNode(&raft.Config{
		ID:                        cfg.ID,
		ElectionTick:              cfg.ElectionTicks,
		HeartbeatTick:             1,
		Storage:                   entries,
		Applied:                   applied,
		AsyncStorageWrites:        true,
		MaxSizePerMsg:             maxMessageBytes,
		MaxCommittedSizePerReady:  maxApplyBytes,
		MaxUncommittedEntriesSize: uint64(cfg.Memory.Uncommitted + proposers*maxMessageBytes), // each exceeds its share by an entry
		MaxInflightMsgs:           maxInflightMessages,
		MaxInflightBytes:          uint64(max(cfg.Memory.Inflight, maxMessageBytes)),
		CheckQuorum:               true,
		PreVote:                   cfg.PreVote,
		StepDownOnRemoval:         true,
		Logger:                    raftLogger{cfg.Logger},
	})
	if err != nil {
		return nil, fmt.Errorf("raftnode: start raft: %w", err)
	}
	ctx, cancel := context.WithCancel(context.Background())
	n := &Node{
		cfg:       cfg,
		raw:       raw,
		entries:   entries,
		proposals: newProposals(cfg.Memory.Waiting),
		reads:     newReads(),
		metrics:   newMetrics(),
		appends:   newQueue(),
		applies:   newQueue(),
		applier:   applier{term: appliedTerm},
		conflicts: conflicts{logs: map[uint64]bool{}, stores: map[uint64]bool{}},
		wake:      make(chan struct{}, 1),
		flushNow:  make(chan struct{}, 1),
		removals:  make(chan struct{}, 1),
		stop:      cancel,
		ctx:       ctx,
	}
	n.responder = &responder{now: cfg.Now, metrics: &n.metrics}
	n.proposals.answers, n.reads.answers = n.responder, n.responder
	n.nextFlush.Store(new(make(chan struct{})))
	n.leadership.Store(newLeadership())
	n.applied.Store(applied)
	n.reported.Store(applied)
	n.status.Store(new(Status))
	n.publishStatus()
	n.noteVoters(cfg.StateMachine.ConfState())
	if n.isSoleVoter() {
		// No other member can lead: do not wait for an election timeout.
		err = raw.Campaign()
		notify(n.wake)
	}
	return n, err
}

// Stop ends all goroutines and fails waiting requests with ErrStopped. After it returns, the caller owns
// the log again.
func (n *Node) Stop() {
	n.stop()
	n.done.Wait()
}

// Retire fails all present and future requests with ErrStopped. The member continues to vote and to
// replicate until Stop.
func (n *Node) Retire() { n.do(n.failRequests) }

func (n *Node) failRequests() {
	n.reads.fail(ErrStopped)
	n.proposals.fail(ErrStopped)
}

// Step accepts a message from another member. It never blocks: beyond a bound it drops messages, as a
// network may.
func (n *Node) Step(_ context.Context, m *raftpb.Message) error {
	if raft.IsLocalMsg(m.GetType()) || raft.IsLocalMsgTarget(m.GetFrom()) {
		return fmt.Errorf("raftnode: a peer sent a local message of type %s", m.GetType())
	}
	if n.inbox.putPeer(m) {
		notify(n.wake)
	}
	return nil
}

// StepSnapshot tells raft about a received snapshot that is ready to be installed. It reports whether the
// caller must keep the snapshot for InstallSnapshot: raft rejects one of an old term or without new
// entries. With ErrStopped the answer is unknown, and wanted is true.
func (n *Node) StepSnapshot(m *raftpb.Message) (wanted bool, err error) {
	wanted, err = await(context.Background(), n, n.stepSnapshot(m))
	return wanted || err != nil, err
}

func (n *Node) stepSnapshot(m *raftpb.Message) (wanted <-chan bool) {
	answer := make(chan bool, 1)
	meta := m.GetSnapshot().GetMetadata()
	meta.ConfState = n.cfg.raftState(meta.GetConfState())
	n.do(func() {
		n.renewTerm(m)
		if !n.hasOtherHistory(m) {
			_ = n.raw.Step(m) // Step fails only for messages that are out of date
		}
		n.handleReadies()
		index := meta.GetIndex()
		// Raft may have accepted this snapshot in an earlier call.
		answer <- index <= n.installing.Load() && n.applied.Load() < index
	})
	return answer
}

// ReportUnreachable tells raft that a message to a member was lost.
func (n *Node) ReportUnreachable(id uint64) {
	n.do(func() { n.raw.ReportUnreachable(id) })
}

// ReportSnapshot tells raft whether a member received its snapshot.
func (n *Node) ReportSnapshot(id uint64, ok bool) {
	status := raft.SnapshotFinish
	if !ok {
		status = raft.SnapshotFailure
	}
	n.do(func() { n.raw.ReportSnapshot(id, status) })
}

// Status returns the node's current state.
func (n *Node) Status() Status {
	s := *n.status.Load()
	s.Applied = n.applied.Load()
	s.Learner = slices.Contains(n.cfg.StateMachine.ConfState().GetLearners(), n.cfg.ID)
	return s
}

// fail reports the error that stops this member, and stops it. ErrStopped is not a failure.
func (n *Node) fail(err error) {
	if errors.Is(err, ErrStopped) {
		return
	}
	n.fatal.Do(func() {
		n.stop()
		n.cfg.Fatal(err)
	})
}

// await returns the next value of c. It fails with the context's error, or with ErrStopped.
func await[T any](ctx context.Context, n *Node, c <-chan T) (v T, err error) {
	select {
	case v = <-c:
	case <-ctx.Done():
		err = ctx.Err()
	case <-n.ctx.Done():
		err = ErrStopped
	}
	return v, err
}

// notify puts a token into a channel of capacity 1 if it is empty.
func notify(c chan struct{}) {
	select {
	case c <- struct{}{}:
	default:
	}
}

// poll receives from a channel without waiting.
func poll[T any](c <-chan T) (v T, received bool) {
	select {
	case v = <-c:
		return v, true
	default:
		return v, false
	}
}
