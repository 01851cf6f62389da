package raftnode

import (
	"context"

	"go.etcd.io/raft/v3/raftpb"
	"google.golang.org/protobuf/proto"

	"github.com/coordd/coordd/kvcore"
)

// Stepped is a Node without goroutines: a worker runs only when its method is called. Clock, disk
// and network come from the Config. So a whole cluster can run on one goroutine, in an order that
// the caller chooses. Of the Node's own methods, call only those that do not block. Stepped is not
// safe for concurrent use.
type Stepped struct{ *Node }

// Work tells which workers of a Stepped have work.
type Work struct{ Loop, Log, Apply, Flush bool }

// StartStepped is Start for a Stepped. Call Stop at the end.
func StartStepped(cfg Config) (*Stepped, error) {
	n, err := newNode(cfg)
	if err != nil {
		return nil, err
	}
	return &Stepped{n}, nil
}

// Stop fails waiting requests with ErrStopped.
func (s *Stepped) Stop() {
	s.Node.Stop()
	s.failRequests()
}

// Due returns the workers that were woken since their last step. After a failure of the node it
// returns none.
func (s *Stepped) Due() Work {
	if s.ctx.Err() != nil {
		return Work{}
	}
	return Work{
		Loop:  len(s.wake) > 0,
		Log:   len(s.appends.wake) > 0,
		Apply: len(s.applies.wake) > 0,
		Flush: len(s.flushNow)+len(s.removals) > 0,
	}
}

// Tick runs the loop for one tick.
func (s *Stepped) Tick() {
	if s.ctx.Err() == nil {
		s.tick()
		s.Loop()
	}
}

// Loop runs the loop without a tick.
func (s *Stepped) Loop() {
	s.step(s.wake, func() error { s.turn(); return nil })
}

// WriteLog runs the log writer: usually one write and one sync.
func (s *Stepped) WriteLog() { s.step(s.appends.wake, s.writeLog) }

// Apply runs the applier on all committed entries.
func (s *Stepped) Apply() { s.step(s.applies.wake, s.apply) }

// Flush runs the flusher. Call it at intervals too, not only when Due reports it.
func (s *Stepped) Flush() { s.step(s.flushNow, s.flush) }

func (s *Stepped) step(wake <-chan struct{}, worker func() error) {
	poll(wake)
	if s.ctx.Err() != nil {
		return
	}
	if err := worker(); err != nil {
		s.fail(err)
	}
}

// Pending is a request in progress. It receives the outcome.
type Pending <-chan kvcore.Result

// BeginPropose is Propose without waiting.
func (s *Stepped) BeginPropose(ctx context.Context, req proto.Message) (Pending, error) {
	c := s.newRequest(ctx, req)
	return c.result, s.enqueue(c)
}

// BeginConfChange is ProposeConfChange without waiting. Its result must not be used before a flush.
func (s *Stepped) BeginConfChange(req proto.Message) (Pending, error) {
	c := s.newRequest(context.Background(), req)
	return c.result, s.enqueueChange(c)
}

// BeginRead is ReadIndex without waiting.
func (s *Stepped) BeginRead() (Pending, error) {
	c := s.newRequest(context.Background(), nil)
	if s.KnowsAll() {
		c.result <- kvcore.Result{}
		return c.result, nil
	}
	return c.result, s.enqueueRead(c)
}

// BeginFlush is AwaitFlush without waiting; the channel is closed after the flush.
func (s *Stepped) BeginFlush() (flushed <-chan struct{}) { return s.requestFlush(s.flushNow) }

// BeginSnapshot is StepSnapshot without waiting; the channel receives its answer.
func (s *Stepped) BeginSnapshot(m *raftpb.Message) (wanted <-chan bool) { return s.stepSnapshot(m) }

// BeginTransfer is TransferLeader without waiting.
func (s *Stepped) BeginTransfer(to uint64) { s.do(func() { s.raw.TransferLeader(to) }) }
