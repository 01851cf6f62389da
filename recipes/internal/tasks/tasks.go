// Package tasks runs the goroutines of a session, so that closing the session can wait for them.
package tasks

import (
	"context"
	"sync"
	"sync/atomic"
)

// maxIdle bounds the goroutines that a Group keeps after a burst of calls of Reuse.
const maxIdle = 16

// Group is the goroutines that end with one context. It is safe for concurrent use.
type Group struct {
	ctx context.Context

	mu      sync.Mutex // orders additions to running with Wait
	running sync.WaitGroup

	next chan func()  // tasks for the idle goroutines of Reuse
	idle atomic.Int32 // how many there are
}

// NewGroup returns a group whose tasks return soon after ctx has ended.
func NewGroup(ctx context.Context) *Group { return &Group{ctx: ctx, next: make(chan func())} }

// Go starts a goroutine. It reports false, and does nothing, once the group's context has ended.
func (g *Group) Go(task func()) (started bool) {
	g.mu.Lock()
	defer g.mu.Unlock()
	if g.ctx.Err() != nil {
		return false
	}
	g.running.Go(task)
	return true
}

// Reuse is Go for short tasks. Their goroutine then waits for the next task, because a new one would first have to grow its
// stack, which takes about as long as a request's own work.
func (g *Group) Reuse(task func()) {
	select {
	case g.next <- task:
		return
	default:
	}

	g.Go(func() {
		for task := task; task != nil; task = g.awaitTask() {
			task()
		}
	})
}

// awaitTask returns the next task of Reuse, or nil if enough goroutines are idle or the context has ended.
func (g *Group) awaitTask() func() {
	defer g.idle.Add(-1)
	if g.idle.Add(1) > maxIdle {
		return nil
	}

	select {
	case task := <-g.next:
		return task
	case <-g.ctx.Done():
		return nil
	}
}

// Wait returns when all tasks have. Call it only after the group's context has ended.
func (g *Group) Wait() {
	// A call of Go that has seen the context alive has the lock until it has added its task.
	g.mu.Lock()
	running := &g.running
	g.mu.Unlock()

	running.Wait()
}
