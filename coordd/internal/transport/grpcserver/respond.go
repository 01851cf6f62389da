package grpcserver

import (
	"context"
	"encoding/binary"
	"net/http"
	"sync"

	"golang.org/x/net/http2"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"
)

// sized encodes a message whose size was computed immediately before.
var sized = proto.MarshalOptions{UseCachedSize: true}

// Respond ends a unary call with a response or an error. It does not wait: if the client cannot receive the whole
// response yet, a goroutine sends it. Other answers leave when the caller, a [FastHandler] or a [Task], has nothing else to do.
func (call *Call) Respond(response proto.Message, err error) {
	if !call.respondNow(response, err) {
		go call.respondSlowly(response)
	}
}

// Flush runs the queued tasks of the call's connection, and sends what they and Respond have queued.
func (call *Call) Flush() {
	if !call.conn.tasks.run() {
		call.conn.flush()
	}
}

// respondNow queues the answer. It returns false, and queues nothing, if the client cannot receive the response yet.
func (call *Call) respondNow(response proto.Message, err error) bool {
	c := call.conn
	size := 0
	if err == nil {
		size = proto.Size(response)
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	if err == nil && !call.ended {
		if !call.fits(size) {
			return false
		}
		err = call.queueMessage(response, size)
	}
	call.end(http.StatusOK, err)
	call.Release()
	return true
}

// fits reports whether the client can receive a message of that size now. The caller holds conn.mu.
func (call *Call) fits(size int) bool {
	c := call.conn
	return !call.sending && int64(prefixBytes+size) <= min(frameBytes, c.sendable, call.sendable) && len(c.queue) < queueBytes
}

// queueMessage queues a message that fits. The caller holds conn.mu.
func (call *Call) queueMessage(m proto.Message, size int) error {
	c := call.conn
	whole := int64(prefixBytes + size)
	call.queueHeaders()
	c.frame(int(whole), http2.FrameData, 0, call.id)
	before := len(c.queue)
	c.queue = appendPrefix(c.queue, size)
	queue, err := sized.MarshalAppend(c.queue, m)
	if err != nil {
		c.queue = c.queue[:before-frameHeaderBytes]
		return encodingError(err)
	}
	c.queue = queue
	c.sendable -= whole
	call.sendable -= whole
	c.server.Sent.Add(uint64(size))
	return nil
}

const frameHeaderBytes = 9

func appendPrefix(b []byte, size int) []byte {
	return binary.BigEndian.AppendUint32(append(b, 0), uint32(size))
}

func encodingError(err error) error {
	return status.Errorf(codes.Internal, "grpc: error while marshaling: %v", err)
}

// respondSlowly sends the response as fast as the client reads, until the deadline.
func (call *Call) respondSlowly(response proto.Message) {
	defer call.Release()
	ctx, cancel := call.withDeadline(call)
	defer cancel()
	call.endAndFlush(call.send(ctx, response))
}

// endAndFlush ends the call with an error, or with success if err is nil, unless it has ended.
func (call *Call) endAndFlush(err error) {
	call.conn.mu.Lock()
	call.end(http.StatusOK, err)
	call.conn.mu.Unlock()
	call.conn.flushSoon()
}

// send sends a message as fast as the client reads. It stops when ctx ends. The caller must release the message's
// memory. If the unknown fields of the message are large, send removes them from it and does not copy them.
func (call *Call) send(ctx context.Context, m proto.Message) error {
	var list []byte
	if fields := m.ProtoReflect(); len(fields.GetUnknown()) >= listBytes {
		list = fields.GetUnknown()
		fields.SetUnknown(nil)
		if cap(list) <= 2*len(list)+listBytes { // otherwise the pool would keep much unused memory
			defer lists.Put(new(list))
		}
	}
	size := proto.Size(m) + len(list)
	buffer := encodingBuffer(prefixBytes + size - len(list))
	if cap(buffer) >= reusedBytes {
		defer encodings.Put(new(buffer)) // write copies it
	}
	head, err := sized.MarshalAppend(appendPrefix(buffer, size), m)
	if err != nil {
		return encodingError(err)
	}
	call.reserved = call.memory().beginSending(size)
	call.server.Sent.Add(uint64(size))
	return call.write(ctx, head, list)
}

// write sends data as fast as the client reads. It stops when ctx ends.
func (call *Call) write(ctx context.Context, parts ...[]byte) error {
	c := call.conn
	defer context.AfterFunc(ctx, c.wake)()
	c.mu.Lock()
	defer c.mu.Unlock()
	for call.sending && !c.closed {
		c.space.Wait()
	}
	call.sending = true
	defer call.sent()
	call.queueHeaders()
	for _, part := range parts {
		for len(part) > 0 {
			n := min(int64(len(part)), frameBytes, c.sendable, call.sendable)
			switch {
			case call.ended || c.closed:
				return context.Canceled
			case ctx.Err() != nil:
				return ctx.Err()
			case n > 0 && len(c.queue) < queueBytes/2:
				c.frame(int(n), http2.FrameData, 0, call.id)
				c.queue = append(c.queue, part[:n]...)
				c.sendable -= n
				call.sendable -= n
				part = part[n:]
			case len(c.queue) > 0 && !c.writing:
				c.mu.Unlock()
				c.flush()
				c.mu.Lock()
			case n > 0:
				c.space.Wait()
			default:
				c.changed.Wait()
			}
		}
	}
	return nil
}

// sent lets the next sender of the call continue. The caller holds conn.mu.
func (call *Call) sent() {
	call.sending = false
	call.conn.space.Broadcast()
}

// wake wakes all goroutines that wait for the client.
func (c *conn) wake() {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.wakeAll()
}

// wakeAll is wake for callers that hold conn.mu.
func (c *conn) wakeAll() {
	c.changed.Broadcast()
	c.space.Broadcast()
}

// queueHeaders queues the headers of the response, once. The caller holds conn.mu.
func (call *Call) queueHeaders() {
	if call.headersQueued || call.ended {
		return
	}
	call.headersQueued = true
	var short [64]byte
	block := appendResponseHeaders(append(short[:0], noTable), http.StatusOK)
	call.conn.headerBlock(call.id, appendMetadata(block, call.header), false)
}

// end queues the end of the call, once: an error, or success if err is nil. code is the HTTP status. The caller holds
// conn.mu.
func (call *Call) end(code int, err error) {
	if call.ended {
		return
	}
	c := call.conn
	if len(call.header) > 0 {
		call.queueHeaders()
	}
	var short [64]byte
	block := append(short[:0], noTable)
	if !call.headersQueued {
		block = appendResponseHeaders(block, code)
	}
	c.headerBlock(call.id, appendEnd(block, err, call.trailer), true)
	call.finish()
}

// finish removes a call whose last frame is queued. The caller holds conn.mu.
func (call *Call) finish() {
	if !call.received { // the client need not send the rest of its request
		call.conn.queueReset(call.id, http2.ErrCodeNo)
	}
	call.remove()
}

// listBytes is the size from which unknown fields of a response are sent without a copy.
const listBytes = 64 << 10

// encodings holds buffers of reusedBytes or more in which send has encoded a message.
var encodings sync.Pool

const reusedBytes = 4 << 10

// encodingBuffer returns an empty buffer for size bytes. It is not much larger, because only size is counted.
func encodingBuffer(size int) []byte {
	if size < reusedBytes {
		return make([]byte, 0, size)
	}
	if b, ok := encodings.Get().(*[]byte); ok && size <= cap(*b) && cap(*b) <= 2*size {
		return (*b)[:0]
	}
	return make([]byte, 0, size+size/64) // the next message is often a few bytes longer
}

// lists holds buffers for unknown fields of responses. They are not cleared: that takes as long as a new allocation.
var lists sync.Pool

// Buffer returns a buffer for unknown fields of a response. The server reuses it after sending them. So a response with
// 64 KiB or more of unknown fields can be sent only once.
func Buffer(size int) *[]byte {
	if size < listBytes {
		b := make([]byte, size)
		return &b
	}
	if b, ok := lists.Get().(*[]byte); ok && cap(*b) >= size {
		*b = (*b)[:size]
		return b
	}
	b := make([]byte, size, (size/listBytes+1)*listBytes)
	return &b
}
