package grpcserver

import (
	"runtime"
	"slices"
	"sync"
	"syscall"
	"time"

	"golang.org/x/net/http2"
)

const (
	// queueBytes is the size of the queue from which handlers wait, and also the reader: the server accepts no more
	// requests from a client that does not read its responses.
	queueBytes = 64 << 10
	// fullWrite is the size from which a write does not wait for more frames.
	fullWrite = 16 << 10
	// keptBytes is the largest queue buffer that is reused.
	keptBytes = 256 << 10
)

// queues holds empty buffers. A connection uses one only while frames are queued.
var queues = sync.Pool{New: func() any { return new([]byte) }}

// output holds the frames that a connection sends. conn.mu guards it.
type output struct {
	raw            syscall.RawConn // socket for direct writes; nil with TLS; set after the preface is read
	queue          []byte          // frames to write
	buffer         *[]byte         // buffer of queue, from queues
	writing        bool            // a goroutine writes, and will also write frames that are queued meanwhile
	soon           bool            // a goroutine will flush soon
	responseFrames int64           // response frames so far
	lastReset      uint32          // highest stream id that the server has reset
	bdpAck         *time.Timer     // not nil while an answer is delayed: see delayBDPAck

	sendable int64 // send window of the connection
	initial  int64 // initial send window of a stream

	framer *http2.Framer // appends to queue
}

// queueWriter appends to a connection's queue.
type queueWriter struct{ conn *conn }

func (w queueWriter) Write(p []byte) (int, error) {
	w.conn.getBuffer()
	w.conn.queue = append(w.conn.queue, p...)
	return len(p), nil
}

// getBuffer ensures that the queue has a buffer.
func (o *output) getBuffer() {
	if o.queue == nil {
		o.buffer = queues.Get().(*[]byte)
		o.queue = (*o.buffer)[:0]
	}
}

// frame appends the header of a response frame.
func (o *output) frame(length int, kind http2.FrameType, flags http2.Flags, id uint32) {
	o.getBuffer()
	o.responseFrames++
	o.queue = append(o.queue, byte(length>>16), byte(length>>8), byte(length), byte(kind), byte(flags), byte(id>>24), byte(id>>16), byte(id>>8), byte(id))
}

// control queues frames that belong to no response.
func (c *conn) control(write func(*http2.Framer) error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if err := write(c.framer); err != nil {
		panic("grpcserver: frame: " + err.Error()) // the queue accepts every frame, so the frame itself is wrong
	}
}

// queueReset appends RST_STREAM.
func (o *output) queueReset(id uint32, code http2.ErrCode) {
	o.lastReset = max(o.lastReset, id)
	_ = o.framer.WriteRSTStream(id, code) // the queue accepts every frame
}

// headerBlock appends the frames of a header block.
func (o *output) headerBlock(id uint32, block []byte, last bool) {
	kind, flags := http2.FrameHeaders, http2.Flags(0)
	if last {
		flags = http2.FlagHeadersEndStream
	}
	for {
		n := min(len(block), frameBytes)
		if n == len(block) {
			flags |= http2.FlagHeadersEndHeaders
		}
		o.frame(n, kind, flags, id)
		o.queue = append(o.queue, block[:n]...)
		if block = block[n:]; len(block) == 0 {
			return
		}
		kind, flags = http2.FrameContinuation, 0
	}
}

// flush writes the queue. It never waits for the client: if the socket is full or uses TLS, a goroutine writes the
// rest.
func (c *conn) flush() {
	if rest := c.flushNow(); rest != nil {
		go rest()
	}
}

// flushNow writes what the socket accepts at once. It returns a function that writes the rest, or nil.
func (c *conn) flushNow() (rest func()) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.soon = false
	if c.writing || len(c.queue) == 0 || c.closed {
		return nil
	}
	c.writing = true
	for len(c.queue) > 0 {
		data, buffer := c.takeQueue()
		n := 0
		if c.raw != nil {
			c.mu.Unlock()
			n = writeNow(c.raw, data)
			c.written.Add(int64(n))
			c.mu.Lock()
		}
		if n < len(data) {
			return func() { c.write(data, n, buffer) }
		}
		recycle(data, buffer)
	}
	c.wrote()
	return nil
}

// flushSoon first lets other runnable goroutines queue their frames, as long as more come, and then flushes.
func (c *conn) flushSoon() {
	c.mu.Lock()
	done := c.soon || c.writing || c.tasks.active != nil && len(c.queue) < fullWrite // another goroutine will flush
	c.soon = c.soon || !done
	before, queued := 0, len(c.queue)
	c.mu.Unlock()
	if done {
		return
	}
	for queued > before && queued < fullWrite {
		runtime.Gosched()
		before = queued
		c.mu.Lock()
		queued = len(c.queue)
		c.mu.Unlock()
	}
	c.flush()
}

// takeQueue removes the queue and returns it. The caller holds c.mu.
func (c *conn) takeQueue() (data []byte, buffer *[]byte) {
	c.queueBDPAck()
	data, buffer = c.queue, c.buffer
	c.queue, c.buffer = nil, nil
	return data, buffer
}

func recycle(data []byte, buffer *[]byte) {
	if cap(data) <= keptBytes {
		*buffer = data[:0]
		queues.Put(buffer)
	}
}

// wrote records that no goroutine writes. It ends a connection without calls that gets no new ones, but first gives the
// client time to close it. The caller holds c.mu.
func (c *conn) wrote() {
	c.writing = false
	c.space.Broadcast()
	if c.final && !c.leaving && len(c.calls) == 0 {
		c.leaving = true
		_ = c.nc.SetReadDeadline(time.Now().Add(lingerTimeout)) // fails only if the connection has ended
	}
}

// write writes data from offset n, and then what is queued meanwhile, as fast as the client reads.
func (c *conn) write(data []byte, n int, buffer *[]byte) {
	for ; ; n = 0 {
		err := c.writeAll(data[n:])
		recycle(data, buffer)
		if err != nil {
			c.nc.Close() // the reader ends the calls
		}
		c.mu.Lock()
		if c.closed = c.closed || err != nil; c.closed || len(c.queue) == 0 {
			c.wrote()
			c.mu.Unlock()
			return
		}
		data, buffer = c.takeQueue()
		c.space.Broadcast()
		c.mu.Unlock()
	}
}

// writeAll counts the memory of data until the socket has accepted them.
func (c *conn) writeAll(data []byte) error {
	defer c.server.responses.prepare(c, "").force(len(data)).release()
	for part := range slices.Chunk(data, queueBytes) {
		if _, err := c.nc.Write(part); err != nil {
			return err
		}
		c.written.Add(int64(len(part)))
	}
	return nil
}

// writeNow writes as much as the socket accepts without waiting.
func writeNow(raw syscall.RawConn, data []byte) (written int) {
	_ = raw.Write(func(fd uintptr) bool {
		for {
			n, err := syscall.Write(int(fd), data)
			if err != syscall.EINTR { // a later write by a goroutine returns other errors again
				written = max(n, 0)
				return true
			}
		}
	}) // a later write returns this error again
	return written
}
