package grpcserver

import (
	"context"
	"net/http"
	"time"
)

// callBytes is the approximate memory of a call before its request arrives.
const callBytes = 1 << 10

// resize sets the memory of an incomplete request, or of messages that a handler has not received. Above the bound, it
// disconnects the client whose request has waited longest. That is a client that has stalled, not one that sends much.
func (h *reservation) resize(bytes int) {
	r := h.budget
	r.mu.Lock()
	defer r.mu.Unlock()
	if h.grow(bytes - h.bytes); r.taken > r.bound {
		r.all.Front().Value.(*reservation).conn.disconnect()
	}
}

// markPartial makes beforeWait count the memory of the call's request, and watch its deadline.
func (call *Call) markPartial() {
	if !call.begun {
		call.begun = true
		call.conn.begun = append(call.conn.begun, call)
	}
}

// beforeWait runs when all data from the client are handled, before the reader waits for more. It returns false if the
// reader must first call awaitSpace.
func (c *conn) beforeWait() (space bool) {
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
	return len(c.queue) < queueBytes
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
