package grpcserver

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"math"
	"net"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/coordd/coordd/coordd/internal/transport/clientconn"
	"golang.org/x/net/http2"
	"golang.org/x/net/http2/hpack"
	"golang.org/x/sync/semaphore"
	"google.golang.org/grpc/credentials"
	"google.golang.org/grpc/peer"
)

const (
	// frameBytes is the largest frame that every HTTP/2 peer must accept. The server accepts no larger ones.
	frameBytes = 16384
	// minWindowBytes and maxWindowBytes bound the flow-control window of a stream: see streamWindow.
	minWindowBytes, maxWindowBytes = 128 << 10, 1 << 20
	// connWindowBytes is the flow-control window of a connection. It costs no memory: the reader handles all data at once.
	connWindowBytes = 2 * maxWindowBytes
	// firstWindowBytes is the window before the client has received the settings.
	firstWindowBytes = 65535
	// beginTimeout is the time limit for the client's first frame.
	beginTimeout = 10 * time.Second
	// lingerTimeout is how long the server still reads a connection after its last frame. If it closed the connection at
	// once, the client's kernel could drop that frame, which contains the reason.
	lingerTimeout = time.Second
)

// streamWindow returns how much a client may send ahead of a handler. A request that fits needs no further round trip.
// The smallest messages take 14 times their size in memory, and those of one stream must fit into the budget.
func streamWindow(budget int) int { return min(max(budget/16, minWindowBytes), maxWindowBytes) }

// conn is a client's connection. One goroutine reads it. Any goroutine may queue frames and flush them.
type conn struct {
	server *Server
	nc     net.Conn
	ctx    context.Context // contains the peer; ends with the connection
	cancel context.CancelFunc
	secure *tls.ConnectionState // nil without TLS
	turn   *semaphore.Weighted  // held by the connection's one call that competes for memory: see Reply.InTurn

	written atomic.Int64 // bytes that the socket has accepted

	// Owned by the reader.
	input         *input
	frames        *http2.Framer
	headerDecoder *headerDecoder
	last          uint32 // highest stream id that the client has opened
	received      int    // received bytes for which the client has no new connection window yet
	begun         []*Call
	pings         pings

	mu      sync.Mutex // guards all below
	calls   map[uint32]*Call
	orphans int        // handlers that still run after their call has ended
	changed *sync.Cond // signals a larger window, or the end of a call or of the connection
	space   *sync.Cond // signals a shorter queue, a sent message, or the end of a call or of the connection
	closed  bool
	final   bool // the client has confirmed GOAWAY and starts no more calls
	leaving bool // the last call has ended and the connection is closing
	output
	tasks     tasks
	keepalive keepalive
}

func newConn(s *Server, nc net.Conn) *conn {
	c := &conn{server: s, nc: nc, calls: map[uint32]*Call{}, turn: semaphore.NewWeighted(1)}
	client := &peer.Peer{Addr: nc.RemoteAddr(), LocalAddr: nc.LocalAddr()}
	if secured, ok := nc.(interface{ ConnectionState() tls.ConnectionState }); ok {
		c.secure = new(secured.ConnectionState())
		client.AuthInfo = credentials.TLSInfo{State: *c.secure}
	}
	c.ctx, c.cancel = context.WithCancel(peer.NewContext(context.Background(), client))
	c.changed, c.space = sync.NewCond(&c.mu), sync.NewCond(&c.mu)
	c.output = output{sendable: firstWindowBytes, initial: firstWindowBytes, framer: http2.NewFramer(queueWriter{c}, nil)}
	c.tasks = tasks{mu: &c.mu}
	c.headerDecoder = newHeaderDecoder(c.ctx, s)
	c.input = &input{conn: c}
	c.frames = http2.NewFramer(nil, c.input)
	c.frames.SetReuseFrames()
	c.frames.SetMaxReadFrameSize(frameBytes)
	c.control(c.writeSettings)
	return c
}

