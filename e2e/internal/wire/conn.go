// Package wire is a gRPC client for benchmarks. It needs a fraction of the CPU time of a normal client, so
// that a benchmark on the same machine measures the server. It writes HTTP/2 frames itself and supports only
// requests that fit into the windows of a connection.
package wire

import (
	"bufio"
	"bytes"
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"math"
	"net"
	"slices"
	"strconv"
	"strings"
	"syscall"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"golang.org/x/net/http2"
	"golang.org/x/net/http2/hpack"
	"google.golang.org/grpc/codes"
)

const (
	// receiveWindow is the flow-control window for the server, in bytes: of a connection, and of a stream
	// until its end.
	receiveWindow = 1 << 30
	// initialWindow is the initial flow-control window of HTTP/2 for the client.
	initialWindow = 65535
	// maxFrame is the frame size that every server accepts, in bytes.
	maxFrame = 16384
)

// Dialer holds what connections need besides a server's URL.
type Dialer struct {
	From  net.IP      // one of this machine's addresses; nil: any
	TLS   *tls.Config // for https
	Token string      // of the user; empty: none
}

// Conn is a connection. Only one goroutine may use it, but any may close it.
type Conn struct {
	conn   net.Conn
	common []hpack.HeaderField // of all requests

	in        *http2.Framer
	trailers  *hpack.Decoder
	status    codes.Code // of the last headers
	received  uint32     // received bytes since the last window update
	streaming *Call      // may have received more messages

	unsent  []message     // that the server does not accept yet, oldest first
	out     bytes.Buffer  // bytes to write; no more than the server accepts
	framer  *http2.Framer // to out
	headers *hpack.Encoder
	block   bytes.Buffer // of headers
	body    []byte       // scratch space for a message
	next    uint32       // stream id
	calls   map[uint32]*Call
	window  int // bytes that the server accepts
	streams int // maximum number of open streams
}

// message holds the arguments of Send.
type message struct {
	call    *Call
	request *Request
	key     []byte
}

// Dial connects to a URL without a path.
func (d Dialer) Dial(url string) (*Conn, error) {
	scheme, host, _ := strings.Cut(url, "://")
	dialer := net.Dialer{LocalAddr: &net.TCPAddr{IP: d.From}}
	conn, err := dialer.Dial("tcp", host)
	if err != nil {
		return nil, fmt.Errorf("wire: %w", err)
	}
	raw, _ := conn.(*net.TCPConn).SyscallConn() // fails only without a connection
	c := &Conn{next: 1, calls: map[uint32]*Call{}, window: initialWindow, streams: math.MaxInt}
	c.common = []hpack.HeaderField{
		{Name: ":method", Value: "POST"}, {Name: ":scheme", Value: scheme}, {Name: ":authority", Value: host},
		{Name: "content-type", Value: "application/grpc"}, {Name: "user-agent", Value: "grpc-go/1.85.0"}, {Name: "te", Value: "trailers"},
	}
	if d.Token != "" {
		c.common = append(c.common, hpack.HeaderField{Name: rpctypes.TokenFieldNameGRPC, Value: d.Token})
	}
	c.conn = flushing{conn, raw, c}
	if scheme == "https" {
		config := d.TLS.Clone()
		config.ServerName, _, _ = net.SplitHostPort(host)
		config.NextProtos = []string{"h2"}
		encrypted := tls.Client(c.conn, config)
		if err := encrypted.Handshake(); err != nil {
			conn.Close()
			return nil, fmt.Errorf("wire: %w", err)
		}
		c.conn = encrypted
	}
	c.framer, c.headers = http2.NewFramer(&c.out, nil), hpack.NewEncoder(&c.block)
	c.in = http2.NewFramer(nil, bufio.NewReaderSize(c.conn, 64<<10))
	c.in.SetMaxReadFrameSize(1 << 24)
	c.in.SetReuseFrames()
	c.trailers = hpack.NewDecoder(4096, func(f hpack.HeaderField) {
		if f.Name == "grpc-status" {
			if n, err := strconv.Atoi(f.Value); err == nil {
				c.status = codes.Code(n)
			}
		}
	})
	c.out.WriteString(http2.ClientPreface)
	c.framer.WriteSettings(http2.Setting{ID: http2.SettingInitialWindowSize, Val: receiveWindow})
	c.framer.WriteWindowUpdate(0, receiveWindow)
	// A member closes silent connections after a second if many are waiting, and Next may come later than that.
	if _, err := c.out.WriteTo(c.conn); err != nil {
		conn.Close()
		return nil, fmt.Errorf("wire: %w", err)
	}
	return c, nil
}

// flushing is the socket below TLS. It flushes the output before it waits for input, so that several responses lead to
// one write of the next requests.
type flushing struct {
	net.Conn
	raw syscall.RawConn // of Conn
	c   *Conn
}

