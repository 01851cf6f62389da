package peer

import (
	"context"
	"errors"
	"io"
	"log/slog"
	"net"
	"sync"
	"sync/atomic"
	"time"

	"go.etcd.io/raft/v3/raftpb"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/connectivity"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"

	"github.com/coordd/coordd/proto/coordpb"
	"github.com/coordd/coordd/proto/coordv1"
	"github.com/coordd/coordd/recipes/retry"
)

// reopenDelay is the delay before a broken or rejected stream is opened again.
const reopenDelay = 50 * time.Millisecond

// sender manages the connection, queue and goroutines for one other member.
type sender struct {
	id     uint64
	urls   []string
	config *Config
	log    *slog.Logger
	conn   *grpc.ClientConn
	client coordpb.PeerClient
	queue  *queue

	known           KnownURLs // where urls come from; guarded by Transport.mu
	sendingSnapshot atomic.Bool
	stateAtConnect  atomic.Pointer[coordv1.MemberState] // see Transport.StateAtConnect; written by connect

	ctx     context.Context
	cancel  context.CancelFunc
	running sync.WaitGroup
}

// newSender starts two goroutines: connect keeps a stream open, and write sends messages on it. Each snapshot
// has another one, and a stream of its own.
func newSender(ctx context.Context, c *Config, id uint64, urls []string) (*sender, error) {
	conn, err := c.dial(id, urls)
	if err != nil {
		return nil, err
	}
	s := &sender{
		id:     id,
		urls:   urls,
		config: c,
		log:    c.Logger.With("peer", hex(id)),
		conn:   conn,
		client: coordpb.NewPeerClient(conn),
		queue:  newQueue(),
	}
	s.ctx, s.cancel = context.WithCancel(ctx)
	if c.CallsOnly {
		s.running.Go(s.keepConnected)
		return s, nil
	}
	s.running.Go(s.connect)
	s.running.Go(s.queue.write)
	return s, nil
}

func (s *sender) stop() {
	s.cancel()
	s.queue.close()
	s.running.Wait()
	s.conn.Close()
}

// startSnapshot sends the snapshot in the background, unless one is being sent.
func (s *sender) startSnapshot(m *raftpb.Message) (started bool) {
	if !s.sendingSnapshot.CompareAndSwap(false, true) {
		return false
	}
	s.running.Go(func() {
		err := s.sendSnapshot(m)
		if other, ok := errors.AsType[*otherHistoryError](err); ok {
			s.ignoreWhileItHolds(other.held)
		} else if err != nil {
			s.log.Warn("cannot send the snapshot to the member", "error", err)
			retry.Sleep(s.ctx, backoffAfter(err))
		}
		s.sendingSnapshot.Store(false)
		s.config.ReportSnapshot(s.id, err == nil)
	})
	return true
}

// keepConnected notes since when the member can be called.
func (s *sender) keepConnected() {
	for {
		state := s.conn.GetState()
		since := time.Time{}
		switch state {
		case connectivity.Ready:
			since = time.Now()
		case connectivity.Idle:
			s.conn.Connect()
		}
		s.queue.attach(nil, since)
		if !s.conn.WaitForStateChange(s.ctx, state) {
			return
		}
	}
}

// connect opens a new stream whenever the old one ends.
func (s *sender) connect() {
	logged := codes.OK // last logged status code of a failure to open a stream
	for {
		opened, err := s.stream()
		if s.ctx.Err() != nil {
			return
		}
		s.config.ReportUnreachable(s.id)
		if errors.Is(err, ErrRemoved) {
			s.config.Removed(s.id)
		}
		if errors.Is(err, ErrDisplaced) {
			s.config.Displaced()
		}
		switch code := status.Code(err); {
		case opened:
			logged = codes.OK
			s.log.Warn("lost the connection to the member", "error", err)
		case code != logged:
			logged = code
			s.log.Warn("cannot reach the member; trying again", "urls", s.urls, "error", err)
		}

		delay := reopenDelay
		if errors.Is(err, errTooOld) {
			delay = tooOldDelay
		}
		if !retry.Sleep(s.ctx, delay) {
			return
		}
	}
}

// stream opens one stream and waits until it ends. The member sends its header after it has
// accepted the caller, and nothing else before the end.
func (s *sender) stream() (opened bool, err error) {
	ctx, cancel := context.WithCancelCause(metadata.NewOutgoingContext(s.ctx, s.config.Origin().metadata()))
	defer cancel(nil)
	stream, err := s.client.Messages(ctx)
	if err != nil {
		return false, err
	}
	header, err := stream.Header()
	if err != nil {
		return false, err
	}
	if header == nil { // the stream ended without a header; RecvMsg returns the reason
		return false, stream.RecvMsg(new(coordpb.MessagesEnd))
	}

	state, err := checkRelease(ctx, s.client)
	if state != nil {
		s.stateAtConnect.Store(state)
	}
	if err != nil {
		return false, err
	}

	to := &directWriter{stream: stream, opened: make(chan net.Conn, 1), failed: cancel}
	if tickets := header.Get(ticketKey); len(tickets) == 1 {
		s.running.Go(func() { s.openDirect(ctx, tickets[0], to.opened) })
	}
	s.log.Info("connected to the member")
	s.queue.attach(to, time.Now())
	defer s.queue.detach(to)
	err = stream.RecvMsg(new(coordpb.MessagesEnd))
	if ctx.Err() != nil {
		return true, context.Cause(ctx)
	}
	if err != nil {
		return true, err
	}
	return true, io.EOF
}
