package recipes

import (
	"context"
	"errors"
	"fmt"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/coordd/coordd/proto/coordv1"
	"github.com/coordd/coordd/proto/storeerr"
	"github.com/coordd/coordd/recipes/internal/hedging"
	"github.com/coordd/coordd/recipes/retry"
)

// The client's own keepalive loop does not report when it sent the request that was answered. Validity must be counted
// from that moment, because the store may have handled the request, and started the TTL, at any time since.

// keepAlive renews the lease after a third of its validity, and sooner after a failure, until the session ends. It begins
// at once, so that the stream shows from the start when the session loses its connection to the store.
func (s *Session) keepAlive() {
	var refusal error // of the credentials, since the last renewal
	for wait := time.Duration(0); retry.Sleep(s.ctx, min(wait, s.remaining())) && s.Valid() == nil; {
		sent := s.now()
		ttlSeconds, err := s.renew() // sent is before the first of its requests
		switch {
		case errors.Is(err, ErrLeaseGone):
			s.end(err)
		case storeerr.IsAccess(err):
			refusal, wait = err, s.store.hedgeDelay()
		case err != nil:
			wait = s.store.hedgeDelay()
		default:
			refusal = nil
			s.extend(sent, ttlSeconds)
			s.store.budget.refund()
			wait = sent + s.validity()/3 - s.now()
		}
	}
	if refusal != nil && s.options.Warn != nil && errors.Is(s.Valid(), ErrSessionExpired) {
		s.options.Warn(fmt.Errorf("%w, because the store has refused its renewal: %w", ErrSessionExpired, refusal))
	}
}

// validity returns how long a renewal lets the session last, apart from the drift of clocks.
func (s *Session) validity() time.Duration { return s.ttl - s.options.GracePeriod }

// renew renews the leases and returns the granted TTL. It renews the lease of the lock delay first, so that this one
// outlives the other by the delay even if a request fails in between.
func (s *Session) renew() (ttlSeconds int64, err error) {
	ctx, cancel := context.WithTimeout(s.ctx, min(s.store.timeout(), s.remaining()))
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

	// reconnected tells listen, with one value, that a new stream has confirmed a keepalive after the last one broke.
	reconnected chan struct{}
}

// renewLease renews a lease and waits for the confirmation until ctx ends. The error is ErrLeaseGone if the store does not
// know the lease.
func (s *Session) renewLease(ctx context.Context, lease clientv3.LeaseID) (ttlSeconds int64, err error) {
	request := &pb.LeaseKeepAliveRequest{ID: int64(lease)}
	reply, err := hedge(ctx, s.store, always, func(ctx context.Context, first bool) (*pb.LeaseKeepAliveResponse, error) {
		if first {
			return s.renewOnStream(ctx, request)
		}
		// On the wire, a unary call is a stream with one message. etcd's client needs no login for it.
		reply := new(pb.LeaseKeepAliveResponse)
		return reply, s.client.ActiveConnection().Invoke(ctx, pb.Lease_LeaseKeepAlive_FullMethodName, request, reply)
	})
	if err == nil {
		err = s.confirmLeader(ctx, reply.GetHeader())
	}
	if err != nil {
		s.renewals.drop()
	}

	err = clientv3.ContextError(ctx, err)
	hasExpired := err == nil && reply.GetTTL() <= 0
	if hasExpired || storeerr.Is(err, rpctypes.ErrLeaseNotFound) {
		return 0, ErrLeaseGone
	}
	return reply.GetTTL(), err
}

// confirmLeader proves that an answer about a lease came from the current leader. coordd's leader asks a quorum before it
// answers. etcd's does not: after a pause, it can renew a lease that its successor lets expire, or deny one that its
// successor has granted. So on etcd a linearizable read must still have the term of the answer. A user who may not read
// the epoch has no key for that read.
func (s *Session) confirmLeader(ctx context.Context, answer *pb.ResponseHeader) error {
	if s.store.isCoordd.Load() || s.epoch.denied != nil || answer.GetRaftTerm() == 0 { // a proxy may leave the term out
		return nil
	}
	now, err := s.store.get(clientv3.WithRequireLeader(ctx), EpochKey, clientv3.WithCountOnly())
	if err == nil && now.Header.GetRaftTerm() > answer.GetRaftTerm() {
		return rpctypes.ErrLeaderChanged
	}
	return err
}

