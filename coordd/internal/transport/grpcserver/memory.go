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
	// readTimeout is how long a client may take to read a response while there is no memory. After that, the client is
	// disconnected if it has read less than readRate bytes per second. A faster client gets another second for each
	// readRate bytes of the response.
	readTimeout = 10 * time.Second
	readRate    = 256 << 10
	// checkInterval is how often the server looks for slow clients while there is no memory.
	checkInterval = 500 * time.Millisecond
)

// ErrNoMemory says that the unread responses of all clients take as much memory as the server allows.
var ErrNoMemory = errors.New("grpcserver: no memory for the response")

// memoryBudget bounds the memory of requests (see resize), or of responses until clients have read them. While there is no memory
// for responses, it disconnects clients that do not read.
// Others still get memory if one client takes everything: see clientconn.Fair.
type memoryBudget struct {
	bound int

	mu      sync.Mutex // guards all below
	taken   int
	exceeds *Reply // the one call that may exceed the bound, or nil
	clients map[string]*clientUsage
	all     list.List // *reservation, oldest first
	checked time.Time
	freed   chan struct{} // closed when memory is released; nil: no call waits
}

// clientUsage is a client with responses in memory, or with calls that wait for their turn.
type clientUsage struct {
	taken   int
	waiting int
	turn    *semaphore.Weighted // held by the call that competes with other clients
}

// reservation is the memory of one request or response.
type reservation struct {
	budget   *memoryBudget
	conn     *conn  // nil for a call in this process
	clientID string // "" for requests, and for small responses that share a write
	bytes    int
	sending  bool // set when sending begins; only then can the client be too slow
	since    time.Time
	written  int64 // bytes written to the connection before
	at       *list.Element
}

func (r *memoryBudget) size() int {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.taken
}

// count changes the record of a client, which exists only while it counts something. The caller holds mu.
func (r *memoryBudget) count(clientID string, taken, waiting int) *clientUsage {
	c := r.clients[clientID]
	if c == nil {
		c = &clientUsage{turn: semaphore.NewWeighted(1)}
		r.clients[clientID] = c
	}
	c.taken += taken
	if c.waiting += waiting; c.taken == 0 && c.waiting == 0 {
		delete(r.clients, clientID)
	}
	return c
}

// admits reports whether there is memory for more bytes of a client. The caller holds mu.
func (r *memoryBudget) admits(clientID string, bytes int) bool {
	has := 0
	if c := r.clients[clientID]; c != nil {
		has = c.taken
	}
	return clientconn.Fair(r.bound, bytes, has, r.taken)
}

// prepare returns memory that is not counted yet.
func (r *memoryBudget) prepare(to *conn, clientID string) *reservation {
	h := &reservation{budget: r, conn: to, clientID: clientID}
	if to != nil {
		h.written = to.written.Load()
	}
	return h
}

// force counts bytes until release, even beyond the bound.
func (h *reservation) force(bytes int) *reservation {
	h.budget.mu.Lock()
	defer h.budget.mu.Unlock()
	h.sending = true
	return h.grow(bytes)
}

// beginSending counts at least the size of a message, even beyond the bound. The client's time to read it starts now: it is
// not to blame for an earlier wait.
func (h *reservation) beginSending(size int) *reservation {
	r := h.budget
	r.mu.Lock()
	defer r.mu.Unlock()
	if h.at == nil && !r.admits(h.clientID, size) { // the answer to a write cannot wait, but it needs memory too
		r.disconnectSlow()
	}
	h.grow(max(size-h.bytes, 0))
	h.sending, h.since, h.written = true, time.Now(), h.conn.written.Load()
	r.all.MoveToBack(h.at)
	return h
}

// grow counts more bytes. The caller holds budget.mu.
func (h *reservation) grow(bytes int) *reservation {
	if h.at == nil {
		h.since, h.at = time.Now(), h.budget.all.PushBack(h)
	}
	h.bytes += bytes
	h.budget.taken += bytes
	if h.clientID != "" {
		h.budget.count(h.clientID, bytes, 0)
	}
	return h
}

// release ends the counting. h may be nil.
func (h *reservation) release() {
	if h == nil {
		return
	}
	r := h.budget
	r.mu.Lock()
	defer r.mu.Unlock()
	r.all.Remove(h.at)
	h.grow(-h.bytes)
	r.wake()
}

// wake wakes the calls in await. The caller holds mu.
func (r *memoryBudget) wake() {
	if r.freed != nil {
		close(r.freed)
		r.freed = nil
	}
}

// await waits until ready returns true. The caller holds mu, and so does ready.
func (r *memoryBudget) await(ctx context.Context, ready func() bool) error {
	for !ready() {
		if ctx.Err() != nil {
			return ctx.Err()
		}
		r.disconnectSlow()
		if r.freed == nil {
			r.freed = make(chan struct{})
		}
		freed := r.freed
		r.mu.Unlock()
		select {
		case <-freed:
		case <-time.After(checkInterval):
		case <-ctx.Done():
		}
		r.mu.Lock()
	}
	return nil
}

// unlocked calls f without mu, which the caller holds.
func (r *memoryBudget) unlocked(f func() error) error {
	r.mu.Unlock()
	defer r.mu.Lock()
	return f()
}

// disconnectSlow disconnects clients that read too slowly. The caller holds mu.
func (r *memoryBudget) disconnectSlow() {
	if time.Since(r.checked) < checkInterval {
		return
	}
	r.checked = time.Now()
	for at := r.all.Front(); at != nil; at = at.Next() {
		h := at.Value.(*reservation)
		age := r.checked.Sub(h.since)
		if age < readTimeout {
			break // the rest is newer
		}
		late := age >= readTimeout+time.Duration(h.bytes/readRate)*time.Second
		if h.sending && (late || h.conn.written.Load()-h.written < int64(age.Seconds()*readRate)) {
			h.conn.disconnect()
		}
	}
}
