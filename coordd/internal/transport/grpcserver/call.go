package grpcserver

import (
	"bytes"
	"context"
	"encoding/binary"
	"io"
	"net/http"
	"sync/atomic"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/encoding"
	_ "google.golang.org/grpc/encoding/gzip" // registers gzip, the only compression that etcd accepts
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"
)

// Call is a call in flight. It is a context for code that does not wait: Err reports that the client has canceled the
// call or its deadline has passed, but Done does not. For code that waits, see [Call.Run].
type Call struct {
	context.Context // of the connection, with the request's metadata
	Reply
	conn       *conn
	id         uint32
	compressor encoding.Compressor // of the request's messages; nil: none
	deadline   time.Time           // zero: none

	// Owned by the reader.
	body   []byte // first part of an incomplete request
	begun  bool   // the call is in conn.begun
	length int64  // bytes of the request still expected; negative: unknown
	large  int    // size of the headers if they count toward MaxPartialRequests, else 0

	// conn.mu guards all below.
	ended           bool // the answer is queued, or the call gets none
	received        bool // the client has ended its request
	headersQueued   bool // the response's headers are queued
	sending         bool // a message is being sent in several parts
	sendable        int64
	receivable      int                // bytes that the client may still send
	owed            int                // received bytes for which the client has no new window yet
	cancel          context.CancelFunc // cancels the handler's context; nil: no goroutine serves the call
	header, trailer metadata.MD
	building        int          // memory of body
	waiting         int          // bytes of complete messages that the handler has not received
	request         *reservation // counts their memory; nil: not counted
	expiry          *time.Timer  // ends the call at its deadline if its request is incomplete; nil: none

	canceled atomic.Bool // by the client or the end of the connection; set with conn.mu held
	stream   *stream     // nil if the client sends exactly one message
}

// Deadline returns the client's deadline.
func (call *Call) Deadline() (time.Time, bool) { return call.deadline, !call.deadline.IsZero() }

// Err returns an error if the call was canceled or its deadline has passed.
func (call *Call) Err() error {
	switch {
	case call.canceled.Load():
		return context.Canceled
	case !call.deadline.IsZero() && !time.Now().Before(call.deadline):
		return context.DeadlineExceeded
	}
	return call.Context.Err() // this context may end first if the connection fails
}

// Run answers the call with what handler returns. The handler has its own goroutine and may wait. Its context ends with
// the call.
func (call *Call) Run(handler func(ctx context.Context) (response any, err error)) {
	call.run(grpc.NewContextWithServerTransportStream(call, &call.Reply), func(ctx context.Context) {
		response, err := handler(ctx)
		if message, _ := response.(proto.Message); call.respondNow(message, err) {
			call.conn.flushSoon()
		} else {
			call.respondSlowly(message)
		}
	})
}

// run serves the call in a goroutine, with a child of parent that ends with the call. The call counts toward the client's
// limit of streams until handler returns.
func (call *Call) run(parent context.Context, handler func(context.Context)) {
	ctx, cancel := call.withDeadline(parent)
	c := call.conn
	c.mu.Lock()
	defer c.mu.Unlock()
	if call.cancel = cancel; call.canceled.Load() {
		c.orphans++
		cancel()
	}
	go func() {
		handler(ctx)
		cancel()
		c.mu.Lock()
		defer c.mu.Unlock()
		if call.cancel = nil; call.canceled.Load() {
			c.orphans--
			c.changed.Broadcast()
		}
	}()
}

// withDeadline returns a child of parent that ends at the client's deadline, if there is one.
func (call *Call) withDeadline(parent context.Context) (context.Context, context.CancelFunc) {
	if call.deadline.IsZero() {
		return context.WithCancel(parent)
	}
	return context.WithDeadline(parent, call.deadline)
}

// abandon cancels a call without waiting for its handler. The caller holds conn.mu.
func (call *Call) abandon() {
	call.canceled.Store(true)
	if call.cancel != nil {
		call.conn.orphans++
		call.cancel()
	}
	call.remove()
}

// remove removes a call from its connection. The caller holds conn.mu.
func (call *Call) remove() {
	call.ended = true
	delete(call.conn.calls, call.id)
	call.noteRequest()
	if call.expiry != nil {
		call.expiry.Stop()
	}
	if call.sending {
		call.conn.wakeAll()
	}
}

// prefixBytes is the size of the prefix of each message: a compression flag and the length.
const prefixBytes = 5

// giveBack widens the client's window by the given bytes, once a quarter of the window has accumulated. If it returns
// true, the caller must flush.
func (call *Call) giveBack(bytes int) (queued bool) {
	if bytes == 0 {
		return false
	}
	c := call.conn
	c.mu.Lock()
	defer c.mu.Unlock()
	if call.owed += bytes; call.owed < c.server.window/4 || call.received || call.ended {
		return false
	}
	_ = c.framer.WriteWindowUpdate(call.id, uint32(call.owed)) // the queue accepts every frame
	call.receivable += call.owed
	call.owed = 0
	return true
}