// renewOnStream sends one keepalive and waits for its answer until ctx ends. A stream that owes an answer is not used
// again: that answer would confirm the next keepalive.
func (s *Session) renewOnStream(ctx context.Context, request *pb.LeaseKeepAliveRequest) (*pb.LeaseKeepAliveResponse, error) {
	r := &s.renewals
	if r.stream == nil {
		r.ctx, r.end = context.WithCancel(s.ctx)
		if !r.broke { // the first stream
			r.ctx = hedging.FollowRequests(r.ctx)
		}
	}

	stopWaiting := context.AfterFunc(ctx, r.end)
	reply, err := s.exchange(request)
	wasInTime := stopWaiting()

	if !wasInTime || err != nil {
		r.drop()
	} else if r.broke {
		r.broke = false
		select {
		case r.reconnected <- struct{}{}:
		default:
		}
	}
	if errors.Is(err, context.Canceled) && ctx.Err() != nil { // during the login before the stream
		if storeerr.Is(err, rpctypes.ErrAuthFailed) {
			return nil, fmt.Errorf("%w: %w", ctx.Err(), rpctypes.ErrAuthFailed)
		}
		return nil, ctx.Err()
	}
	return reply, err
}

// drop ends the stream. The next keepalive opens another one, for which the client's balancer picks the next endpoint.
func (r *renewals) drop() {
	r.end()
	r.stream, r.broke = nil, true
}

// exchange sends one keepalive on the stream and receives the answer. The stream's header says whether the store is
// coordd. A client without a connection is coordd's own.
func (s *Session) exchange(request *pb.LeaseKeepAliveRequest) (_ *pb.LeaseKeepAliveResponse, err error) {
	r := &s.renewals
	if r.stream == nil {
		if r.stream, err = s.leases.LeaseKeepAlive(r.ctx); err != nil {
			return nil, err
		}
	}
	if err := r.stream.Send(request); err != nil {
		return nil, err
	}
	header, err := r.stream.Header() // arrives with the first reply
	if err != nil {
		return nil, err
	}

	// A stream that has ended without a reply has no header, and says nothing about the store.
	if isOwn := s.client.ActiveConnection() == nil; isOwn || header != nil {
		s.store.isCoordd.Store(isOwn || len(header.Get(coordv1.ServerHeader)) > 0)
		s.store.isKnown.Store(true)
	}
	return r.stream.Recv()
}

// explainTimeout limits a request for the reason of a loss. It is short: the owner hears of the loss only afterwards.
const explainTimeout = 500 * time.Millisecond

// checkLease is Valid for a session that has just lost a key. It also asks the store for the lease, and ends the session
// if that is gone: the end of a lease deletes its keys before the next keepalive tells the session.
func (s *Session) checkLease() error {
	if err := s.Valid(); err != nil || s.kind.servesOneCall() {
		return err
	}
	ctx, cancel := context.WithTimeout(s.ctx, explainTimeout)
	defer cancel()
	resp, err := s.leases.LeaseTimeToLive(ctx, &pb.LeaseTimeToLiveRequest{ID: int64(s.lease)})
	gone := resp.GetTTL() < 0 || storeerr.Is(err, rpctypes.ErrLeaseNotFound) // 0 is less than a second
	if gone && s.confirmLeader(ctx, resp.GetHeader()) == nil {
		s.end(ErrLeaseGone)
	}
	return s.Valid()
}

// validUntil returns when validity ends if the store has acknowledged a request that was sent at sent. The TTL began
// after that and runs on a clock that is at most MaxDrift faster. The grace period must fit in before its end.
func (s *Session) validUntil(sent time.Duration, ttlSeconds int64) time.Duration {
	ttl := float64(min(ttlSeconds, MaxTTLSeconds)) * float64(time.Second)
	return sent + time.Duration(ttl*(1-s.options.MaxDrift)) - s.options.GracePeriod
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
