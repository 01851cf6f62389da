package recipes

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"math"
	"os"
	"reflect"
	"sync"
	"sync/atomic"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/coordd/coordd/proto/coordv1"
	"github.com/coordd/coordd/proto/storeerr"
	"github.com/coordd/coordd/recipes/human"
	"github.com/coordd/coordd/recipes/internal/contexts"
	"github.com/coordd/coordd/recipes/internal/hedging"
)

// Bounds and defaults of SessionOptions.
const (
	DefaultTTLSeconds = 10
	MaxTTLSeconds     = 24 * 60 * 60
	DefaultMaxDrift   = 0.01
	MaxIdentityBytes  = 1024
	MaxLockDelay      = 24 * time.Hour
)

// Fractions of the TTL.
const (
	driftLimit = 0.5 // bounds MaxDrift
	maxMargin  = 0.6 // bounds MaxDrift and GracePeriod together; renewals need the rest
)

// SessionOptions are a session's options; a zero field means its default.
type SessionOptions struct {
	// TTLSeconds is the lease's time to live, 1 to MaxTTLSeconds, by default DefaultTTLSeconds. The store may grant
	// more: etcd raises it to one and a half election timeouts. A crashed holder keeps the lock for this time.
	TTLSeconds int64
	// MaxDrift is how much faster the store's clock may run than the local one, as a fraction above 0 and up to 0.5, by
	// default DefaultMaxDrift. The session ends earlier than its TTL by this fraction.
	MaxDrift float64
	// GracePeriod is how long work has to stop when the store does not answer, up to half of the TTL; by default there is
	// none. The session, and with it each hold's context, ends this long before the store can grant what it holds to
	// another one. The price is a session that survives only shorter outages and renews more often. Raise the TTL by
	// the same time to make up for that; then a crashed holder keeps its lock longer.
	GracePeriod time.Duration
	// Identity names the session's owner to anyone who lists holders and waiters, at most MaxIdentityBytes; by default
	// "<host>/<pid>".
	Identity string
	// LockDelay is how long, at least, others are kept out after a session has ended without releasing what it held, up
	// to MaxLockDelay; by default there is no delay. It is for resources that cannot compare tokens: a holder that was
	// cut off has this time to finish or stop. It costs a second lease, and waiters in a lock's queue that crash leave
	// the delay behind too. Elections have no delay, and keys in etcd's layout have none.
	LockDelay time.Duration
	// Notify receives an Event when an acquisition begins to wait, is granted, fails, is lost or is released: for logs and
	// metrics. The acquisition's goroutine waits for Notify, and several goroutines may call it at a time.
	Notify func(Event)
	// Warn hears when an acquisition disagrees with what is stored: ErrKindDiffers or ErrLimitDiffers. It hears each
	// warning once, as soon as the acquisition waits, holds or finds the name taken. That costs it one read,
	// or two for a semaphore. It also hears why a session has expired, if the store has refused its user. Several goroutines
	// may call it at a time. It must not close the session.
	Warn func(error)
	// Leases sends the lease requests, by default over the client's connection. It is for programs whose client has no
	// connection, such as coordd itself.
	Leases pb.LeaseClient
}

// Defaults fills the zero fields.
func (o *SessionOptions) Defaults() {
	o.TTLSeconds = cmp.Or(o.TTLSeconds, DefaultTTLSeconds)
	o.MaxDrift = cmp.Or(o.MaxDrift, DefaultMaxDrift)
	o.Identity = cmp.Or(o.Identity, fmt.Sprintf("%s/%d", hostname(), os.Getpid()))
}

// Validate names the first field that is out of range.
func (o *SessionOptions) Validate() error {
	ttl := time.Duration(o.TTLSeconds) * time.Second
	switch {
	case o.TTLSeconds < 1 || o.TTLSeconds > MaxTTLSeconds:
		return fmt.Errorf("recipes: session TTL of %d s is not within 1 to %d s", o.TTLSeconds, MaxTTLSeconds)
	case math.IsNaN(o.MaxDrift) || o.MaxDrift <= 0 || o.MaxDrift > driftLimit:
		return fmt.Errorf("recipes: session clock drift %g is not above 0 and up to %g", o.MaxDrift, driftLimit)
	case o.GracePeriod < 0 || o.GracePeriod > ttl/2:
		return fmt.Errorf("recipes: grace period %v is not within 0 to half of the TTL, %v",
			human.Duration(o.GracePeriod), human.Duration(ttl/2))
	case o.GracePeriod.Seconds()+o.MaxDrift*ttl.Seconds() > maxMargin*ttl.Seconds():
		return fmt.Errorf("recipes: grace period %v and clock drift %g leave too little of the TTL to renew it",
			human.Duration(o.GracePeriod), o.MaxDrift)
	case len(o.Identity) > MaxIdentityBytes:
		return fmt.Errorf("recipes: session identity has %d bytes, at most %d", len(o.Identity), MaxIdentityBytes)
	case o.LockDelay < 0 || o.LockDelay > MaxLockDelay:
		return fmt.Errorf("recipes: lock delay %v is not within 0 to %v", human.Duration(o.LockDelay), human.Duration(MaxLockDelay))
	}
	return nil
}