// expects reports whether a further part of the request agrees with its content-length.
func (call *Call) expects(bytes int, ended bool) bool {
	if call.length < 0 {
		return true
	}
	call.length -= int64(bytes)
	return call.length == 0 || call.length > 0 && !ended
}

// receive handles a part of the request. ended marks the last part.
func (call *Call) receive(data []byte, ended bool) {
	if call.stream != nil {
		call.stream.receive(data, ended)
		return
	}
	part := len(data)
	if len(call.body) > 0 || !ended {
		if !call.countBuffer(part) {
			call.refuse(http.StatusOK, call.server.Overloaded())
			return
		}
		call.body = appendPart(call.body, data)
		data = call.body
	}
	message, rest, err := call.next(data)
	switch {
	case err != nil:
		call.refuse(http.StatusOK, err)
	case message != nil && len(rest) > 0:
		call.refuse(http.StatusOK, status.Error(codes.Internal, "cardinality violation: received multiple request messages for non-client-streaming RPC"))
	case !ended:
		call.collect(call.body, part)
	case len(data) == 0:
		call.refuse(http.StatusOK, status.Error(codes.Internal, "cardinality violation: received no request message from non-client-streaming RPC"))
	case message == nil:
		call.refuse(http.StatusOK, errCutOff)
	default:
		call.serve(message)
	}
}

// collect stores an incomplete message and lets the client send more.
func (call *Call) collect(body []byte, more int) {
	call.giveBack(more)
	call.markPartial()
	call.conn.mu.Lock()
	defer call.conn.mu.Unlock()
	call.body, call.building = body, cap(body)
	call.noteRequest()
}

// errCutOff says that the client ended its request in the middle of a message.
var errCutOff = status.Error(codes.Internal, io.ErrUnexpectedEOF.Error())

// next returns the first message in data and the rest. message is nil while it is incomplete.
func (call *Call) next(data []byte) (message, rest []byte, err error) {
	if len(data) < prefixBytes {
		return nil, data, nil
	}
	size, most := int(binary.BigEndian.Uint32(data[1:])), call.server.MaxRequestBytes
	switch {
	case size > most:
		return nil, nil, status.Errorf(codes.ResourceExhausted, "grpc: received message larger than max (%d vs. %d)", size, most)
	case len(data) < prefixBytes+size:
		return nil, data, nil
	case data[0] == 1 && call.compressor == nil:
		return nil, nil, status.Error(codes.Internal, "grpc: compressed flag set with identity or empty encoding")
	case data[0] > 1:
		return nil, nil, status.Errorf(codes.Internal, "grpc: received unexpected payload format %d", data[0])
	}
	end := prefixBytes + size
	message, rest = data[prefixBytes:end:end], data[end:]
	if data[0] == 1 {
		message, err = decompress(call.compressor, message, most)
	}
	return message, rest, err
}

// serve handles a complete request.
func (call *Call) serve(message []byte) {
	s, owned := call.server, len(call.body) > 0
	if owned {
		defer call.collect(nil, 0) // the request counts while a fast handler copies it
	}
	if call.method.unary != nil { // a stream counts each message when its handler receives it
		s.Received.Add(uint64(len(message)))
	}
	if call.method.fast != nil {
		call.method.fast(call, message)
		return
	}
	if !owned { // message is in the reader's buffer, which is reused
		message = bytes.Clone(message)
	}
	if call.method.stream != nil {
		call.serveStream(message)
		return
	}
	call.Run(func(ctx context.Context) (any, error) {
		return call.method.unary(call.method.impl, ctx, func(v any) error { return s.Decode(message, v.(proto.Message)) }, s.Unary)
	})
}

// Decode decodes a request after Config.Check.
func (s *Server) Decode(request []byte, into proto.Message) (err error) {
	if s.Check != nil {
		err = s.Check(request, into)
	}
	if err == nil {
		err = proto.Unmarshal(request, into)
	}
	if err != nil {
		return status.Errorf(codes.Internal, "grpc: failed to unmarshal the received message: %v", err)
	}
	return nil
}

// refuse ends a call before its handler gets it. code is the HTTP status.
func (call *Call) refuse(code int, err error) {
	call.body = nil
	c := call.conn
	c.mu.Lock()
	defer c.mu.Unlock()
	call.end(code, err)
}

// decompress returns the content of a compressed message, of at most limit bytes.
func decompress(compressor encoding.Compressor, message []byte, limit int) ([]byte, error) {
	r, err := compressor.Decompress(bytes.NewReader(message))
	if err != nil {
		return nil, status.Errorf(codes.Internal, "grpc: failed to decompress the message: %v", err)
	}
	content, err := io.ReadAll(io.LimitReader(r, int64(limit)+1))
	switch {
	case err != nil:
		return nil, status.Errorf(codes.Internal, "grpc: failed to read decompressed data: %v", err)
	case len(content) > limit:
		return nil, status.Errorf(codes.ResourceExhausted, "grpc: received message after decompression larger than max %d", limit)
	}
	return content, nil
}
