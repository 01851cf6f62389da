package grpcserver

import (
	"bytes"
	"compress/gzip"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"math"
	"net"
	"net/http"
	"strings"
	"testing"
	"time"

	"golang.org/x/net/http2"
	"golang.org/x/net/http2/hpack"
	"google.golang.org/grpc"
	"google.golang.org/grpc/encoding"
	"google.golang.org/grpc/interop/grpc_testing"
	"google.golang.org/protobuf/proto"
)

// testLimit ends a test that waits too long.
const testLimit = time.Minute

func testConfig() Config {
	return Config{
		Logger:          slog.New(slog.DiscardHandler),
		MaxRequestBytes: 1 << 20, MaxHeaderBytes: 16 << 10, MaxPartialRequests: 16 << 20, MaxUnsent: 16 << 20,
	}
}

// listen serves cfg with a test service and returns the address.
func listen(t testing.TB, cfg Config, service grpc_testing.TestServiceServer) (*Server, string) {
	t.Helper()
	s := New(cfg)
	grpc_testing.RegisterTestServiceServer(s, service)
	return s, serve(t, s)
}

// serve serves on a free port until the test ends.
func serve(t testing.TB, s interface{ Serve(net.Listener) error }) string {
	t.Helper()
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	served := make(chan error, 1)
	go func() { served <- s.Serve(l) }()
	t.Cleanup(func() {
		switch s := s.(type) {
		case *Server:
			s.Stop(canceled())
		case *grpc.Server:
			s.Stop()
		}
		if err := <-served; err != nil {
			t.Errorf("Serve: %v", err)
		}
	})
	return l.Addr().String()
}

// wire is an HTTP/2 client that can violate the protocol. Only one goroutine may use it.
type wire struct {
	testing.TB
	*http2.Framer
	conn           net.Conn
	encoder        *hpack.Encoder
	block          bytes.Buffer
	decoder        *hpack.Decoder
	window         int64 // send window of the connection
	initial        int64 // initial send window of a stream
	responseFrames map[uint32]*answer
	acks           int // acknowledged settings
	pongs          [][8]byte
	away           *http2.GoAwayFrame // the last one; nil: none
	reason         string             // text in away
	lazy           bool               // does not widen the server's windows
}

// answer is what the client has received on a stream.
type answer struct {
	window  int64
	header  http.Header // includes the trailers of a response without messages
	trailer http.Header
	data    []byte
	ended   bool
	reset   *http2.ErrCode
}

func (a *answer) done() bool { return a.ended || a.reset != nil }

// status returns grpc-status from the trailers or, without messages, from the headers.
func (a *answer) status() string { return a.trailer.Get("grpc-status") + a.header.Get("grpc-status") }

// dial connects and sends the preface and settings.
func dial(t testing.TB, address string, settings ...http2.Setting) *wire {
	t.Helper()
	w := connect(t, address)
	_, _ = io.WriteString(w.conn, http2.ClientPreface) // the test checks what follows
	w.WriteSettings(settings...)
	return w
}

// connect connects without sending anything.
func connect(t testing.TB, address string) *wire {
	t.Helper()
	conn, err := net.Dial("tcp", address)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { conn.Close() })
	if err := conn.SetDeadline(time.Now().Add(testLimit)); err != nil {
		t.Fatal(err)
	}
	return newWire(t, conn)
}

func newWire(t testing.TB, conn net.Conn) *wire {
	w := &wire{TB: t, conn: conn, Framer: http2.NewFramer(conn, conn), window: 65535, initial: 65535, responseFrames: map[uint32]*answer{}}
	w.AllowIllegalWrites = true
	w.encoder = hpack.NewEncoder(&w.block)
	w.decoder = hpack.NewDecoder(4096, nil)
	return w
}

// fieldsOfCall returns the headers of a call to the test service.
func fieldsOfCall(method string, more ...hpack.HeaderField) []hpack.HeaderField {
	return append([]hpack.HeaderField{
		{Name: ":method", Value: "POST"},
		{Name: ":scheme", Value: "http"},
		{Name: ":path", Value: "/grpc.testing.TestService/" + method},
		{Name: ":authority", Value: "test"},
		{Name: "content-type", Value: "application/grpc"},
		{Name: "te", Value: "trailers"},
	}, more...)
}

func field(name, value string) hpack.HeaderField { return hpack.HeaderField{Name: name, Value: value} }

// encode returns a header block. It is valid until the next call.
func (w *wire) encode(fields ...hpack.HeaderField) []byte {
	w.block.Reset()
	for _, f := range fields {
		w.encoder.WriteField(f)
	}
	return w.block.Bytes()
}

// open begins a stream.
func (w *wire) open(id uint32, ended bool, fields ...hpack.HeaderField) *answer {
	a := &answer{window: w.initial}
	w.responseFrames[id] = a
	block := w.encode(fields...)
	n := min(len(block), frameBytes)
	w.WriteHeaders(http2.HeadersFrameParam{StreamID: id, BlockFragment: block[:n], EndHeaders: n == len(block), EndStream: ended})
	for block = block[n:]; len(block) > 0; block = block[n:] {
		n = min(len(block), frameBytes)
		w.WriteContinuation(id, n == len(block), block[:n])
	}
	return a
}