// Session is a lease that is kept alive, and everything held with it. It is safe for concurrent use. It ends once: by
// Close or Detach, when its validity ends on the local clock, or when the store has lost the lease or changed its
// epoch.
type Session struct {
	client *clientv3.Client
	// translated says that the client's KV is not etcd's plain one, and so may translate keys, as for a namespace.
	translated bool
	leases     pb.LeaseClient
	lease      clientv3.LeaseID
	options    SessionOptions
	host       string
	ttl        time.Duration // as granted; before that, as requested
	now        func() time.Duration
	epoch      sessionEpoch
	// delayLease outlives lease by the lock delay; NoLease without one.
	delayLease clientv3.LeaseID
	// attached says that somebody else keeps the lease alive: see AttachSession.
	attached bool
	// borrowed says that somebody else keeps the lease alive and ends attempts: see BorrowSession.
	borrowed bool
	renewals renewals      // used by ResumeSession, then by keepAlive
	requests chan struct{} // has a value for each request in flight, except for renewals
	budget   retryBudget
	guess    layoutGuess
	// reconnected tells listen, with one value, that a new stream has confirmed a keepalive after the last one broke.
	reconnected chan struct{}

	ctx     context.Context
	cancel  context.CancelCauseFunc
	stream  atomic.Pointer[watchStream] // for new watches
	spare   spareStream
	shared  *sharedWatch
	waiting atomic.Int32 // calls that wait for events of a watch
	created atomic.Int64 // entries that the store has created with the lease
	// onCoordd says that the store is coordd, as the header of each keepalive stream tells. coordd starts a watch at a past
	// revision at once, and reports turns. On etcd such a watch waits until the store catches it up, up to 100 ms. So there a
	// watch starts at the present, and a read follows it. That works on coordd too.
	onCoordd atomic.Bool
	// storeKnown says that such a header has arrived.
	storeKnown atomic.Bool
	// settled is a revision that the store had a while ago, so every healthy member has it too: see listen.
	settled atomic.Int64
	// deadline is the end of validity, on the clock now. It is written under mu and read without it.
	deadline atomic.Int64

	mu    sync.Mutex     // orders the end of the session with renewals and with additions to tasks
	tasks sync.WaitGroup // keepAlive, listen, the watches, and for each attempt its creation and its removal

	next chan func()  // tasks for the idle goroutines of work
	idle atomic.Int32 // how many there are

	claimed     sync.Map // each *Delivery that may still have its item
	bypassLocks sync.Map // by path: the *deputy of the session's waiters
	warned      sync.Map // the text of each error that Warn has heard
	stalled     sync.Map // by lease: the silence of its waiters

	resumed bool     // created by ResumeSession
	parties sync.Map // keys of double barrier parties from before the resumption that Enter has continued

	close    sync.Once
	closeErr error
}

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

// ResumeSession takes over the renewals of a lease whose session ended by Detach or whose process ended. The error is
// ErrLeaseGone if the store does not know the lease. A session with a LockDelay cannot be resumed.
func ResumeSession(ctx context.Context, client *clientv3.Client, lease clientv3.LeaseID, o *SessionOptions) (*Session, error) {
	s, err := prepareSession(client, o, localClock())
	if err != nil {
		return nil, err
	}
	if s.options.LockDelay != 0 {
		return nil, errors.New("recipes: a session with a lock delay cannot be resumed")
	}
	if err := s.untilAnswered(ctx, s.readEpoch); err != nil {
		return nil, err
	}
	err = s.untilAnswered(ctx, func(ctx context.Context) error {
		sent := s.now()
		ttlSeconds, err := s.renewLease(ctx, lease)
		if err == nil {
			s.granted(lease, sent, ttlSeconds)
		}
		return err
	})
	if err != nil {
		s.end(err)
		return nil, fmt.Errorf("recipes: resume session %016x: %w", int64(lease), err)
	}
	s.resumed = true
	return s.start(), nil
}

var errNoClient = errors.New("recipes: session without a client")

