package recipes

import (
	"context"
	"errors"
	"log/slog"
	"slices"
	"sync"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/coordd/coordd/proto/storeerr"
)

// callGroups has a group for each groupKey with running or recent calls of WithLock and its siblings. It is a
// global because those calls get only etcd's client, which has no room for our state.
var callGroups = groupPool{groups: map[groupKey]*pooledGroup{}}

// groupPool decides how long a callGroup lives. To open and close a session costs more than a lock does, so a group
// stays idle for one TTL after its last call, or until its client is closed. The lease of an idle group has no keys: a
// program may exit without revoking it.
type groupPool struct {
	mu     sync.Mutex // guards groups, and the fields of each pooledGroup
	groups map[groupKey]*pooledGroup
}

// pooledGroup is a group with its state in the pool.
type pooledGroup struct {
	*callGroup
	calls   int  // that are running; 0 while the group is idle
	isDirty bool // a call may have left keys, which only the end of their lease removes
	// resume ends the idle time. If it returns false, the group closes in the background and must not be used.
	resume func() bool
}

// join begins a call, which must end with leave.
func (p *groupPool) join(key groupKey) *pooledGroup {
	p.mu.Lock()
	defer p.mu.Unlock()
	g, usable := p.groups[key]
	if usable && g.calls == 0 {
		usable = g.resume()
	}
	if !usable {
		g = &pooledGroup{callGroup: &callGroup{groupKey: key}}
		p.groups[key] = g
	}
	g.calls++
	return g
}

// leaseState says whether a call that has ended may still have keys in the store.
type leaseState int

const (
	hasNoKeys leaseState = iota
	mayHaveKeys
)

// leave ends a call. left is how it leaves its session. The last caller closes a group that
// cannot stay idle, and waits for the store until ctx ends.
func (p *groupPool) leave(ctx context.Context, g *pooledGroup, left leaseState) {
	if mustClose := p.endCall(g, left); mustClose {
		g.close(ctx)
	}
}

func (p *groupPool) endCall(g *pooledGroup, left leaseState) (mustClose bool) {
	p.mu.Lock()
	defer p.mu.Unlock()
	g.calls--
	g.isDirty = g.isDirty || left == mayHaveKeys
	if g.calls > 0 {
		return false
	}
	if g.isDirty || !g.isReusable() {
		delete(p.groups, g.groupKey)
		return true
	}
	p.keepIdle(g)
	return false
}

// keepIdle closes a group after one TTL or with its client, unless g.resume comes first. p.mu is held.
func (p *groupPool) keepIdle(g *pooledGroup) {
	idle, endIdle := context.WithTimeout(g.client.Ctx(), g.ttl())
	cancelClose := context.AfterFunc(idle, func() {
		p.remove(g)
		g.close(g.client.Ctx())
	})
	g.resume = func() bool {
		defer endIdle()
		if !g.isReusable() {
			return false
		}
		return cancelClose()
	}
}

// remove forgets a group, unless join has replaced it already.
func (p *groupPool) remove(g *pooledGroup) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.groups[g.groupKey] == g {
		delete(p.groups, g.groupKey)
	}
}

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

// callGroup is what the calls of one client share. A session for each would overload the store: its
// streams each cost a login.
type callGroup struct {
	groupKey
	queues refCounted[target, *callQueue]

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
func (g *callGroup) joinSession() (_ *SessionProvider, leave func()) {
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
func (g *callGroup) isReusable() bool {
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
func (g *callGroup) close(ctx context.Context) {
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
