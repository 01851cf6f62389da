package recipes

import (
	"context"
	"sync"
)

// callerGroups has a group for each groupKey with running or recent calls of WithLock and its siblings. It is a
// global because those calls get only etcd's client, which has no room for our state.
var callerGroups = groupPool{groups: map[groupKey]*pooledGroup{}}

// groupPool decides how long a callerGroup lives. To open and close a session costs more than a lock does, so a group
// stays idle for one TTL after its last call, or until its client is closed. The lease of an idle group has no keys: a
// program may exit without revoking it.
type groupPool struct {
	mu     sync.Mutex // guards groups, and the fields of each pooledGroup
	groups map[groupKey]*pooledGroup
}

// pooledGroup is a group with its state in the pool.
type pooledGroup struct {
	*callerGroup
	calls   int  // that are running; 0 while the group is idle
	isDirty bool // a call may have left keys, which only the end of their lease removes
	// resume ends the idle time. If it returns false, the group closes in the background and must not be used.
	resume func() bool
}

// contexts.Merge begins a call, which must end with leave.
func (p *groupPool) join(key groupKey) *pooledGroup {
	p.mu.Lock()
	defer p.mu.Unlock()
	g, usable := p.groups[key]
	if usable && g.calls == 0 {
		usable = g.resume()
	}
	if !usable {
		g = &pooledGroup{callerGroup: &callerGroup{groupKey: key}}
		p.groups[key] = g
	}
	g.calls++
	return g
}

// leave ends a call. clean says that the call has left nothing in its session. The last caller closes a group that
// cannot stay idle, and waits for the store until ctx ends.
func (p *groupPool) leave(ctx context.Context, g *pooledGroup, clean bool) {
	if mustClose := p.endCall(g, clean); mustClose {
		g.close(ctx)
	}
}

func (p *groupPool) endCall(g *pooledGroup, clean bool) (mustClose bool) {
	p.mu.Lock()
	defer p.mu.Unlock()
	g.calls--
	g.isDirty = g.isDirty || !clean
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
