package recipes

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"sync"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/coordd/coordd/proto/storeerr"
	"github.com/coordd/coordd/recipes/internal/txn"
	"github.com/coordd/coordd/recipes/retry"
)

// groupKey is what calls must have in common to share a session.
type groupKey struct {
	client *clientv3.Client
	sessionTiming
}

// sessionTiming has the options of a Locker that belong to its sessions.
type sessionTiming struct {
	ttlSeconds  int64
	gracePeriod time.Duration
}

func (t sessionTiming) ttl() time.Duration { return time.Duration(t.ttlSeconds) * time.Second }

// callerGroup is what the calls of one client share. A session for each would overload the store: its
// streams each cost a login.
type callerGroup struct {
	groupKey
	queues refCounted[target, *callerQueue]

	mu       sync.Mutex // guards sessions, and their callers
	sessions []*sharedSession
}

// sharedSession is a session with the number of callers that wait or hold with it.
type sharedSession struct {
	*SessionProvider
	callers int
}

// maxSessionCallers bounds the keys of a lease. For each new one, the store checks the permissions for all others.
const maxSessionCallers = 128

// target is what a caller waits for.
type target struct{ kind, name string }

func (t target) defaultPrefix() string {
	switch t.kind {
	case semaphoreKind:
		return DefaultSemaphorePrefix
	case electionKind:
		return DefaultElectionPrefix
	}
	return DefaultLockPrefix
}

func (t target) isHeldBy(h *Hold) bool { return t == target{h.entry.what, h.entry.name()} }

// joinSession returns a session that has room for one more caller, until leave.
func (g *callerGroup) joinSession() (_ *SessionProvider, leave func()) {
	g.mu.Lock()
	defer g.mu.Unlock()
	i := slices.IndexFunc(g.sessions, func(s *sharedSession) bool { return s.callers < maxSessionCallers })
	if i < 0 {
		i = len(g.sessions)
		g.sessions = append(g.sessions, &sharedSession{SessionProvider: NewSessionProvider(g.client, lockerSessionOptions(g.client, g.sessionTiming))})
	}
	s := g.sessions[i]
	s.callers++
	return s.SessionProvider, func() {
		g.mu.Lock()
		defer g.mu.Unlock()
		s.callers--
	}
}

// isReusable reports whether a group without calls has exactly one session, whose renewals are on time. A session that
// has missed a renewal could expire just after the next grant. The further sessions of a burst are not worth renewing.
func (g *callerGroup) isReusable() bool {
	if len(g.sessions) != 1 {
		return false
	}
	s := g.sessions[0].current
	return s != nil && s.Remaining() > s.validity()/2
}

// close closes the sessions of a group without calls, and waits for the store until ctx ends.
//
// After an outage each lease has its whole TTL again, and the next caller would wait behind its own process. So a revocation
// without an answer goes on until the store is back or the client is closed.
func (g *callerGroup) close(ctx context.Context) {
	for _, s := range g.sessions {
		if storeerr.IsTransient(s.closeWithin(ctx)) {
			go func() { _ = s.current.revoke(g.client.Ctx(), s.current.lease) }() // if the store refuses, the lease expires
		}
	}
}

// lockerSessionOptions returns the options of the sessions that a Locker opens.
func lockerSessionOptions(client *clientv3.Client, timing sessionTiming) *SessionOptions {
	return &SessionOptions{
		TTLSeconds:  timing.ttlSeconds,
		GracePeriod: timing.gracePeriod,
		Warn:        func(warning error) { slog.Warn(warning.Error()) },
		Notify: func(e Event) {
			switch {
			case e.Kind != sessionKind:
			case errors.Is(e.Err, storeerr.ErrNoUsers):
				slog.Warn("recipes: the store refuses all users", "endpoints", client.Endpoints(), "error", e.Err)
			case e.After > outageSilence: // a shorter wait shows only an early deadline
				slog.Warn("recipes: the store does not answer", "endpoints", client.Endpoints(), "error", e.Err)
			}
		},
	}
}

// sessionAcquirer is one acquisition with a given session.
type sessionAcquirer func(context.Context, *Session) (*Hold, error)

// acquireInSession counts the caller toward a session until its wait or its hold has ended.
func (g *callerGroup) acquireInSession(ctx context.Context, t target, acquire sessionAcquirer) (*Hold, error) {
	sessions, leave := g.joinSession()
	hold, err := acquireThroughOutages(ctx, sessions, acquire)
	if err != nil {
		leave()
		return nil, explainDenial(err, t.name)
	}
	context.AfterFunc(hold.Context(), leave)
	return hold, nil
}

// explainDenial adds to a denied permission how to get it. It returns other errors as they are.
func explainDenial(err error, name string) error {
	if !txn.IsDenied(err) {
		return err
	}
	return fmt.Errorf("%w; an administrator permits this name with `coordctl credentials grant` and --lock-prefix %q", err, name+"/")
}

// acquireThroughOutages calls acquire, and again with a new session after each outage.
func acquireThroughOutages(ctx context.Context, sessions *SessionProvider, acquire sessionAcquirer) (*Hold, error) {
	for {
		hold, err := acquireInLiveSession(ctx, sessions, acquire)
		if !IsOutage(err) || ctx.Err() != nil {
			return hold, err
		}
		if !retry.Sleep(ctx, restartDelay) {
			return nil, errors.Join(ctx.Err(), err)
		}
	}
}

// acquireInLiveSession calls acquire, and once more if the session turns out to have ended before the caller could enter
// a queue. An idle session hears late that its lease was revoked, or that the store was restored.
func acquireInLiveSession(ctx context.Context, sessions *SessionProvider, acquire sessionAcquirer) (*Hold, error) {
	s, err := sessions.Session(ctx)
	if err != nil {
		return nil, err
	}
	created := stateOf[createdEntries](s).Load()
	hold, err := acquire(ctx, s)
	hasEnded := errors.Is(err, ErrLeaseGone) || errors.Is(err, ErrEpochChanged)
	if !hasEnded || stateOf[createdEntries](s).Load() > created {
		return hold, err
	}
	s, err = sessions.Session(ctx)
	if err != nil {
		return nil, err
	}
	return acquire(ctx, s)
}