// writeSettings writes the server's settings. They must be the first frame.
func (c *conn) writeSettings(f *http2.Framer) error {
	settings := []http2.Setting{{ID: http2.SettingInitialWindowSize, Val: uint32(c.server.window)}, {ID: http2.SettingMaxHeaderListSize, Val: c.server.MaxHeaderBytes}}
	if n := c.server.MaxStreams; n > 0 {
		settings = append(settings, http2.Setting{ID: http2.SettingMaxConcurrentStreams, Val: n})
	}
	return errors.Join(f.WriteSettings(settings...), f.WriteWindowUpdate(0, connWindowBytes-firstWindowBytes))
}

// run serves the connection until it ends. It returns the reason.
func (c *conn) run() error {
	defer c.close()
	for err := c.readPreface(); ; err = c.next() {
		if err = c.handleError(err); err != nil {
			return err
		}
	}
}

// readPreface reads the client's preface and its settings.
func (c *conn) readPreface() error {
	preface := make([]byte, len(http2.ClientPreface))
	if _, err := io.ReadFull(c.nc, preface); err != nil {
		return err
	}
	if string(preface) != http2.ClientPreface {
		return http2.ConnectionError(http2.ErrCodeProtocol)
	}
	// A listener may have read a part of the preface to choose the server. Only now is the rest in the socket.
	if raw := clientconn.Socket(c.nc); raw != nil && c.secure == nil {
		c.mu.Lock()
		c.raw = raw
		c.mu.Unlock()
	}
	frame, err := c.frames.ReadFrame()
	if err != nil {
		return err
	}
	first, ok := frame.(*http2.SettingsFrame)
	if !ok || first.IsAck() {
		return http2.ConnectionError(http2.ErrCodeProtocol)
	}
	if err := c.settings(first); err != nil {
		return err
	}
	c.scheduleKeepalive(c.server.PingInterval)
	return c.nc.SetDeadline(time.Time{})
}

// next reads and handles one frame.
func (c *conn) next() error {
	frame, err := c.frames.ReadFrame()
	if err != nil {
		return err
	}
	return c.handle(frame)
}

// malformed returns the error for a request that violates RFC 9113, section 8.
func malformed(id uint32) error { return http2.StreamError{StreamID: id, Code: http2.ErrCodeProtocol} }

// handleError reports a protocol error to the client. It returns nil if the connection can continue.
func (c *conn) handleError(err error) error {
	switch e := err.(type) { //nolint:errorlint // neither the framer nor this package wraps errors
	case http2.ConnectionError:
		return c.leave(http2.ErrCode(e), "")
	case http2.StreamError:
		if e.StreamID > c.last { // the stream is idle, so it cannot be reset
			return c.leave(e.Code, "")
		}
		c.reset(e.StreamID, e.Code)
		return nil
	}
	switch err {
	case http2.ErrFrameTooLarge: //nolint:errorlint // as above
		return c.leave(http2.ErrCodeFrameSize, "")
	case errTooManyPings:
		return c.leave(http2.ErrCodeEnhanceYourCalm, "too_many_pings")
	}
	return err
}

func (c *conn) handle(frame http2.Frame) error {
	switch f := frame.(type) {
	case *http2.DataFrame:
		return c.data(f)
	case *http2.HeadersFrame:
		return c.headers(f)
	case *http2.SettingsFrame:
		return c.settings(f)
	case *http2.WindowUpdateFrame:
		return c.widen(f)
	case *http2.PingFrame:
		return c.ping(f)
	case *http2.RSTStreamFrame:
		if f.StreamID > c.last {
			return http2.ConnectionError(http2.ErrCodeProtocol)
		}
		c.forget(f.StreamID)
	case *http2.PriorityFrame:
		if f.StreamDep == f.StreamID {
			return malformed(f.StreamID)
		}
	case *http2.PushPromiseFrame:
		return http2.ConnectionError(http2.ErrCodeProtocol)
	}
	return nil // GOAWAY needs no action: the client closes the connection after its last call
}

