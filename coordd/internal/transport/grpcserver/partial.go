package grpcserver

import (
	"context"
	"encoding/binary"
	"net/http"
	"time"
)

const (
	// callBytes is the approximate memory of a call before its request arrives.
	callBytes = 1 << 10
	// largeRequest is the size from which the buffer of a request is counted before it is allocated.
	largeRequest = 4 << 10
	// stallTime is the age from which an incomplete request must give way to new ones.
	stallTime = 2 * time.Second
)

// appendPart appends to the beginning of a message.
func appendPart(body, part []byte) []byte {
	if size := grownSize(body, len(part)); size > cap(body) {
		body = append(make([]byte, 0, size), body...)
	}
	return append(body, part...)
}

// grownSize returns the capacity that the beginning of a message should have before more bytes are appended. It doubles up to
// the announced size: append alone would copy a large message five times. It does not take that size at once, because a
// client could announce much and send nothing.
func grownSize(body []byte, more int) int {
	needed := len(body) + more
	if needed <= cap(body) || len(body) < prefixBytes {
		return cap(body)
	}
	announced := prefixBytes + int(binary.BigEndian.Uint32(body[1:]))
	return max(needed, min(2*needed, announced))
}

// countBuffer counts the buffer that the body of a unary call needs for more bytes. It returns false if the call must be refused.
func (call *Call) countBuffer(more int) bool {
	size := max(grownSize(call.body, more), len(call.body)+more)
	if size < largeRequest || size == cap(call.body) {
		return true
	}
	c := call.conn
	c.mu.Lock()
	defer c.mu.Unlock()
	if call.ended { // at its deadline
		return false
	}
	if !call.tryCount(size - call.building) {
		return false
	}
	call.building = size
	return true
}

// countWaiting counts a part of an HTTP body that will wait for its handler. It returns false if the body must be refused.
func (call *Call) countWaiting(bytes int) bool {
	call.conn.mu.Lock()
	defer call.conn.mu.Unlock()
	return bytes == 0 || call.waiting+bytes < largeRequest || !call.ended && call.tryCount(bytes)
}

// tryCount counts more bytes of the call's request, if there is room. The caller holds conn.mu.
func (call *Call) tryCount(bytes int) bool {
	if call.request == nil {
		call.request = call.conn.server.requests.prepare(call.conn, "")
	}
	return call.request.tryGrow(bytes)
}

// tryGrow counts more bytes of a request. It refuses them beyond three quarters of the bound, so that a burst of uploads does
// not make resize disconnect anybody. Requests that have stalled do not count for that: resize removes them.
func (h *reservation) tryGrow(bytes int) bool {
	r := h.budget
	r.mu.Lock()
	defer r.mu.Unlock()
	h.grow(0)
	lacking := r.taken + bytes - r.bound/4*3
	for at := r.all.Front(); lacking > 0; at = at.Next() {
		if at == nil || time.Since(at.Value.(*reservation).since) < stallTime {
			return false
		}
		lacking -= at.Value.(*reservation).bytes
	}
	h.grow(bytes)
	return true
}

// resize sets the memory of an incomplete request, or of messages that a handler has not received. Above the bound, it
// disconnects the client whose request has waited longest. Unary calls and HTTP bodies are refused before that: see tryGrow.
func (h *reservation) resize(bytes int) {
	r := h.budget
	r.mu.Lock()
	defer r.mu.Unlock()
	if h.grow(bytes - h.bytes); r.taken <= r.bound {
		return
	}
	oldest := r.all.Front().Value.(*reservation).conn
	oldest.disconnect()
	if _, ok := oldest.server.disconnections.Allow(time.Now(), time.Second); ok {
		oldest.server.Logger.Warn("no memory for more unfinished requests; disconnected the client that has sent for longest",
			"client", oldest.nc.RemoteAddr().String(), "limit-bytes", r.bound)
	}
}

// markPartial makes beforeWait count the memory of the call's request, and watch its deadline.
func (call *Call) markPartial() {
	if !call.begun {
		call.begun = true
		call.conn.begun = append(call.conn.begun, call)
	}
}

// beforeWait runs when all data from the client are handled, before the reader waits for more.
func (c *conn) beforeWait() {
	c.flush()
	c.mu.Lock()
	defer c.mu.Unlock()
	for _, call := range c.begun {
		if call.begun = false; call.request == nil && call.requestBytes() > 0 {
			call.request = c.server.requests.prepare(c, "")
		}
		call.noteRequest()
		call.watchDeadline()
	}
	clear(c.begun)
	c.begun = c.begun[:0]
}

// watchDeadline ends a call at its deadline if it has no handler by then, because its request is incomplete. The caller
// holds conn.mu.
func (call *Call) watchDeadline() {
	if call.deadline.IsZero() || call.expiry != nil || call.stream != nil || call.received || call.ended {
		return
	}
	c := call.conn
	call.expiry = time.AfterFunc(time.Until(call.deadline), func() {
		c.mu.Lock()
		if !call.received {
			call.end(http.StatusOK, context.DeadlineExceeded)
		}
		c.mu.Unlock()
		c.flush()
	})
}

// awaitSpace waits while the client does not read its responses.
func (c *conn) awaitSpace() {
	c.mu.Lock()
	defer c.mu.Unlock()
	for len(c.queue) >= queueBytes && !c.closed {
		c.space.Wait()
	}
}

// noteRequest updates the memory of the call's request, if beforeWait has begun to count it. The caller holds conn.mu.
func (call *Call) noteRequest() {
	if call.request == nil {
		return
	}
	if bytes := call.requestBytes(); bytes > 0 {
		call.request.resize(bytes)
		return
	}
	call.request.release()
	call.request = nil
}

// requestBytes returns the memory that counts toward MaxPartialRequests. The caller holds conn.mu.
func (call *Call) requestBytes() int {
	bytes := call.building + call.waiting + call.large
	switch {
	case call.ended:
		return 0
	case call.stream == nil && !call.received:
		return bytes + callBytes
	}
	return bytes
}