// prepareSession returns a session that has no lease yet.
func prepareSession(client *clientv3.Client, o *SessionOptions, now func() time.Duration) (*Session, error) {
	if client == nil {
		return nil, errNoClient
	}
	options := withDefaults(o)
	if err := options.Validate(); err != nil {
		return nil, err
	}
	s := baseSession(context.Background(), client, now)
	s.options, s.leases, s.ttl = options, options.Leases, time.Duration(options.TTLSeconds)*time.Second
	s.translated = reflect.TypeOf(client.KV) != reflect.TypeOf(clientv3.NewKVFromKVClient(nil, nil))
	if s.leases == nil {
		s.leases = clientv3.RetryLeaseClient(client)
	}
	return s, nil
}

// baseSession returns what all sessions have. The session ends with ctx.
func baseSession(ctx context.Context, client *clientv3.Client, now func() time.Duration) *Session {
	s := &Session{client: client, host: hostname(), now: now}
	s.requests, s.reconnected, s.next = make(chan struct{}, maxRequests), make(chan struct{}, 1), make(chan func())
	s.shared = &sharedWatch{session: s, added: make(chan *ownWatch)}
	s.ctx, s.cancel = context.WithCancelCause(ctx)
	s.stream.Store(newWatchStream(hedging.FollowRequests(context.WithoutCancel(ctx)), 0))
	return s
}

// isDirect reports whether the session may call the store's services itself. They do not know keys that the client's KV
// translates, and a client without a connection is coordd's own.
func (s *Session) isDirect() bool {
	return !s.attached && !s.translated && s.client.ActiveConnection() != nil
}

// grant gets the leases. The lock delay's lease comes second, because its TTL depends on what the store grants to the
// first.
func (s *Session) grant(ctx context.Context) error {
	ctx = coordv1.WithReserve(ctx) // a lease holds nothing, and programs that read or finish work need one too
	sent := s.now()
	granted, err := s.grantLease(ctx, s.options.TTLSeconds)
	if err != nil {
		return err
	}
	s.granted(clientv3.LeaseID(granted.ID), sent, granted.TTL)
	if s.options.LockDelay == 0 {
		return nil
	}
	// The second lease outlives the first by the lock delay, whichever clock is faster.
	ttlSeconds := math.Ceil((s.ttl + s.options.LockDelay).Seconds() * (1 + s.options.MaxDrift))
	delayed, err := s.grantLease(ctx, int64(ttlSeconds))
	s.delayLease = clientv3.LeaseID(delayed.GetID())
	return err // after an error, the first lease holds nothing yet and expires
}

// grantLease is one hedged try. The leases of its other copies hold nothing, and expire.
func (s *Session) grantLease(ctx context.Context, ttlSeconds int64) (*pb.LeaseGrantResponse, error) {
	return hedgeIf(ctx, s, s.budget.spend, func(ctx context.Context, _ bool) (*pb.LeaseGrantResponse, error) {
		granted, err := s.leases.LeaseGrant(ctx, &pb.LeaseGrantRequest{TTL: ttlSeconds})
		return granted, clientv3.ContextError(ctx, err)
	})
}

func (s *Session) granted(lease clientv3.LeaseID, sent time.Duration, ttlSeconds int64) {
	s.lease, s.ttl = lease, time.Duration(ttlSeconds)*time.Second
	s.deadline.Store(int64(s.validUntil(sent, ttlSeconds)))
}

func (s *Session) start() *Session {
	s.spawn(s.keepAlive)
	s.spawn(s.listen)
	return s
}

// AttachSession returns a session over a lease that somebody else keeps alive, for a server that acts on behalf of its
// client. With clientv3.NoLease the session can only read. It ends with ctx and by Close, and both leave the lease as
// it is. The session does not know how long the lease is valid, so Valid reports only whether the session has ended. It
// does not watch what it holds: Hold.Context does not end when the key is deleted, so use Verify or Guard. It leaves
// the handling of errors to the caller, and repeats a request at most as Hedge does. It acquires in etcd's layout only.
// There a lease has one place, as in etcd's library: another attempt joins the existing one.
func AttachSession(ctx context.Context, client *clientv3.Client, lease clientv3.LeaseID) *Session {
	s := baseSession(ctx, client, func() time.Duration { return 0 })
	s.lease, s.attached, s.epoch.denied = lease, true, errAttached
	s.deadline.Store(math.MaxInt64)
	return s
}

// errAttached refuses acquisitions in recipes' own layout. An attached session would not look after them, and it has
// not read the epoch.
var errAttached = errors.New("recipes: an attached session acquires in etcd's layout only")

// spawn starts a goroutine that outlives its caller, and Close waits for it. It reports false, and does nothing, once the
// session has ended.
func (s *Session) spawn(task func()) (started bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	started = s.ctx.Err() == nil
	if started {
		s.tasks.Go(task)
	}
	return started
}

