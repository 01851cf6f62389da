package grpcserver

import (
	"io"
	"math"
	"strings"
	"testing"

	"golang.org/x/net/http2"
	"golang.org/x/net/http2/hpack"
	"google.golang.org/grpc/interop/grpc_testing"
)

// Expected results after the frames of a case.
type (
	goAway http2.ErrCode // the connection ends with that code
	reset  http2.ErrCode // stream 1 ends with that code, and other calls are served
	served struct{}      // calls are served as usual
)

const raw = http2.FrameType(0xbe) // an unknown frame type

// without returns the headers of a call except the given one.
func without(name string) (left []hpack.HeaderField) {
	for _, f := range fieldsOfCall("UnaryCall") {
		if f.Name != name {
			left = append(left, f)
		}
	}
	return left
}

// begun starts a call and does not finish its request.
func begun(w *wire) { w.open(1, false, fieldsOfCall("UnaryCall")...) }

// answered makes a call and waits for its end.
func answered(w *wire) { w.finish(w.unary(1, &grpc_testing.SimpleRequest{})) }

// calls returns a function that makes a call with additional headers.
func calls(more ...hpack.HeaderField) func(*wire) {
	return func(w *wire) {
		w.open(1, false, fieldsOfCall("UnaryCall", more...)...)
		w.WriteData(1, true, prefixed(0, nil))
	}
}

// only returns a function that makes a call with only the given headers.
func only(fields ...hpack.HeaderField) func(*wire) {
	return func(w *wire) { w.open(1, true, fields...) }
}

// block returns a function that makes a call with a raw header block.
func block(b string) func(*wire) {
	return func(w *wire) {
		w.responseFrames[1] = &answer{}
		w.WriteHeaders(http2.HeadersFrameParam{StreamID: 1, BlockFragment: []byte(b), EndHeaders: true, EndStream: true})
	}
}

// frame returns a function that sends a raw frame.
func frame(kind http2.FrameType, flags http2.Flags, id uint32, payload string) func(*wire) {
	return func(w *wire) { w.WriteRawFrame(kind, flags, id, []byte(payload)) }
}

// settings returns a function that sends settings.
func settings(all ...http2.Setting) func(*wire) {
	return func(w *wire) { w.WriteSettings(all...) }
}