// settings applies the client's settings.
func (c *conn) settings(f *http2.SettingsFrame) error {
	if f.IsAck() {
		return nil
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	initial := c.initial
	err := f.ForeachSetting(func(s http2.Setting) error {
		if s.ID == http2.SettingInitialWindowSize {
			initial = int64(s.Val) // the last value counts
		}
		return s.Valid()
	})
	if err != nil {
		return err
	}
	if more := initial - c.initial; more != 0 {
		c.initial = initial
		for _, call := range c.calls {
			if call.sendable += more; call.sendable > math.MaxInt32 {
				return http2.ConnectionError(http2.ErrCodeFlowControl)
			}
		}
		c.changed.Broadcast()
	}
	return c.framer.WriteSettingsAck()
}

// widen increases a send window.
func (c *conn) widen(f *http2.WindowUpdateFrame) error {
	c.mu.Lock()
	defer c.mu.Unlock()
	if f.StreamID == 0 {
		if c.sendable += int64(f.Increment); c.sendable > math.MaxInt32 {
			return http2.ConnectionError(http2.ErrCodeFlowControl)
		}
		c.changed.Broadcast()
		return nil
	}
	call := c.calls[f.StreamID]
	switch {
	case f.StreamID > c.last:
		return http2.ConnectionError(http2.ErrCodeProtocol)
	case call == nil: // the call has ended
		return nil
	}
	if call.sendable += int64(f.Increment); call.sendable > math.MaxInt32 {
		return http2.StreamError{StreamID: f.StreamID, Code: http2.ErrCodeFlowControl}
	}
	if call.sending {
		c.changed.Broadcast()
	}
	return nil
}

// headers starts a call, or ends its request with trailers.
func (c *conn) headers(f *http2.HeadersFrame) error {
	defer c.headerDecoder.release()
	id, ended := f.StreamID, f.StreamEnded()
	dependsOnItself := f.HasPriority() && f.Priority.StreamDep == id
	block, err := c.block(f)
	switch {
	case err != nil:
		return err
	case id%2 == 0:
		return http2.ConnectionError(http2.ErrCodeProtocol)
	case id <= c.last:
		return c.trailers(id, block, ended)
	}
	c.last = id
	head, err := c.headerDecoder.decode(id, block)
	switch {
	case err != nil:
		return err
	case dependsOnItself || ended && head.length > 0:
		return malformed(id)
	}
	return c.begin(id, head, ended)
}

func (c *conn) trailers(id uint32, block []byte, ended bool) error {
	if err := c.headerDecoder.read(block); err != nil {
		return err
	}
	call, err := c.receiving(id, 0, ended)
	switch {
	case err != nil && slices.ContainsFunc(c.headerDecoder.fields, hpack.HeaderField.IsPseudo): // a new request
		return http2.ConnectionError(http2.ErrCodeStreamClosed)
	case !ended:
		return malformed(id)
	case err != nil: // these trailers may have been on their way when the call ended
		return err
	}
	if slices.ContainsFunc(c.headerDecoder.fields, func(f hpack.HeaderField) bool { return f.IsPseudo() || !wellFormedField(f) }) || !call.expects(0, true) {
		return malformed(id)
	}
	call.receive(nil, true)
	return nil
}

// receiving returns the call that receives the given bytes. ended marks the end of its request.
func (c *conn) receiving(id uint32, bytes int, ended bool) (*Call, error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	call := c.calls[id]
	switch {
	case id > c.last || id%2 == 0:
		return nil, http2.ConnectionError(http2.ErrCodeProtocol)
	case call == nil || call.received:
		return nil, http2.StreamError{StreamID: id, Code: http2.ErrCodeStreamClosed}
	case call.receivable < bytes:
		return nil, http2.StreamError{StreamID: id, Code: http2.ErrCodeFlowControl}
	}
	call.receivable -= bytes
	call.received = ended
	return call, nil
}

// begin starts a call. It answers a refused call without waiting for the request.
func (c *conn) begin(id uint32, h *requestHeaders, ended bool) error {
	call := &Call{
		Context: h.ctx, conn: c, id: id, compressor: h.compressor, length: h.length, large: h.large, receivable: c.server.window, received: ended,
	}
	call.Reply = Reply{server: c.server, method: h.method, call: call, caller: h.ctx}
	if h.timeout > 0 {
		call.deadline = time.Now().Add(h.timeout)
	}
	c.mu.Lock()
	full := c.server.MaxStreams > 0 && len(c.calls)+c.orphans >= int(c.server.MaxStreams)
	if full || c.final {
		c.mu.Unlock()
		return http2.StreamError{StreamID: id, Code: http2.ErrCodeRefusedStream}
	}
	call.sendable = c.initial
	c.calls[id] = call
	c.mu.Unlock()
	switch {
	case h.refusal != nil:
		call.refuse(h.code, h.refusal)
		return nil
	case h.plain != nil:
		call.serveHTTP(h.plain)
	case h.method.IsClientStream:
		call.serveStream(nil)
	}
	if ended {
		call.receive(nil, true)
	}
	if !ended || h.large > 0 {
		call.markPartial()
	}
	return nil
}

// data handles a part of a request. It restores the connection's window without waiting for handlers, so that calls
// do not block each other.
func (c *conn) data(f *http2.DataFrame) error {
	if c.received += int(f.Length); c.received >= connWindowBytes/4 {
		c.control(func(w *http2.Framer) error { return w.WriteWindowUpdate(0, uint32(c.received)) })
		c.received = 0
	}
	call, err := c.receiving(f.StreamID, int(f.Length), f.StreamEnded())
	if err != nil {
		return err
	}
	data := f.Data()
	if !call.expects(len(data), f.StreamEnded()) {
		return malformed(f.StreamID)
	}
	call.giveBack(int(f.Length) - len(data)) // padding
	call.receive(data, f.StreamEnded())
	return nil
}

// reset ends a call after a protocol error. Frames that were on their way when the server reset their stream get no answer
// (RFC 9113, section 5.1). That is allowed for any closed stream, so the server remembers only the highest one.
func (c *conn) reset(id uint32, code http2.ErrCode) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if call := c.calls[id]; call != nil {
		call.abandon()
	} else if id <= c.lastReset {
		return
	}
	c.queueReset(id, code)
}

