package grpcserver

import (
	"bufio"
	"bytes"
	"cmp"
	"context"
	"errors"
	"io"
	"net/http"
	"net/url"
	"os"
	"runtime/debug"
	"slices"
	"strconv"
	"strings"
	"time"

	"golang.org/x/net/http2"
	"golang.org/x/net/http2/hpack"
)

// isPlainHTTP reports whether fields begin a request that is not a gRPC call.
func isPlainHTTP(fields []hpack.HeaderField) bool {
	return !slices.ContainsFunc(fields, func(f hpack.HeaderField) bool {
		return f.Name == "content-type" && strings.HasPrefix(f.Value, "application/grpc")
	})
}

// serveHTTP passes a request that is not a gRPC call to Config.HTTP.
func (call *Call) serveHTTP(fields []hpack.HeaderField) {
	call.stream = newStream(call)
	request, err := newRequest(call, fields)
	call.stream.refusable = err != nil || call.server.IsStream == nil || !call.server.IsStream(request)
	// The context has nothing of the connection: a handler gets the caller's identity from the request.
	call.run(context.Background(), func(ctx context.Context) {
		call.stream.setContext(ctx)
		w := &response{call: call, ctx: ctx, request: request, header: http.Header{}}
		w.buffer = bufio.NewWriter(sender{w})
		defer w.end()
		if err != nil {
			http.Error(w, "invalid path", http.StatusBadRequest)
			return
		}
		call.server.HTTP.ServeHTTP(w, request.WithContext(ctx))
	})
}

func newRequest(call *Call, fields []hpack.HeaderField) (r *http.Request, err error) {
	r = &http.Request{
		Proto: "HTTP/2.0", ProtoMajor: 2, Header: http.Header{}, Body: &requestBody{stream: call.stream},
		ContentLength: call.length, RemoteAddr: call.conn.nc.RemoteAddr().String(), TLS: call.conn.secure,
	}
	if call.received {
		r.Body, r.ContentLength = http.NoBody, 0
	}
	for _, f := range fields {
		switch f.Name {
		case ":method":
			r.Method = f.Value
		case ":path":
			r.RequestURI = f.Value
		case ":authority", "host":
			r.Host = cmp.Or(r.Host, f.Value)
		case "cookie": // may be in several fields
			r.Header.Set("Cookie", strings.TrimPrefix(r.Header.Get("Cookie")+"; "+f.Value, "; "))
		default:
			if !f.IsPseudo() {
				r.Header.Add(f.Name, f.Value)
			}
		}
	}
	r.URL, err = url.ParseRequestURI(r.RequestURI)
	return r, err
}

// ErrBodyRefused is the error of an HTTP request's body that arrives faster than its handler reads, while MaxPartialRequests
// has no room for it.
var ErrBodyRefused = errors.New("grpcserver: no memory for the body of the request")

// receiveBody handles a part of an HTTP request's body. ended marks the last part. Only the reader calls it.
func (st *stream) receiveBody(data []byte, ended bool) {
	if st.refusable && !st.call.countWaiting(len(data)) {
		st.broken = true
		st.interrupt(ErrBodyRefused)
		return
	}
	if len(data) > 0 {
		st.add(inbound{bytes.Clone(data), len(data)})
	}
	if ended {
		st.interrupt(io.EOF)
	}
}

// requestBody is the body of an HTTP request.
type requestBody struct {
	stream *stream
	rest   []byte // received, but not read yet
}

func (b *requestBody) Read(p []byte) (n int, err error) {
	if len(b.rest) == 0 {
		b.rest, err = b.stream.next()
	}
	n = copy(p, b.rest)
	b.rest = b.rest[n:]
	return n, err
}

func (b *requestBody) Close() error { return nil }

// response is the response to an HTTP request. Only the handler may use it. It has the methods that
// [http.ResponseController] calls.
type response struct {
	call        *Call
	ctx         context.Context
	request     *http.Request
	header      http.Header   // that the handler changes
	final       http.Header   // what header was when the handler chose the status
	status      int           // 0: not chosen yet
	buffer      *bufio.Writer // of the body
	read, write *time.Timer   // deadlines; nil: none
}

func (w *response) Header() http.Header { return w.header }

func (w *response) WriteHeader(status int) {
	if w.status == 0 && status >= http.StatusOK { // interim responses are optional
		w.status, w.final = status, w.header.Clone()
	}
}