// TestRules checks what RFC 9113 and RFC 7541 demand of a server, in the order of their sections.
func TestRules(t *testing.T) {
	const protocol, closed, size = http2.ErrCodeProtocol, http2.ErrCodeStreamClosed, http2.ErrCodeFrameSize
	const flow, compression = http2.ErrCodeFlowControl, http2.ErrCodeCompression
	_, address := listen(t, testConfig(), echo{})
	for _, c := range []struct {
		name string
		send []func(*wire)
		want any
	}{
		{"4.1 unknown frame", []func(*wire){frame(raw, 0xff, 0, "x"), frame(raw, 0, 7, "")}, served{}},
		{"4.1 unknown flags", []func(*wire){frame(http2.FramePing, 0xfe, 0, "12345678")}, served{}},
		{"4.1 reserved bit of a stream", []func(*wire){frame(raw, 0, 1<<31, "x")}, served{}},
		{"4.2 largest frame", []func(*wire){frame(raw, 0, 0, strings.Repeat("x", frameBytes))}, served{}},
		{"4.2 larger DATA", []func(*wire){begun, frame(http2.FrameData, 0, 1, strings.Repeat("x", frameBytes+1))}, goAway(size)},
		{"4.2 larger HEADERS", []func(*wire){frame(http2.FrameHeaders, 4, 1, strings.Repeat("x", frameBytes+1))}, goAway(size)},
		{"4.3 block that cannot be decoded", []func(*wire){block("\x40")}, goAway(compression)},

		{"5.1 idle: DATA", []func(*wire){frame(http2.FrameData, 1, 1, "x")}, goAway(protocol)},
		{"5.1 idle: RST_STREAM", []func(*wire){frame(http2.FrameRSTStream, 0, 1, "\x00\x00\x00\x08")}, goAway(protocol)},
		{"5.1 idle: WINDOW_UPDATE", []func(*wire){frame(http2.FrameWindowUpdate, 0, 1, "\x00\x00\x00\x08")}, goAway(protocol)},
		{"5.1 idle: WINDOW_UPDATE of 0", []func(*wire){frame(http2.FrameWindowUpdate, 0, 1, "\x00\x00\x00\x00")}, goAway(protocol)},
		{"5.1 idle: CONTINUATION", []func(*wire){frame(http2.FrameContinuation, 4, 1, "x")}, goAway(protocol)},
		{"5.1 idle: PRIORITY", []func(*wire){frame(http2.FramePriority, 0, 1, "\x00\x00\x00\x00\x08")}, served{}},
		{"5.1 server's stream: DATA", []func(*wire){answered, frame(http2.FrameData, 1, 2, "x")}, goAway(protocol)},
		{"5.1 half-closed: DATA", []func(*wire){only(fieldsOfCall("FullDuplexCall")...), frame(http2.FrameData, 1, 1, "x")}, reset(closed)},
		{"5.1 half-closed: HEADERS", []func(*wire){calls(), calls()}, goAway(closed)},
		{"5.1 half-closed: CONTINUATION", []func(*wire){calls(), frame(http2.FrameContinuation, 4, 1, "x")}, goAway(protocol)},
		{"5.1 closed: DATA", []func(*wire){answered, frame(http2.FrameData, 1, 1, "x")}, reset(closed)},
		{"5.1 closed: HEADERS", []func(*wire){answered, calls()}, goAway(closed)},
		{"5.1 closed: trailers", []func(*wire){answered, func(w *wire) { w.open(1, true, field("x", "trailer")) }}, reset(closed)},
		{"5.1 closed: WINDOW_UPDATE, RST_STREAM, PRIORITY", []func(*wire){answered, frame(http2.FrameWindowUpdate, 0, 1, "\x00\x00\x00\x08"),
			frame(http2.FrameRSTStream, 0, 1, "\x00\x00\x00\x08"), frame(http2.FramePriority, 0, 1, "\x00\x00\x00\x00\x08")}, served{}},
		{"5.1 reset: DATA", []func(*wire){begun, frame(http2.FrameRSTStream, 0, 1, "\x00\x00\x00\x08"), frame(http2.FrameData, 1, 1, "x")}, reset(closed)},
		{"5.1.1 even stream", []func(*wire){func(w *wire) { w.open(2, true, fieldsOfCall("UnaryCall")...) }}, goAway(protocol)},
		{"5.1.1 even stream below others", []func(*wire){func(w *wire) { w.unary(5, &grpc_testing.SimpleRequest{}) }, func(w *wire) { w.open(2, true, fieldsOfCall("UnaryCall")...) }}, goAway(protocol)},
		{"5.1.1 smaller stream", []func(*wire){func(w *wire) { w.unary(5, &grpc_testing.SimpleRequest{}) }, calls()}, goAway(closed)},
		{"5.3.1 HEADERS depends on itself", []func(*wire){func(w *wire) {
			w.responseFrames[1] = &answer{}
			w.WriteHeaders(http2.HeadersFrameParam{StreamID: 1, BlockFragment: w.encode(fieldsOfCall("UnaryCall")...), EndHeaders: true, EndStream: true, Priority: http2.PriorityParam{StreamDep: 1}})
		}}, reset(protocol)},
		{"5.3.1 PRIORITY depends on itself", []func(*wire){begun, frame(http2.FramePriority, 0, 1, "\x00\x00\x00\x01\x08")}, reset(protocol)},
		{"5.5 unknown frame in a header block", []func(*wire){frame(http2.FrameHeaders, 1, 1, "\x82"), frame(raw, 0, 1, "x")}, goAway(protocol)},

		{"6.1 DATA on stream 0", []func(*wire){frame(http2.FrameData, 0, 0, "x")}, goAway(protocol)},
		{"6.1 padding longer than DATA", []func(*wire){begun, frame(http2.FrameData, 8, 1, "\x06hello")}, goAway(protocol)},
		{"6.2 HEADERS on stream 0", []func(*wire){frame(http2.FrameHeaders, 4, 0, "\x82")}, goAway(protocol)},
		{"6.2 padding longer than HEADERS", []func(*wire){frame(http2.FrameHeaders, 8|4, 1, "\x06\x82")}, goAway(protocol)},
		{"6.2 another stream's HEADERS in a block", []func(*wire){frame(http2.FrameHeaders, 1, 1, "\x82"), frame(http2.FrameHeaders, 5, 3, "\x82")}, goAway(protocol)},
		{"6.2 PRIORITY in a block", []func(*wire){frame(http2.FrameHeaders, 1, 1, "\x82"), frame(http2.FramePriority, 0, 1, "\x00\x00\x00\x00\x08")}, goAway(protocol)},
		{"6.3 PRIORITY on stream 0", []func(*wire){frame(http2.FramePriority, 0, 0, "\x00\x00\x00\x01\x08")}, goAway(protocol)},
		{"6.3 short PRIORITY", []func(*wire){begun, frame(http2.FramePriority, 0, 1, "\x00\x00\x00\x00")}, goAway(size)},
		{"6.4 RST_STREAM on stream 0", []func(*wire){frame(http2.FrameRSTStream, 0, 0, "\x00\x00\x00\x08")}, goAway(protocol)},
		{"6.4 short RST_STREAM", []func(*wire){begun, frame(http2.FrameRSTStream, 0, 1, "\x00\x00\x00")}, goAway(size)},
		{"6.4 unknown code", []func(*wire){begun, frame(http2.FrameRSTStream, 0, 1, "\x00\x00\xff\x08")}, served{}},
		{"6.5 SETTINGS on a stream", []func(*wire){frame(http2.FrameSettings, 0, 1, "")}, goAway(protocol)},
		{"6.5 acknowledgment with settings", []func(*wire){frame(http2.FrameSettings, 1, 0, "\x00\x01\x00\x00\x00\x00")}, goAway(size)},
		{"6.5 short SETTINGS", []func(*wire){frame(http2.FrameSettings, 0, 0, "\x00\x01\x00")}, goAway(size)},
		{"6.5.2 ENABLE_PUSH of 2", []func(*wire){settings(http2.Setting{ID: http2.SettingEnablePush, Val: 2})}, goAway(protocol)},
		{"6.5.2 INITIAL_WINDOW_SIZE too large", []func(*wire){settings(http2.Setting{ID: http2.SettingInitialWindowSize, Val: 1 << 31})}, goAway(flow)},
		{"6.5.2 MAX_FRAME_SIZE too small", []func(*wire){settings(http2.Setting{ID: http2.SettingMaxFrameSize, Val: 16383})}, goAway(protocol)},
		{"6.5.2 MAX_FRAME_SIZE too large", []func(*wire){settings(http2.Setting{ID: http2.SettingMaxFrameSize, Val: 1 << 24})}, goAway(protocol)},
		{"6.5.2 unknown setting", []func(*wire){settings(http2.Setting{ID: 0xff, Val: 1})}, served{}},
		{"6.5.2 smaller header tables", []func(*wire){func(w *wire) {
			for i, size := range []uint32{4096, 0, 100, 0, 4096} {
				w.WriteSettings(http2.Setting{ID: http2.SettingHeaderTableSize, Val: size})
				w.await("the acknowledgment", func() bool { return w.acks == i+2 })
				w.decoder.SetMaxDynamicTableSize(size)
				for id := uint32(1 + 8*i); id < uint32(9+8*i); id += 2 { // "send" mixes headers and trailers of several calls
					w.open(id, true, fieldsOfCall("FullDuplexCall", field("do", "send"), field("do", "trailer"))...)
				}
				for id := uint32(1 + 8*i); id < uint32(9+8*i); id += 2 {
					if a := w.finish(w.responseFrames[id]); a.status() != "0" || a.header.Get("content-type") != "application/grpc" || a.trailer.Get("t") != "1" {
						w.Errorf("with a header table of %d bytes, a call returned %v", size, a)
					}
				}
			}
		}}, served{}},
		{"6.6 PUSH_PROMISE", []func(*wire){begun, frame(http2.FramePushPromise, 4, 1, "\x00\x00\x00\x02\x82")}, goAway(protocol)},
		{"6.7 PING on a stream", []func(*wire){frame(http2.FramePing, 0, 1, "12345678")}, goAway(protocol)},
		{"6.7 short PING", []func(*wire){frame(http2.FramePing, 0, 0, "123456")}, goAway(size)},
		{"6.8 GOAWAY on a stream", []func(*wire){frame(http2.FrameGoAway, 0, 1, "\x00\x00\x00\x00\x00\x00\x00\x00")}, goAway(protocol)},
		{"6.8 short GOAWAY", []func(*wire){frame(http2.FrameGoAway, 0, 0, "\x00\x00\x00\x00")}, goAway(size)},
		{"6.9 WINDOW_UPDATE of 0", []func(*wire){frame(http2.FrameWindowUpdate, 0, 0, "\x00\x00\x00\x00")}, goAway(protocol)},
		{"6.9 WINDOW_UPDATE of 0 on a stream", []func(*wire){begun, frame(http2.FrameWindowUpdate, 0, 1, "\x00\x00\x00\x00")}, reset(protocol)},
		{"6.9 short WINDOW_UPDATE", []func(*wire){frame(http2.FrameWindowUpdate, 0, 0, "\x00\x00\x01")}, goAway(size)},
		{"6.9 more than the stream's window", []func(*wire){func(w *wire) {
			w.open(1, false, fieldsOfCall("StreamingInputCall", field("do", "wait"))...)
			for range maxWindowBytes/frameBytes + 1 {
				w.WriteData(1, false, prefixed(0, make([]byte, frameBytes-prefixBytes)))
			}
		}}, reset(flow)},
		{"6.9.1 connection's window too large", []func(*wire){func(w *wire) { w.WriteWindowUpdate(0, math.MaxInt32) }}, goAway(flow)},
		{"6.9.1 stream's window too large", []func(*wire){begun, func(w *wire) { w.WriteWindowUpdate(1, math.MaxInt32) }}, reset(flow)},
		{"6.9.2 stream's window too large by a setting", []func(*wire){begun, func(w *wire) { w.WriteWindowUpdate(1, 100) }, settings(http2.Setting{ID: http2.SettingInitialWindowSize, Val: math.MaxInt32})}, goAway(flow)},
		{"6.10 several CONTINUATIONs", []func(*wire){func(w *wire) {
			w.responseFrames[1] = &answer{}
			b := w.encode(fieldsOfCall("FullDuplexCall")...)
			w.WriteHeaders(http2.HeadersFrameParam{StreamID: 1, BlockFragment: b[:1], EndStream: true})
			w.WriteContinuation(1, false, b[1:9])
			w.WriteContinuation(1, false, nil)
			w.WriteContinuation(1, true, b[9:])
			if got := w.finish(w.responseFrames[1]).status(); got != "0" {
				w.Errorf("the call ended with status %s, want 0", got)
			}
		}}, served{}},
		{"6.10 DATA in a block", []func(*wire){frame(http2.FrameHeaders, 0, 1, "\x82"), frame(http2.FrameData, 1, 1, "x")}, goAway(protocol)},
		{"6.10 CONTINUATION on stream 0", []func(*wire){frame(http2.FrameHeaders, 0, 1, "\x82"), frame(http2.FrameContinuation, 4, 0, "x")}, goAway(protocol)},
		{"6.10 CONTINUATION of another stream", []func(*wire){frame(http2.FrameHeaders, 0, 1, "\x82"), frame(http2.FrameContinuation, 4, 3, "x")}, goAway(protocol)},
		{"6.10 CONTINUATION without end", []func(*wire){frame(http2.FrameHeaders, 0, 1, "\x82"), func(w *wire) {
			for range 10000 {
				if w.WriteContinuation(1, false, nil) != nil {
					return // the server may have closed the connection
				}
			}
		}}, goAway(http2.ErrCodeEnhanceYourCalm)},
		{"6.5.2 headers larger than allowed", []func(*wire){calls(field("x", strings.Repeat("x", 17000)))}, reset(size)},

		{"7 GOAWAY with an unknown code", []func(*wire){frame(http2.FrameGoAway, 0, 0, "\x00\x00\x00\x00\x00\x00\x00\xff")}, served{}},

		{"8.1 trailers", []func(*wire){begun, func(w *wire) {
			w.WriteData(1, false, prefixed(0, nil))
			if got := w.finish(w.open(1, true, field("x", "trailer"))).status(); got != "0" {
				w.Errorf("the call ended with status %s, want 0", got)
			}
		}}, served{}},
		{"8.1 trailers that do not end the request", []func(*wire){begun, func(w *wire) { w.open(1, false, field("x", "trailer")) }}, reset(protocol)},
		{"8.1 pseudo-header in trailers", []func(*wire){begun, func(w *wire) { w.open(1, true, field(":method", "POST")) }}, reset(protocol)},
		{"8.1.1 content-length is right", []func(*wire){calls(field("content-length", "5"))}, served{}},
		{"8.1.1 content-length is smaller", []func(*wire){calls(field("content-length", "4"))}, reset(protocol)},
		{"8.1.1 content-length is larger", []func(*wire){calls(field("content-length", "6"))}, reset(protocol)},
		{"8.1.1 content-length without DATA", []func(*wire){only(fieldsOfCall("FullDuplexCall", field("content-length", "6"))...)}, reset(protocol)},
		{"8.1.1 content-length is no number", []func(*wire){calls(field("content-length", "-1"))}, reset(protocol)},
		{"8.1.1 content-length with trailers", []func(*wire){func(w *wire) {
			w.open(1, false, fieldsOfCall("UnaryCall", field("content-length", "6"))...)
			w.WriteData(1, false, prefixed(0, nil))
			w.open(1, true, field("x", "trailer"))
		}}, reset(protocol)},
		{"8.2 uppercase name", []func(*wire){calls(field("Upper", "x"))}, reset(protocol)},
		{"8.2.1 empty name", []func(*wire){calls(field("", "x"))}, reset(protocol)},
		{"8.2.1 line break in a value", []func(*wire){calls(field("x", "a\nb"))}, reset(protocol)},
		{"8.2.2 connection", []func(*wire){calls(field("connection", "keep-alive"))}, reset(protocol)},
		{"8.2.2 transfer-encoding", []func(*wire){calls(field("transfer-encoding", "chunked"))}, reset(protocol)},
		{"8.2.2 te other than trailers", []func(*wire){calls(field("te", "gzip"))}, reset(protocol)},
		{"8.3 unknown pseudo-header", []func(*wire){only(append([]hpack.HeaderField{field(":x", "x")}, fieldsOfCall("UnaryCall")...)...)}, reset(protocol)},
		{"8.3 pseudo-header of responses", []func(*wire){only(append([]hpack.HeaderField{field(":status", "200")}, fieldsOfCall("UnaryCall")...)...)}, reset(protocol)},
		{"8.3 pseudo-header after others", []func(*wire){only(append(without(":scheme"), field(":scheme", "http"))...)}, reset(protocol)},
		{"8.3.1 no :method", []func(*wire){only(without(":method")...)}, reset(protocol)},
		{"8.3.1 no :scheme", []func(*wire){only(without(":scheme")...)}, reset(protocol)},
		{"8.3.1 no :path", []func(*wire){only(without(":path")...)}, reset(protocol)},
		{"8.3.1 empty :path", []func(*wire){only(append([]hpack.HeaderField{field(":path", "")}, without(":path")...)...)}, reset(protocol)},
		{"8.3.1 two :path", []func(*wire){only(append([]hpack.HeaderField{field(":path", "/")}, fieldsOfCall("UnaryCall")...)...)}, reset(protocol)},

		{"HPACK 2.3.3 unknown index", []func(*wire){block("\xc0")}, goAway(compression)},
		{"HPACK 4.2 table size after a field", []func(*wire){block("\x40\x01a\x01b\x20")}, goAway(compression)},
		{"HPACK 5.2 Huffman padding of ones is too long", []func(*wire){block("\x00\x82\x1f\xff\x01a")}, goAway(compression)},
		{"HPACK 5.2 Huffman padding of zeros", []func(*wire){block("\x00\x81\x18\x01a")}, goAway(compression)},
		{"HPACK 5.2 Huffman end of string", []func(*wire){block("\x00\x84\xff\xff\xff\xff\x01a")}, goAway(compression)},
		{"HPACK 6.1 index 0", []func(*wire){block("\x80")}, goAway(compression)},
		{"HPACK 6.3 table larger than allowed", []func(*wire){block("\x3f\xe2\x1f")}, goAway(compression)},
	} {
		t.Run(c.name, func(t *testing.T) {
			w := dial(t, address)
			for _, send := range c.send {
				send(w)
			}
			switch want := c.want.(type) {
			case goAway:
				if got := w.untilClosed(); got != http2.ErrCode(want) {
					t.Errorf("GOAWAY with %v, want %v", got, http2.ErrCode(want))
				}
				return
			case reset:
				w.await("RST_STREAM", func() bool { return w.responseFrames[1].reset != nil })
				if got := *w.responseFrames[1].reset; got != http2.ErrCode(want) {
					t.Errorf("RST_STREAM with %v, want %v", got, http2.ErrCode(want))
				}
			}
			if got := w.finish(w.unary(101, &grpc_testing.SimpleRequest{})).status(); got != "0" {
				t.Errorf("another call ended with status %q", got)
			}
		})
	}
}

