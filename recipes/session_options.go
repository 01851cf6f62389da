package recipes

import (
	"cmp"
	"fmt"
	"math"
	"os"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/coordd/coordd/recipes/human"
	"github.com/coordd/coordd/recipes/internal/places"
)

// Bounds and defaults of SessionOptions.
const (
	DefaultTTLSeconds = 10
	MaxTTLSeconds     = places.MaxTTLSeconds // one day
	DefaultMaxDrift   = 0.01
	MaxIdentityBytes  = 1024
	MaxLockDelay      = 24 * time.Hour
)

// Fractions of the TTL.
const (
	driftLimit = 0.5 // bounds MaxDrift
	maxMargin  = 0.6 // bounds MaxDrift and GracePeriod together; renewals need the rest
)

// SessionOptions is for changing the defaults of NewSession; a zero field means its default.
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
	//
	// With a TTL of 10 s and no grace period, work has 0.1 s to stop, and survives an outage of 6 s. With a grace period
	// of 3 s, it survives 4 s. With a TTL of 15 s and a grace period of 5 s, it survives 6 s.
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
	// Leases is for coordd's own programs, whose client may have no connection. It sends the lease requests.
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

func hostname() string {
	name, err := os.Hostname()
	if err != nil || name == "" {
		return "unknown"
	}
	return name
}

// sessionKind is the kind of an Event about a session.
const sessionKind = "session"

// notifyNoSession reports that the store does not answer a request for a session.
func (o *SessionOptions) notifyNoSession(after time.Duration, err error) {
	if o.Notify != nil {
		o.Notify(Event{State: Unavailable, Kind: sessionKind, What: sessionKind, After: after, Err: err})
	}
}