// maxIdleWorkers bounds the goroutines that a session keeps after a burst of acquisitions.
const maxIdleWorkers = 16

// work runs a task on another goroutine, as spawn does. That goroutine then waits for the next task, because a new one
// would first have to grow its stack, which takes about as long as the request's own work.
func (s *Session) work(task func()) {
	select {
	case s.next <- task:
		return
	default:
	}
	s.spawn(func() {
		for task := task; task != nil; task = s.awaitTask() {
			task()
		}
	})
}

// awaitTask returns the next task of work, or nil if enough goroutines are idle or the session has ended.
func (s *Session) awaitTask() func() {
	defer s.idle.Add(-1)
	if s.idle.Add(1) > maxIdleWorkers {
		return nil
	}

	select {
	case task := <-s.next:
		return task
	case <-s.ctx.Done():
		return nil
	}
}

// Context ends with the session; its cause is then a *LostError, also after Close. A timer on the local clock ends it,
// so a process that did not run can see the end late: Valid is exact.
func (s *Session) Context() context.Context { return s.ctx }

// Lease returns the session's lease. The store deletes keys put with it after the session has ended.
func (s *Session) Lease() clientv3.LeaseID { return s.lease }

// Valid returns nil while the store cannot have expired the lease, by the local clock and MaxDrift, and a *LostError
// from then on. It does no I/O.
func (s *Session) Valid() error {
	if s.ctx.Err() == nil && int64(s.now()) < s.deadline.Load() {
		return nil
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	s.expireIfDue()
	return context.Cause(s.ctx)
}

// Remaining returns the time until the session's validity ends, by the local clock; 0 once it has ended. Renewals
// extend it.
func (s *Session) Remaining() time.Duration {
	if s.Valid() != nil {
		return 0
	}
	return s.remaining()
}

// Close ends the session and everything held with it. It waits for the session's goroutines, gives back the items of
// interrupted consumers, and revokes the lease, unless the session is attached or borrowed. An error means that the
// revocation was not confirmed, and the lease lasts for up to its TTL. Further calls, and calls after Detach, return the
// first result.
func (s *Session) Close() error { return s.closeWithin(context.Background()) }

// Shutdown is Close for a caller with a deadline: once ctx has ended, it waits only one more second for the store.
func (s *Session) Shutdown(ctx context.Context) error {
	ctx, cancel := contexts.ForCleanup(ctx)
	defer cancel()
	return s.closeWithin(ctx)
}

// closeWithin is Close that waits for the store only until ctx ends.
func (s *Session) closeWithin(ctx context.Context) error {
	s.close.Do(func() {
		s.stop()
		if s.attached || s.borrowed {
			return
		}
		// The lease soon expires by itself, but even then the revocation gets one try.
		ctx, cancel := context.WithTimeout(ctx, max(s.requestTimeout(), min(s.remaining(), contexts.ReleaseTimeout)))
		defer cancel()
		s.returnInterrupted(ctx)
		s.closeErr = errors.Join(s.revoke(ctx, s.lease), s.revoke(ctx, s.delayLease))
	})
	return s.closeErr
}

// Detach ends the session in this process. The lease, with everything held, lasts until its TTL ends or ResumeSession
// takes it over.
func (s *Session) Detach() { s.close.Do(s.stop) }

// stop ends the session and waits for its goroutines.
func (s *Session) stop() {
	s.mu.Lock()
	s.end(ErrSessionClosed)
	s.mu.Unlock()
	s.tasks.Wait()
}

func (s *Session) revoke(ctx context.Context, lease clientv3.LeaseID) error {
	if lease == clientv3.NoLease {
		return nil
	}
	send := func(ctx context.Context, _ bool) (*pb.LeaseRevokeResponse, error) {
		resp, err := s.leases.LeaseRevoke(ctx, &pb.LeaseRevokeRequest{ID: int64(lease)})
		return resp, clientv3.ContextError(ctx, err)
	}
	err := s.untilAnswered(ctx, func(ctx context.Context) error {
		_, err := hedge(ctx, s, send)
		return err
	})
	if errors.Is(err, context.Canceled) && ctx.Err() != nil {
		err = context.Cause(ctx) // such as the timeout of outlast
	}
	if err != nil && !storeerr.Is(err, rpctypes.ErrLeaseNotFound) {
		return fmt.Errorf("recipes: revoke lease %016x: %w", int64(lease), err)
	}
	return nil
}

// end ends the session with the given reason, unless it has already ended.
func (s *Session) end(why error) {
	s.cancel(&LostError{What: fmt.Sprintf("session %016x", int64(s.lease)), Err: why})
}

func hostname() string {
	name, err := os.Hostname()
	if err != nil || name == "" {
		return "unknown"
	}
	return name
}