func (f flushing) Read(p []byte) (n int, err error) {
	ended := f.raw.Read(func(fd uintptr) (done bool) {
		for n, err = syscall.Read(int(fd), p); errors.Is(err, syscall.EINTR); {
			n, err = syscall.Read(int(fd), p)
		}
		if errors.Is(err, syscall.EAGAIN) {
			_, err = f.c.out.WriteTo(f.c.conn)
			return err != nil
		}
		return true
	})
	switch {
	case n > 0:
		return n, nil
	case ended != nil:
		return 0, ended
	case err != nil:
		return 0, err
	}
	return 0, io.EOF
}

// Close closes the connection. Next then returns an error.
func (c *Conn) Close() error { return c.conn.Close() }

// Send starts a call, or sends another message if the call is an open stream. It puts the key into the request. Next writes
// the message before it waits, as soon as the server accepts it. Send ignores the window of a stream, so the server must have
// read the previous messages.
func (c *Conn) Send(call *Call, r *Request, key []byte) {
	c.unsent = append(c.unsent, message{call, r, key})
}

// encode buffers the unsent messages that the server accepts.
func (c *Conn) encode() {
	n := 0
	for _, m := range c.unsent {
		open := c.calls[m.call.id] == m.call
		if c.window < len(m.request.body) || !open && len(c.calls) >= c.streams {
			break
		}
		if !open {
			c.open(m.call, m.request.method)
		}
		c.write(m)
		n++
	}
	c.unsent = slices.Delete(c.unsent, 0, n)
}

func (c *Conn) open(call *Call, method string) {
	call.id, call.Ended, call.received, call.taken = c.next, false, call.received[:0], 0
	c.next += 2
	c.calls[call.id] = call
	c.block.Reset()
	c.headers.WriteField(hpack.HeaderField{Name: ":path", Value: method})
	for _, f := range c.common {
		c.headers.WriteField(f)
	}
	c.framer.WriteHeaders(http2.HeadersFrameParam{StreamID: call.id, BlockFragment: c.block.Bytes(), EndHeaders: true})
}

func (c *Conn) write(m message) {
	c.window -= len(m.request.body)
	c.body = append(c.body[:0], m.request.body...)
	for _, at := range m.request.keys {
		copy(c.body[at:], m.key)
	}
	rest := c.body
	for ; len(rest) > maxFrame; rest = rest[maxFrame:] {
		c.framer.WriteData(m.call.id, false, rest[:maxFrame])
	}
	c.framer.WriteData(m.call.id, !m.call.Stream, rest)
}

// Next waits until a call has ended or, for a stream, has a message, and returns it.
func (c *Conn) Next() (*Call, error) {
	for c.streaming == nil || !c.streaming.take() {
		c.streaming = nil
		c.encode()
		frame, err := c.in.ReadFrame()
		var ended bool
		if err == nil {
			ended, err = c.handle(frame)
		}
		if err != nil {
			return nil, fmt.Errorf("wire: %w", err)
		}
		if call := c.calls[frame.Header().StreamID]; ended && call != nil {
			delete(c.calls, call.id)
			call.take()
			call.Ended, call.Status = true, c.status
			return call, nil
		}
	}
	return c.streaming, nil
}

// handle handles a frame, and reports whether it ends its stream.
func (c *Conn) handle(frame http2.Frame) (ended bool, err error) {
	switch f := frame.(type) {
	case *http2.DataFrame:
		c.data(f)
	case *http2.HeadersFrame:
		c.status = codes.Unknown
		_, err := c.trailers.Write(f.HeaderBlockFragment())
		return f.StreamEnded(), err
	case *http2.RSTStreamFrame:
		c.status = codes.Canceled
		return true, nil
	case *http2.GoAwayFrame:
		return false, fmt.Errorf("the server ends the connection: %s", f.ErrCode)
	case *http2.SettingsFrame:
		if n, ok := f.Value(http2.SettingMaxConcurrentStreams); ok {
			c.streams = int(n)
		}
		if !f.IsAck() {
			c.framer.WriteSettingsAck()
		}
	case *http2.PingFrame:
		if !f.IsAck() {
			c.framer.WritePing(true, f.Data)
		}
	case *http2.WindowUpdateFrame:
		if f.StreamID == 0 {
			c.window += int(f.Increment)
		}
	}
	return false, nil
}

// data handles received data of a call.
func (c *Conn) data(f *http2.DataFrame) {
	c.received += uint32(len(f.Data()))
	if c.received > receiveWindow/2 {
		c.framer.WriteWindowUpdate(0, c.received)
		c.received = 0
	}
	if call := c.calls[f.StreamID]; call != nil {
		call.receive(f.Data())
		if call.Stream {
			c.streaming = call
		}
	}
}