// forget ends a call without an answer.
func (c *conn) forget(id uint32) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if call := c.calls[id]; call != nil {
		call.abandon()
	}
}

// leave sends the client the reason for the end of the connection, and returns it as an error.
func (c *conn) leave(code http2.ErrCode, reason string) error {
	c.control(func(f *http2.Framer) error { return f.WriteGoAway(c.last, code, []byte(reason)) })
	c.flush()
	if err := c.nc.SetReadDeadline(time.Now().Add(lingerTimeout)); err == nil {
		_, _ = io.Copy(io.Discard, io.LimitReader(c.nc, connWindowBytes)) // until the client closes the connection too
	}
	return fmt.Errorf("grpcserver: %v %s", code, reason)
}

// close ends the connection and its calls, and waits for their handlers.
func (c *conn) close() {
	c.nc.Close()
	c.cancel()
	c.mu.Lock()
	defer c.mu.Unlock()
	c.closed = true
	for _, call := range c.calls {
		call.abandon()
	}
	if c.keepalive.timer != nil {
		c.keepalive.timer.Stop()
	}
	c.wakeAll()
	for c.orphans > 0 {
		c.changed.Wait()
	}
}

// disconnect closes the connection at once. The kernel drops unsent data. It takes no lock and does not wait.
func (c *conn) disconnect() {
	if tcp, ok := clientconn.TCP(c.nc); ok {
		_ = tcp.SetLinger(0) // fails only if the connection has ended
	}
	go c.nc.Close() // with TLS, it waits for a write
}

// goAwayPing is the ping after GOAWAY. The client's answer proves that it has received the GOAWAY.
var goAwayPing = [8]byte{'g', 'o', ' ', 'a', 'w', 'a', 'y'}

// drain lets the client finish its calls but start no new ones. The server still accepts calls that the client
// started before it received the GOAWAY. The answer to goAwayPing ends that.
func (c *conn) drain() {
	c.control(func(f *http2.Framer) error {
		return errors.Join(f.WriteGoAway(math.MaxInt32, http2.ErrCodeNo, nil), f.WritePing(false, goAwayPing))
	})
	c.flush()
}

// drained handles the answer to goAwayPing. No call after c.last is accepted.
func (c *conn) drained() {
	c.control(func(f *http2.Framer) error {
		c.final = true
		return f.WriteGoAway(c.last, http2.ErrCodeNo, nil)
	})
	c.flush()
}