// unary starts a valid unary call.
func (w *wire) unary(id uint32, request proto.Message) *answer {
	a := w.open(id, false, fieldsOfCall("UnaryCall")...)
	w.WriteData(id, true, message(request))
	return a
}

// read handles one frame. It returns io.EOF when the server has closed the connection.
func (w *wire) read() error {
	frame, err := w.ReadFrame()
	if err != nil {
		var timeout net.Error
		if errors.As(err, &timeout) && timeout.Timeout() {
			w.Fatal("the server sent no more frames before the test's deadline")
		}
		return io.EOF
	}
	id := frame.Header().StreamID
	a := w.responseFrames[id]
	if a == nil {
		a = &answer{}
	}
	switch f := frame.(type) {
	case *http2.SettingsFrame:
		if f.IsAck() {
			w.acks++
			return nil
		}
		if n, ok := f.Value(http2.SettingInitialWindowSize); ok {
			for _, a := range w.responseFrames {
				a.window += int64(n) - w.initial
			}
			w.initial = int64(n)
		}
		w.WriteSettingsAck()
	case *http2.WindowUpdateFrame:
		if a.window += int64(f.Increment); id == 0 {
			w.window += int64(f.Increment)
		}
	case *http2.PingFrame:
		if f.IsAck() {
			w.pongs = append(w.pongs, f.Data)
		} else {
			w.WritePing(true, f.Data)
		}
	case *http2.GoAwayFrame:
		away := *f // the reason is in the framer's buffer, which the next frame overwrites
		w.away, w.reason = &away, string(f.DebugData())
	case *http2.RSTStreamFrame:
		if code := f.ErrCode; a.reset == nil {
			a.reset = &code
		}
	case *http2.DataFrame:
		a.data = append(a.data, f.Data()...)
		a.ended = f.StreamEnded()
		if f.Length > 0 && !w.lazy {
			w.WriteWindowUpdate(0, f.Length)
			w.WriteWindowUpdate(id, f.Length)
		}
	case *http2.HeadersFrame:
		w.headers(a, f)
	}
	return nil
}

func (w *wire) headers(a *answer, f *http2.HeadersFrame) {
	block, whole := bytes.Clone(f.HeaderBlockFragment()), f.HeadersEnded()
	a.ended = f.StreamEnded()
	for !whole {
		frame, err := w.ReadFrame()
		if err != nil {
			w.Fatal(err)
		}
		more := frame.(*http2.ContinuationFrame)
		block, whole = append(block, more.HeaderBlockFragment()...), more.HeadersEnded()
	}
	fields, err := w.decoder.DecodeFull(block)
	if err != nil {
		w.Fatalf("header block %x: %v", block, err)
	}
	all := http.Header{}
	for _, f := range fields {
		if f.Name != strings.ToLower(f.Name) {
			w.Errorf("header %q is not in lower case", f.Name)
		}
		all.Add(f.Name, f.Value)
	}
	if a.header == nil {
		a.header = all
	} else {
		a.trailer = all
	}
}

// await reads until is returns true. It fails if the connection ends first.
func (w *wire) await(what string, is func() bool) {
	w.Helper()
	for !is() {
		if w.read() != nil {
			w.Fatalf("the connection has ended before %s; GOAWAY: %v", what, w.away)
		}
	}
}

// finish reads until a stream ends.
func (w *wire) finish(a *answer) *answer {
	w.Helper()
	w.await("the answer", a.done)
	return a
}

// untilClosed reads until the server closes the connection, and returns the code of its GOAWAY.
func (w *wire) untilClosed() http2.ErrCode {
	w.Helper()
	for w.read() == nil {
		if tcp, ok := w.conn.(*net.TCPConn); ok && w.away != nil {
			tcp.CloseWrite() // the server need not wait for more data
		}
	}
	if w.away == nil {
		w.Fatal("the connection was closed without GOAWAY")
	}
	return w.away.ErrCode
}

// message returns a message with its gRPC prefix.
func message(m proto.Message) []byte {
	body, err := proto.Marshal(m)
	if err != nil {
		panic(err)
	}
	return prefixed(0, body)
}

func prefixed(flag byte, body []byte) []byte {
	return append(binary.BigEndian.AppendUint32([]byte{flag}, uint32(len(body))), body...)
}

// zipped compresses a message with its prefix.
func zipped(message []byte) []byte {
	var b bytes.Buffer
	w := gzip.NewWriter(&b)
	_, _ = w.Write(message[prefixBytes:]) // the test checks what follows
	w.Close()
	return prefixed(1, b.Bytes())
}

// messages splits the received data into messages, and decompresses them.
func messages(data []byte) (all [][]byte, err error) {
	for len(data) > 0 {
		if len(data) < prefixBytes || len(data)-prefixBytes < int(binary.BigEndian.Uint32(data[1:])) {
			return all, fmt.Errorf("the last %d bytes are not a whole message", len(data))
		}
		end := prefixBytes + int(binary.BigEndian.Uint32(data[1:]))
		one := data[prefixBytes:end]
		if data[0] == 1 {
			if one, err = decompress(encoding.GetCompressor("gzip"), one, math.MaxInt32); err != nil {
				return all, err
			}
		}
		all, data = append(all, one), data[end:]
	}
	return all, nil
}

func payload(size int) *grpc_testing.Payload {
	return &grpc_testing.Payload{Body: []byte(strings.Repeat("x", size))}
}
