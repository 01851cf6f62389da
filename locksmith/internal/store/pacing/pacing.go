// Package pacing keeps a fleet from holding its store down.
//
// A client repeats and hedges a request that gets no answer. If thousands do so, as after an outage, every answer comes too late,
// and the overload never ends. So a paced client whose requests time out sends only one at a time, and pauses after each for
// as long as it has taken. A few prompt answers in a row end that, or many slow ones: the link may just be slow.
// Open streams, which renew leases, are not held back.
package pacing

import (
	"context"
	"math/rand/v2"
	"sync"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/coordd/coordd/proto/storeerr"
)

const (
	promptAnswer    = 250 * time.Millisecond
	minTimeout      = 2 * time.Second // a shorter one says nothing about the store
	maxLatency      = 3 * time.Second
	maxPacedAnswers = 60 // well above what an agent needs to report after an outage
)

// pingTimeout lets connections outlast a stall of the store. Otherwise the handshakes and logins of the whole fleet would
// reach the store just when it has a backlog. A client still leaves a dead member well within an agent's lease.
const pingTimeout = 15 * time.Second

// Configure paces the one client that is made from config.
func Configure(config *clientv3.Config) {
	config.DialKeepAliveTimeout = pingTimeout
	config.DialOptions = append(config.DialOptions, grpc.WithChainUnaryInterceptor(newPacer().intercept))
}

type pacer struct {
	mu       sync.Mutex
	conn     *grpc.ClientConn // the first one; a client dials further ones only to ask single members
	answered time.Time        // when the store last did
	timeout  error            // of the last request that had one; nil: requests are not paced
	latency  time.Duration    // that the store is expected to have; each answer can halve it
	answers  int              // since that timeout
	next     time.Time        // when the next request may leave
	changed  chan struct{}    // is closed when that may be sooner
}

func newPacer() *pacer { return &pacer{changed: make(chan struct{})} }

func (p *pacer) intercept(
	ctx context.Context, method string, request, reply any, conn *grpc.ClientConn, invoke grpc.UnaryInvoker, opts ...grpc.CallOption,
) error {
	if !p.paces(conn) {
		return invoke(ctx, method, request, reply, conn, opts...)
	}
	if err := p.awaitTurn(ctx); err != nil {
		return err
	}
	sent := time.Now()
	err := invoke(ctx, method, request, reply, conn, opts...)
	p.record(sent, err)
	return err
}

func (p *pacer) paces(conn *grpc.ClientConn) bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.conn == nil {
		p.conn = conn
	}
	return p.conn == conn
}

// awaitTurn returns the last timeout if ctx ends first. That error says why no member could be reached.
func (p *pacer) awaitTurn(ctx context.Context) error {
	for hasWaited := false; ; hasWaited = true {
		deadline, hasDeadline := ctx.Deadline()
		p.mu.Lock()
		timeout, wait, changed := p.timeout, time.Until(p.next), p.changed
		if hasWaited && hasDeadline && time.Until(deadline) < min(p.latency, minTimeout) { // the answer would come too late
			wait = maxLatency
		}
		isTurn := timeout == nil || wait <= 0
		if isTurn { // unless it is answered
			p.next = time.Now().Add(p.latency + rand.N(p.latency+promptAnswer))
		}
		p.mu.Unlock()
		if isTurn {
			return nil
		}
		select {
		case <-changed:
		case <-time.After(wait):
		case <-ctx.Done():
			return timeout
		}
	}
}

// record notes how a request has ended.
func (p *pacer) record(sent time.Time, err error) {
	p.mu.Lock()
	defer p.mu.Unlock()
	now, took := time.Now(), time.Since(sent)
	switch code := status.Code(err); {
	case code == codes.DeadlineExceeded:
		if took >= minTimeout && p.answered.Before(sent) { // otherwise only one member is slow
			p.timeout, p.latency, p.answers = err, maxLatency, 0
		}
		return
	case code != codes.Canceled && !storeerr.IsTransient(err):
		p.answered, p.latency = now, min(max(took, p.latency/2), maxLatency)
		if p.answers++; p.latency < promptAnswer || p.answers >= maxPacedAnswers {
			p.timeout = nil
		}
	}
	close(p.changed)
	p.next, p.changed = now.Add(min(took, p.latency)), make(chan struct{})
}
