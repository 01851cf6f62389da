package recipes

import (
	"cmp"
	"context"
	"errors"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/coordd/coordd/proto/coordv1"
)

// The client's own keepalive loop does not report when it sent the request that was answered. Validity must be counted
// from that moment, because the store may have handled the request, and started the TTL, at any time since.

// keepAlive renews the lease every third of its TTL, and sooner after a failure, until the session ends. It begins at
// once, so that the stream shows from the start when the session loses its connection to the store.
func (s *Session) keepAlive() {
	for wait := time.Duration(0); sleep(s.ctx, min(wait, s.remaining())) && s.Valid() == nil; {
		sent := s.now()
		ttlSeconds, err := s.renew() // sent is before the first of its requests
		switch {
		case errors.Is(err, ErrLeaseGone):
			s.end(err)
		case err != nil:
			wait = min(s.ttl/20, time.Second)
		default:
			s.extend(sent, ttlSeconds)
			wait = time.Duration(ttlSeconds) * time.Second / 3
		}
	}
}

// renew renews the leases and returns the granted TTL. It renews the lease of the lock delay first, so that this one
// outlives the other by the delay even if a request fails in between.
func (s *Session) renew() (ttlSeconds int64, err error) {
	ctx, cancel := context.WithTimeout(s.ctx, min(s.requestTime(), s.remaining()))
	defer cancel()
	if s.delayLease != clientv3.NoLease {
		if _, err := s.renewLease(ctx, s.delayLease); err != nil {
			return 0, err
		}
	}
	return s.renewLease(ctx, s.lease)
}

// renewals is the stream on which a session renews its leases. It stays open: with authentication each new stream is a
// login, which costs the store a password hash.
type renewals struct {
	stream pb.Lease_LeaseKeepAliveClient // nil before the first renewal and after a failure
	ctx    context.Context               // of stream
	end    context.CancelFunc
	broke  bool // the previous stream broke, and no renewal was confirmed since
}

// renewLease sends one keepalive and waits for its answer until ctx ends. After a failure the next keepalive opens
// another stream, for which the client's balancer picks another endpoint. The error is ErrLeaseGone if the store does
// not know the lease.
func (s *Session) renewLease(ctx context.Context, lease clientv3.LeaseID) (ttlSeconds int64, err error) {
	r := &s.renewals
	if r.stream == nil {
		r.ctx, r.end = context.WithCancel(s.ctx)
	}
	inTime := context.AfterFunc(ctx, r.end)
	ttlSeconds, err = s.exchange(lease)
	if !inTime() || err != nil {
		r.end()
		r.stream, r.broke = nil, true
	} else if r.broke {
		r.broke = false
		select {
		case s.reconnected <- struct{}{}:
		default:
		}
	}
	if errors.Is(err, context.Canceled) { // ctx ended during the login before the stream
		err = cmp.Or(ctx.Err(), err)
	}
	if err = clientv3.ContextError(ctx, err); errors.Is(err, rpctypes.ErrLeaseNotFound) || err == nil && ttlSeconds <= 0 {
		return 0, ErrLeaseGone
	}
	return ttlSeconds, err
}

// exchange sends one keepalive on the stream and receives the answer. The stream's header says whether the store is
// coordd. A client without a connection is coordd's own.
func (s *Session) exchange(lease clientv3.LeaseID) (ttlSeconds int64, err error) {
	r := &s.renewals
	if r.stream == nil {
		if r.stream, err = s.leases.LeaseKeepAlive(r.ctx); err != nil {
			return 0, err
		}
	}
	if err := r.stream.Send(&pb.LeaseKeepAliveRequest{ID: int64(lease)}); err != nil {
		return 0, err
	}
	header, err := r.stream.Header() // arrives with the first reply
	if err != nil {
		return 0, err
	}
	s.onCoordd.Store(len(header.Get(coordv1.ServerHeader)) > 0 || s.client.ActiveConnection() == nil)
	reply, err := r.stream.Recv()
	return reply.GetTTL(), err
}

// checkLease is Valid for a session that has just lost a key. It also asks the store for the lease, and ends the session
// if that is gone: the end of a lease deletes its keys before the next keepalive tells the session.
func (s *Session) checkLease() error {
	if err := s.Valid(); err != nil || s.attached {
		return err
	}
	ctx, cancel := context.WithTimeout(s.ctx, 500*time.Millisecond) // short: the owner hears of the loss only afterwards
	defer cancel()
	resp, err := s.leases.LeaseTimeToLive(ctx, &pb.LeaseTimeToLiveRequest{ID: int64(s.lease)})
	if err == nil && resp.TTL < 0 || errors.Is(clientv3.ContextError(ctx, err), rpctypes.ErrLeaseNotFound) {
		s.end(ErrLeaseGone)
	}
	return s.Valid()
}

// validUntil returns when validity ends if the store has acknowledged a request that was sent at sent. The TTL began
// after that and runs on a clock that is at most MaxDrift faster.
func (s *Session) validUntil(sent time.Duration, ttlSeconds int64) time.Duration {
	ttl := float64(min(ttlSeconds, MaxTTLSeconds)) * float64(time.Second)
	return sent + time.Duration(ttl*(1-s.options.MaxDrift))
}

func (s *Session) remaining() time.Duration {
	return max(0, time.Duration(s.deadline.Load())-s.now())
}

// extend moves the deadline. It ends a session that was invalid even for a moment, because a caller may have acted on that.
func (s *Session) extend(sent time.Duration, ttlSeconds int64) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.expireIfDue()
	s.deadline.Store(int64(s.validUntil(sent, ttlSeconds)))
}

// expireIfDue ends the session if its validity has run out. s.mu is held.
func (s *Session) expireIfDue() {
	if s.remaining() == 0 {
		s.end(ErrSessionExpired)
	}
}
