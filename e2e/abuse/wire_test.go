//go:build long

package abuse

import (
	"bytes"
	"encoding/binary"
	"errors"
	"io"
	"net"
	"testing"
	"time"

	"golang.org/x/net/http2"
	"golang.org/x/net/http2/hpack"
	"google.golang.org/protobuf/proto"
)

// wire is an HTTP/2 connection on which the test controls every frame.
type wire struct {
	net.Conn
	*http2.Framer
	block  bytes.Buffer
	hpack  *hpack.Encoder
	stream uint32 // the last one opened
	window int    // bytes that the connection may still send

	streamWindow int // of a new stream, by the server's settings
}

func dial(t testing.TB, address string) net.Conn {
	t.Helper()
	conn, err := net.DialTimeout("tcp", address, waitTimeout)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { conn.Close() })
	return conn
}

// connect begins HTTP/2 with settings.
func connect(t testing.TB, address string, settings ...http2.Setting) *wire {
	t.Helper()
	return begin(t, dial(t, address), settings...)
}

func begin(t testing.TB, conn net.Conn, settings ...http2.Setting) *wire {
	t.Helper()
	w := &wire{window: firstWindow, streamWindow: firstWindow, Conn: conn, Framer: http2.NewFramer(conn, conn)}
	w.hpack = hpack.NewEncoder(&w.block)
	w.AllowIllegalWrites, w.AllowIllegalReads = true, true
	if _, err := io.WriteString(conn, http2.ClientPreface); err != nil {
		t.Fatal(err)
	}
	if err := w.WriteSettings(settings...); err != nil {
		t.Fatal(err)
	}
	return w
}

// drain discards what the server sends, until the connection ends.
func (w *wire) drain() {
	go func() { _, _ = io.Copy(io.Discard, w.Conn) }() // ends with the connection
}

// sendUnchecked writes to a connection that the server may have closed already.
func sendUnchecked(conn io.Writer, text string) { _, _ = io.WriteString(conn, text) }

// headers encodes the headers of a call.
func (w *wire) headers(method string, more ...hpack.HeaderField) []byte {
	w.block.Reset()
	for _, f := range append([]hpack.HeaderField{
		{Name: ":method", Value: "POST"}, {Name: ":scheme", Value: "http"}, {Name: ":path", Value: method}, {Name: ":authority", Value: "x"},
		{Name: "content-type", Value: "application/grpc"}, {Name: "te", Value: "trailers"},
	}, more...) {
		w.hpack.WriteField(f)
	}
	return w.block.Bytes()
}

// open begins a call and returns its stream. An error means that the server has closed the connection.
func (w *wire) open(method string, more ...hpack.HeaderField) (uint32, error) {
	if w.stream == 0 {
		w.stream = 1
	} else {
		w.stream += 2
	}
	return w.stream, w.WriteHeaders(http2.HeadersFrameParam{StreamID: w.stream, BlockFragment: w.headers(method, more...), EndHeaders: true})
}

// call sends a complete unary call.
func (w *wire) call(method string, request proto.Message) error {
	stream, err := w.open(method)
	if err != nil {
		return err
	}
	return w.WriteData(stream, true, framed(request))
}

// firstWindow is the initial flow-control window of connections and streams.
const firstWindow = 65535

// data sends data within the flow-control windows. No other goroutine may read from the connection.
func (w *wire) data(stream uint32, end bool, data []byte) error {
	window := w.streamWindow
	for {
		n := min(len(data), 16<<10)
		for w.window < n || window < n {
			frame, err := w.ReadFrame()
			if err != nil {
				return err
			}
			switch f := frame.(type) {
			case *http2.SettingsFrame:
				if size, ok := f.Value(http2.SettingInitialWindowSize); ok {
					window, w.streamWindow = window+int(size)-w.streamWindow, int(size)
				}
			case *http2.WindowUpdateFrame:
				switch f.StreamID {
				case 0:
					w.window += int(f.Increment)
				case stream:
					window += int(f.Increment)
				}
			case *http2.RSTStreamFrame:
				if f.StreamID == stream {
					return errors.New("the stream was reset")
				}
			}
		}
		if err := w.WriteData(stream, end && n == len(data), data[:n]); err != nil || n == len(data) {
			return err
		}
		w.window -= n
		window -= n
		data = data[n:]
	}
}

// framed returns a message with gRPC's prefix.
func framed(m proto.Message) []byte {
	data, err := proto.Marshal(m)
	if err != nil {
		panic(err)
	}
	return prefixed(false, uint32(len(data)), data)
}

// prefixed returns data with a gRPC prefix, which may be wrong.
func prefixed(compressed bool, length uint32, data []byte) []byte {
	prefix := make([]byte, 5, 5+len(data))
	if compressed {
		prefix[0] = 1
	}
	binary.BigEndian.PutUint32(prefix[1:], length)
	return append(prefix, data...)
}

// grpcStatus reads until a stream ends, and returns its status: the gRPC code, "reset", or "closed" if the connection
// ended first.
func (w *wire) grpcStatus(t testing.TB, stream uint32) (code, message string) {
	t.Helper()
	w.SetReadDeadline(time.Now().Add(waitTimeout))
	w.AllowIllegalReads = false
	w.ReadMetaHeaders = hpack.NewDecoder(4096, nil)
	for {
		frame, err := w.ReadFrame()
		if err != nil {
			if e, ok := errors.AsType[net.Error](err); ok && e.Timeout() {
				t.Fatal("the server does not answer the call")
			}
			return "closed", err.Error()
		}
		switch f := frame.(type) {
		case *http2.MetaHeadersFrame:
			if f.StreamID != stream || !f.StreamEnded() {
				continue
			}
			for _, h := range f.Fields {
				switch h.Name {
				case "grpc-status":
					code = h.Value
				case "grpc-message":
					message = h.Value
				}
			}
			return code, message
		case *http2.RSTStreamFrame:
			if f.StreamID == stream {
				return "reset", f.ErrCode.String()
			}
		}
	}
}

// flood calls send n times, or until it fails.
func flood(n int, send func(i int) error) {
	for i := range n {
		if send(i) != nil {
			return
		}
	}
}

// closeAll returns a function that closes connections.
func closeAll[C io.Closer](conns []C) func() {
	return func() {
		for _, c := range conns {
			c.Close()
		}
	}
}
