package grpcserver

import (
	"container/list"
	"context"
	"errors"
	"sync"
	"time"

	"github.com/coordd/coordd/coordd/clientconn"
)

const (
	// patience is how long a client may take to read a response while there is no room. After that, the client is
	// disconnected if it has read less than readRate bytes per second. A faster client gets another second for each
	// readRate bytes of the response.
	patience = 10 * time.Second
	readRate = 256 << 10
	// lookInterval is how often the server looks for slow clients while there is no room.
	lookInterval = 500 * time.Millisecond
)

// ErrNoRoom says that the unread responses of all clients take as much memory as the server allows.
var ErrNoRoom = errors.New("grpcserver: no room for the response")

// room bounds the memory of responses until clients have read them. While there is no room, it disconnects clients
// that do not read. Others still get room if one client takes everything: see clientconn.Fair.
type room struct {
	bound int

	mu      sync.Mutex // guards all below
	taken   int
	exceeds *Reply // the one call that may exceed the bound, or nil
	clients map[string]*sharer
	all     list.List // *held, oldest first
	looked  time.Time
	freed   chan struct{} // closed when memory is released; nil: no call waits
}

// sharer is a client with responses in memory, or with calls that wait for their turn.
type sharer struct {
	taken   int
	waiting int
	turn    chan struct{} // capacity 1; held by the call that competes with other clients
}

// held is the memory of one response.
type held struct {
	room    *room
	conn    *conn  // nil for a call in this process
	whose   string // "" for small responses that share a write
	bytes   int
	since   time.Time
	written int64 // bytes written to the connection before
	at      *list.Element
}

// count changes the record of a client, which exists only while it counts something. The caller holds mu.
func (r *room) count(whose string, taken, waiting int) *sharer {
	c := r.clients[whose]
	if c == nil {
		c = &sharer{turn: make(chan struct{}, 1)}
		r.clients[whose] = c
	}
	c.taken += taken
	if c.waiting += waiting; c.taken == 0 && c.waiting == 0 {
		delete(r.clients, whose)
	}
	return c
}

// admits reports whether there is room for more bytes of a client. The caller holds mu.
func (r *room) admits(whose string, bytes int) bool {
	has := 0
	if c := r.clients[whose]; c != nil {
		has = c.taken
	}
	return clientconn.Fair(r.bound, bytes, has, r.taken)
}

// prepare returns memory that is not counted yet. The caller holds no lock.
func (r *room) prepare(to *conn, whose string) *held {
	h := &held{room: r, conn: to, whose: whose}
	if to != nil {
		h.written = to.progress()
	}
	return h
}

// force counts bytes until release, even beyond the bound.
func (h *held) force(bytes int) *held {
	h.room.mu.Lock()
	defer h.room.mu.Unlock()
	return h.grow(bytes)
}

// grow counts more bytes. The caller holds room.mu.
func (h *held) grow(bytes int) *held {
	if h.at == nil {
		h.since, h.at = time.Now(), h.room.all.PushBack(h)
	}
	h.bytes += bytes
	h.room.taken += bytes
	if h.whose != "" {
		h.room.count(h.whose, bytes, 0)
	}
	return h
}

func (h *held) release() {
	r := h.room
	r.mu.Lock()
	defer r.mu.Unlock()
	r.all.Remove(h.at)
	h.grow(-h.bytes)
	r.wake()
}

// wake wakes the calls in await. The caller holds mu.
func (r *room) wake() {
	if r.freed != nil {
		close(r.freed)
		r.freed = nil
	}
}

// await waits until ready returns true. It calls ready with r.mu held.
func (r *room) await(ctx context.Context, ready func() bool) error {
	for {
		r.mu.Lock()
		done := ready()
		if !done && r.freed == nil {
			r.freed = make(chan struct{})
		}
		freed := r.freed
		r.mu.Unlock()
		if done {
			return nil
		}
		r.cutIdle()
		select {
		case <-freed:
		case <-time.After(lookInterval):
		case <-ctx.Done():
			return ctx.Err()
		}
	}
}

// cutIdle disconnects clients that read too slowly.
func (r *room) cutIdle() {
	r.mu.Lock()
	now := time.Now()
	if now.Sub(r.looked) < lookInterval {
		r.mu.Unlock()
		return
	}
	r.looked = now
	var old []held // copies, because the originals may grow
	for at := r.all.Front(); at != nil; at = at.Next() {
		h := at.Value.(*held)
		if now.Sub(h.since) < patience {
			break // the rest is newer
		}
		if h.conn != nil {
			old = append(old, *h)
		}
	}
	r.mu.Unlock()
	for _, h := range old {
		if h.tooSlow(now.Sub(h.since)) {
			h.conn.cut()
		}
	}
}

func (h *held) tooSlow(age time.Duration) bool {
	idle := h.conn.progress()-h.written < int64(age.Seconds()*readRate)
	return idle || age >= patience+time.Duration(h.bytes/readRate)*time.Second
}

// progress returns how many bytes the connection's socket has accepted.
func (c *conn) progress() int64 {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.written
}