// TestPreface checks how a connection may begin.
func TestPreface(t *testing.T) {
	_, address := listen(t, testConfig(), echo{})
	for _, c := range []struct {
		name, send string
		want       http2.ErrCode
	}{
		{"HTTP/1", "GET / HTTP/1.1\r\nHost: localhost\r\n\r\n", http2.ErrCodeProtocol},
		{"PING before SETTINGS", http2.ClientPreface + "\x00\x00\x08\x06\x00\x00\x00\x00\x0012345678", http2.ErrCodeProtocol},
		{"acknowledgment before SETTINGS", http2.ClientPreface + "\x00\x00\x00\x04\x01\x00\x00\x00\x00", http2.ErrCodeProtocol},
		{"wrong SETTINGS", http2.ClientPreface + "\x00\x00\x06\x04\x00\x00\x00\x00\x00\x00\x04\xff\xff\xff\xff", http2.ErrCodeFlowControl},
		{"short SETTINGS", http2.ClientPreface + "\x00\x00\x01\x04\x00\x00\x00\x00\x00\x00", http2.ErrCodeFrameSize},
	} {
		t.Run(c.name, func(t *testing.T) {
			w := connect(t, address)
			_, _ = io.WriteString(w.conn, c.send) // the server may close the connection first
			if got := w.untilClosed(); got != c.want {
				t.Errorf("GOAWAY with %v, want %v", got, c.want)
			}
		})
	}
}
