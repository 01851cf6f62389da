package grpcserver

import (
	"container/list"
	"context"
	"errors"
	"sync"
	"time"

	"github.com/coordd/coordd/coordd/internal/transport/clientconn"
	"golang.org/x/sync/semaphore"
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

// room bounds the memory of requests (see resize), or of responses until clients have read them. While there is no room
// for responses, it disconnects clients that do not read.
// Others still get room if one client takes everything: see clientconn.Fair.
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
	turn    *semaphore.Weighted // held by the call that competes with other clients
}

// held is the memory of one request or response.
type held struct {
	room    *room
	conn    *conn  // nil for a call in this process
	whose   string // "" for requests, and for small responses that share a write
	bytes   int
	since   time.Time
	written int64 // bytes written to the connection before
	at      *list.Element
}

func (r *room) size() int {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.taken
}

// count changes the record of a client, which exists only while it counts something. The caller holds mu.
func (r *room) count(whose string, taken, waiting int) *sharer {
	c := r.clients[whose]
	if c == nil {
		c = &sharer{turn: semaphore.NewWeighted(1)}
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

// prepare returns memory that is not counted yet.
func (r *room) prepare(to *conn, whose string) *held {
	h := &held{room: r, conn: to, whose: whose}
	if to != nil {
		h.written = to.written.Load()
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

// release ends the counting. h may be nil.
func (h *held) release() {
	if h == nil {
		return
	}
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

// await waits until ready returns true. The caller holds mu, and so does ready.
func (r *room) await(ctx context.Context, ready func() bool) error {
	for !ready() {
		if ctx.Err() != nil {
			return ctx.Err()
		}
		r.cutIdle()
		if r.freed == nil {
			r.freed = make(chan struct{})
		}
		freed := r.freed
		r.mu.Unlock()
		select {
		case <-freed:
		case <-time.After(lookInterval):
		case <-ctx.Done():
		}
		r.mu.Lock()
	}
	return nil
}

// unlocked calls f without mu, which the caller holds.
func (r *room) unlocked(f func() error) error {
	r.mu.Unlock()
	defer r.mu.Lock()
	return f()
}

// cutIdle disconnects clients that read too slowly. The caller holds mu.
func (r *room) cutIdle() {
	if time.Since(r.looked) < lookInterval {
		return
	}
	r.looked = time.Now()
	for at := r.all.Front(); at != nil; at = at.Next() {
		h := at.Value.(*held)
		age := r.looked.Sub(h.since)
		if age < patience {
			break // the rest is newer
		}
		late := age >= patience+time.Duration(h.bytes/readRate)*time.Second
		if h.conn != nil && (late || h.conn.written.Load()-h.written < int64(age.Seconds()*readRate)) {
			h.conn.cut()
		}
	}
}
