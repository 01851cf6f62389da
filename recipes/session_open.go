package recipes

import (
	"context"
	"errors"
	"fmt"
	"math"
	"reflect"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/coordd/coordd/proto/coordv1"
	"github.com/coordd/coordd/proto/storeerr"
	"github.com/coordd/coordd/recipes/internal/tasks"
	"github.com/coordd/coordd/recipes/internal/txn"
	"github.com/coordd/coordd/recipes/internal/watch"
)

var errNoClient = errors.New("recipes: session without a client")

// NewSession grants a lease and keeps it alive until Close; nil options mean defaults. ctx applies only to the start.
func NewSession(ctx context.Context, client *clientv3.Client, o *SessionOptions) (*Session, error) {
	return newSession(ctx, client, o, localClock())
}

func newSession(ctx context.Context, client *clientv3.Client, o *SessionOptions, now func() time.Duration) (*Session, error) {
	s, err := prepareSession(client, o, now)
	if err != nil {
		return nil, err
	}

	if err := s.whileOpening(ctx, s.readEpoch); err != nil {
		return nil, err
	}
	if err := s.whileOpening(ctx, s.grant); err != nil {
		return nil, fmt.Errorf("recipes: grant session lease: %w", err)
	}
	return s.start(), nil
}

// ResumeSession is for coordd's own programs; others call [ResumeHold]. It takes over the renewals of a lease whose session
// has ended by Detach, or with its process. The error is ErrLeaseGone if the store does not know the lease. A session with a
// LockDelay cannot be resumed.
func ResumeSession(ctx context.Context, client *clientv3.Client, lease clientv3.LeaseID, o *SessionOptions) (*Session, error) {
	s, err := prepareSession(client, o, localClock())
	if err != nil {
		return nil, err
	}
	if s.options.LockDelay != 0 {
		return nil, errors.New("recipes: a session with a lock delay cannot be resumed")
	}
	s.kind = resumedLease

	if err := s.store.repeatWhileAway(ctx, s.readEpoch); err != nil {
		return nil, err
	}
	err = s.store.repeatWhileAway(ctx, func(ctx context.Context) error {
		sent := s.now()
		ttlSeconds, err := s.renewLease(ctx, lease)
		if err == nil {
			s.setLease(lease, sent, ttlSeconds)
		}
		return err
	})
	if err != nil {
		s.end(err)
		return nil, fmt.Errorf("recipes: resume session %016x: %w", int64(lease), err)
	}
	return s.start(), nil
}

// prepareSession returns a session that has no lease yet.
func prepareSession(client *clientv3.Client, o *SessionOptions, now func() time.Duration) (*Session, error) {
	if client == nil {
		return nil, errNoClient
	}
	options := valueOf(o)
	options.Defaults()
	if err := options.Validate(); err != nil {
		return nil, err
	}

	s := baseSession(context.Background(), client, now)
	s.options = options
	s.ttl = time.Duration(options.TTLSeconds) * time.Second
	s.store.translatesKeys = reflect.TypeOf(client.KV) != reflect.TypeOf(clientv3.NewKVFromKVClient(nil, nil))

	s.leases = options.Leases
	if s.leases == nil {
		s.leases = clientv3.RetryLeaseClient(client)
	}
	return s, nil
}

// baseSession returns what all kinds of sessions have. The session ends with ctx.
func baseSession(ctx context.Context, client *clientv3.Client, now func() time.Duration) *Session {
	s := &Session{client: client, host: hostname(), now: now}
	s.ctx, s.cancel = context.WithCancelCause(ctx)
	s.tasks = tasks.NewGroup(s.ctx)
	s.store = &requester{session: s, inFlight: make(localTurns, maxRequests)}
	s.renewals.reconnected = make(chan struct{}, 1)
	return s
}

// whileOpening repeats a request of a session that has no lease yet. A caller without a deadline waits as long as the store
// is away, so it reports that after each TTL, and at the deadline.
func (s *Session) whileOpening(ctx context.Context, step func(context.Context) error) error {
	started := s.now()
	reported := started
	err := s.store.repeatWhileAway(ctx, func(try context.Context) error {
		err := step(try)

		isAway := storeerr.IsTransient(err) && ctx.Err() == nil
		if now := s.now(); isAway && now-reported >= s.ttl {
			reported = now
			s.options.notifyNoSession(now-started, txn.Explain(s.client, err))
		}
		return err
	})

	if err != nil && errors.Is(ctx.Err(), context.DeadlineExceeded) {
		s.options.notifyNoSession(s.now()-started, err)
	}
	return err
}

// grant gets the leases. The lock delay's lease comes second, because its TTL depends on what the store grants to the
// first.
func (s *Session) grant(ctx context.Context) error {
	ctx = coordv1.WithReserve(ctx) // a lease holds nothing, and programs that read or finish work need one too
	sent := s.now()
	granted, err := s.grantLease(ctx, s.options.TTLSeconds, s.store.budget.spend)
	if err != nil {
		return err
	}
	s.setLease(clientv3.LeaseID(granted.ID), sent, granted.TTL)
	if s.options.LockDelay == 0 {
		return nil
	}

	// The second lease outlives the first by the lock delay, whichever clock is faster.
	ttlSeconds := math.Ceil((s.ttl + s.options.LockDelay).Seconds() * (1 + s.options.MaxDrift))
	delayed, err := s.grantLease(ctx, int64(ttlSeconds), s.store.budget.spend)
	s.delayLease = clientv3.LeaseID(delayed.GetID())
	return err // after an error, the first lease holds nothing yet and expires
}

// grantLease is one hedged try. The leases of its other copies hold nothing, and expire.
func (s *Session) grantLease(ctx context.Context, ttlSeconds int64, mayCopy func() bool) (*pb.LeaseGrantResponse, error) {
	return hedge(ctx, s.store, mayCopy, func(ctx context.Context, _ bool) (*pb.LeaseGrantResponse, error) {
		granted, err := s.leases.LeaseGrant(ctx, &pb.LeaseGrantRequest{TTL: ttlSeconds})
		return granted, clientv3.ContextError(ctx, err)
	})
}

// setLease records the store's answer to a grant or a first renewal.
func (s *Session) setLease(lease clientv3.LeaseID, sent time.Duration, ttlSeconds int64) {
	s.lease, s.ttl = lease, time.Duration(ttlSeconds)*time.Second
	s.deadline.Store(int64(s.validUntil(sent, ttlSeconds)))
}

// start begins the background work that the session's kind has. The session has its TTL and its epoch by now.
func (s *Session) start() *Session {
	s.watches = watch.New(watch.Config{
		Client:         s.client,
		Session:        s.ctx,
		Tasks:          s.tasks,
		RequestTimeout: s.store.timeout(),
		HedgeDelay:     s.store.hedgeDelay(),
		CanHedge:       s.store.canHedge,
		CheckPeriod:    s.checkPeriod,
		WatchesEpoch:   s.epoch.denied == nil,
	})

	if s.kind.ownsLease() {
		s.tasks.Go(s.keepAlive)
	}
	if s.epoch.denied == nil { // otherwise the session has no key that it surely may watch
		s.tasks.Go(s.listen)
	}
	return s
}