func (w *response) Write(p []byte) (int, error) {
	w.WriteHeader(http.StatusOK)
	if !w.hasBody() {
		return 0, http.ErrBodyNotAllowed
	}
	return w.buffer.Write(p)
}

// hasBody reports whether the response may have a body. The handler may also write one for HEAD, but it is not sent.
func (w *response) hasBody() bool {
	return w.status != http.StatusNoContent && w.status != http.StatusNotModified
}

// FlushError sends what was written.
func (w *response) FlushError() error {
	w.WriteHeader(http.StatusOK)
	if err := w.buffer.Flush(); err != nil {
		return err
	}
	w.queueHeaders(nil, false)
	w.call.conn.flushSoon()
	return w.ctx.Err()
}

// Flush implements http.Flusher.
func (w *response) Flush() { _ = w.FlushError() } // the handler learns of the error from its next call

// SetReadDeadline makes reads of the body fail after t.
func (w *response) SetReadDeadline(t time.Time) error {
	w.read = replaceTimer(w.read, t, func() { w.call.stream.interrupt(os.ErrDeadlineExceeded) })
	return nil
}

// SetWriteDeadline resets the request if the response is not finished at t.
func (w *response) SetWriteDeadline(t time.Time) error {
	w.write = replaceTimer(w.write, t, w.abort)
	return nil
}

func replaceTimer(old *time.Timer, t time.Time, f func()) *time.Timer {
	if old != nil {
		old.Stop()
	}
	if t.IsZero() {
		return nil
	}
	return time.AfterFunc(time.Until(t), f)
}

// abort ends the request without the rest of the response.
func (w *response) abort() {
	w.call.conn.reset(w.call.id, http2.ErrCodeInternal)
	w.call.conn.flush()
}

// sender sends the buffered parts of a body.
type sender struct{ *response }

func (s sender) Write(p []byte) (int, error) {
	s.queueHeaders(p, false)
	if s.request.Method == http.MethodHead {
		return len(p), nil
	}
	if err := s.call.write(s.ctx, p); err != nil {
		return 0, err
	}
	return len(p), nil
}

// queueHeaders queues the headers, once. first is the first part of the body. last says that there is no body.
func (w *response) queueHeaders(first []byte, last bool) {
	c := w.call.conn
	c.mu.Lock()
	defer c.mu.Unlock()
	if w.call.headersQueued || w.call.ended {
		return
	}
	w.call.headersQueued = true
	if w.final.Get("Content-Type") == "" && w.final.Get("Content-Encoding") == "" && len(first) > 0 {
		w.final.Set("Content-Type", http.DetectContentType(first))
	}
	if w.final.Get("Date") == "" {
		w.final.Set("Date", time.Now().UTC().Format(http.TimeFormat))
	}
	block := appendField([]byte{noTable}, ":status", strconv.Itoa(w.status))
	for name, values := range w.final {
		name = strings.ToLower(name)
		for _, value := range values {
			if f := (hpack.HeaderField{Name: name, Value: value}); name != "trailer" && !f.IsPseudo() && wellFormedField(f) {
				block = appendField(block, name, value)
			}
		}
	}
	c.headerBlock(w.call.id, block, last)
	if last {
		w.call.finish()
	}
}

// end finishes the response after the handler has returned or panicked.
func (w *response) end() {
	defer replaceTimer(w.read, time.Time{}, nil)
	defer replaceTimer(w.write, time.Time{}, nil)
	c := w.call.conn
	if failure := recover(); failure != nil {
		if failure != http.ErrAbortHandler { //nolint:errorlint // net/http compares the value of the panic in the same way
			c.server.Logger.Error("an HTTP handler panicked", "path", w.request.URL.Path, "error", failure, "stack", string(debug.Stack()))
		}
		w.abort()
		return
	}
	w.WriteHeader(http.StatusOK)
	if n := w.buffer.Buffered(); w.hasBody() && w.final.Get("Content-Length") == "" && (n > 0 || w.request.Method != http.MethodHead) {
		w.final.Set("Content-Length", strconv.Itoa(n)) // has no effect if the headers are sent
	}
	if w.buffer.Flush() != nil {
		return // the request has ended
	}
	w.queueHeaders(nil, true)
	c.mu.Lock()
	if !w.call.ended {
		c.frame(0, http2.FrameData, http2.FlagDataEndStream, w.call.id)
		w.call.finish()
	}
	c.mu.Unlock()
	c.flushSoon()
}
