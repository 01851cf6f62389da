package grpcserver

import (
	"bytes"
	"context"
	"encoding/base64"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"golang.org/x/net/http2"
	"golang.org/x/net/http2/hpack"
	"google.golang.org/grpc/interop/grpc_testing"
	"google.golang.org/grpc/metadata"
)

// tape is a connection whose client has sent all its data and disconnected.
type tape struct {
	net.Conn
	io.Reader

	mu      sync.Mutex
	written bytes.Buffer
}

// Read first lets the server finish all work that needs no more data.
func (c *tape) Read(p []byte) (int, error) {
	synctest.Wait()
	return c.Reader.Read(p[:min(len(p), 100)])
}

func (c *tape) Write(p []byte) (int, error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.written.Write(p)
}
func (c *tape) Close() error                    { return nil }
func (c *tape) SetDeadline(time.Time) error     { return nil }
func (c *tape) SetReadDeadline(time.Time) error { return nil }
func (c *tape) RemoteAddr() net.Addr            { return &net.UnixAddr{Name: "client"} }
func (c *tape) LocalAddr() net.Addr             { return &net.UnixAddr{Name: "server"} }

// FuzzConnection sends any data after the preface. The server must answer with valid frames and stay within its
// limits. When the client has disconnected, no memory may remain counted.
func FuzzConnection(f *testing.F) {
	for _, calls := range [][]func(*wire){
		{calls()},
		{calls(field("do", "header"), field("do", "trailer"), field("do", "details"))},
		{begun, frame(http2.FrameData, 8, 1, "\x01\x00\x00\x00\x00\x00"), frame(http2.FrameRSTStream, 0, 1, "\x00\x00\x00\x08")},
		{only(fieldsOfCall("FullDuplexCall")...), settings(http2.Setting{ID: http2.SettingInitialWindowSize, Val: 3}), calls()},
		{func(w *wire) {
			w.open(1, false, fieldsOfCall("FullDuplexCall")...)
			w.open(3, false, fieldsOfCall("StreamingInputCall", field("grpc-timeout", "1m"))...)
			body := message(&grpc_testing.StreamingOutputCallRequest{Payload: payload(30)})
			w.WriteData(1, false, body[:7])
			w.WriteData(3, false, append(body, body...))
			w.WriteData(1, true, body[7:])
			w.WriteWindowUpdate(1, 100)
			w.WriteData(3, true, nil)
		}},
		{calls(field("grpc-encoding", "gzip")), func(w *wire) {
			w.open(3, false, fieldsOfCall("UnaryCall", field("grpc-encoding", "gzip"))...)
			w.WriteData(3, true, zipped(message(&grpc_testing.SimpleRequest{Payload: payload(100)})))
			w.open(5, false, field(":method", "POST"), field(":scheme", "http"), field(":path", "/"))
			w.WriteData(5, false, []byte("body"))
			w.open(7, true, field(":method", "HEAD"), field(":scheme", "http"), field(":path", "/"))
			w.open(5, true, field("x", "trailer"))
		}},
		{block("\x82\x87\x44\x01/\x7f\x00\x01a"), frame(http2.FramePing, 0, 0, "12345678"), frame(http2.FrameGoAway, 0, 0, "\x00\x00\x00\x00\x00\x00\x00\x00")},
	} {
		sent := &tape{}
		w := newWire(f, sent)
		w.WriteSettings()
		for _, send := range calls {
			send(w)
		}
		f.Add(sent.written.Bytes())
	}
	f.Fuzz(func(t *testing.T, data []byte) {
		synctest.Test(t, func(t *testing.T) { checkConnection(t, data) })
	})
}

func checkConnection(t *testing.T, data []byte) {
	cfg := testConfig()
	cfg.MaxStreams, cfg.MaxPartialRequests, cfg.MaxUnsent, cfg.MaxRequestBytes = 100, 1<<20, 1<<20, 1<<16
	cfg.HTTP = http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) { _, _ = io.Copy(w, r.Body) }) // the client may have left
	s := New(cfg)
	grpc_testing.RegisterTestServiceServer(s, echo{})
	c := &tape{Reader: io.MultiReader(strings.NewReader(http2.ClientPreface), bytes.NewReader(data))}
	s.serve(c)
	s.Stop(t.Context())
	synctest.Wait()
	if s.Unsent()+s.PartialRequestBytes() != 0 {
		t.Errorf("after the disconnect, %d bytes of responses and %d of requests are still counted", s.Unsent(), s.PartialRequestBytes())
	}
	frames := http2.NewFramer(nil, &c.written)
	frames.ReadMetaHeaders = hpack.NewDecoder(4096, nil)
	for {
		if _, err := frames.ReadFrame(); errors.Is(err, io.EOF) {
			return
		} else if err != nil {
			t.Fatalf("the server wrote an invalid frame: %v, %v", err, frames.ErrorDetail())
		}
	}
}

// FuzzHeaders checks that a cached header block has the same meaning as a decoded one.
func FuzzHeaders(f *testing.F) {
	w := newWire(f, nil)
	first := bytes.Clone(w.encode(fieldsOfCall("UnaryCall", field("x-bin", "AAE"), field("grpc-timeout", "1S"))...))
	f.Add(first, bytes.Clone(w.encode(fieldsOfCall("UnaryCall", field("x-bin", "AAE"), field("grpc-timeout", "1S"))...)))
	f.Add(first, bytes.Clone(w.encode(fieldsOfCall("EmptyCall", field("content-length", "5"))...)))
	f.Add([]byte("\x82\x87\x84\x41\x01a"), []byte("\x20"))
	s := New(testConfig())
	grpc_testing.RegisterTestServiceServer(s, echo{})
	f.Fuzz(func(t *testing.T, one, other []byte) {
		remembers, forgets := newHeaderDecoder(context.Background(), s), newHeaderDecoder(context.Background(), s)
		for i, block := range [][]byte{one, other, other, one, other, other, one} {
			clear(forgets.known)
			got, err := remembers.decode(1, block)
			want, wantErr := forgets.decode(1, block)
			if describeHead(got, err) != describeHead(want, wantErr) {
				t.Fatalf("block %d: %s, want %s", i, describeHead(got, err), describeHead(want, wantErr))
			}
			if _, ended := errors.AsType[http2.ConnectionError](err); ended {
				return
			}
			if err == nil && got.refusal == nil && (got.method == nil || got.timeout < 0) {
				t.Fatalf("block %d was accepted without a method or with a negative timeout: %+v", i, got)
			}
		}
	})
}

func describeHead(h *requestHeaders, err error) string {
	if err != nil {
		return err.Error()
	}
	md, _ := metadata.FromIncomingContext(h.ctx)
	return fmt.Sprint(md, h.method, h.timeout, h.length, h.refusal, h.code)
}

// TestRememberedHeadersAreBounded checks that the cache of header blocks is limited, whatever the client sends.
func TestRememberedHeadersAreBounded(t *testing.T) {
	cfg := testConfig()
	cfg.MaxHeaderBytes = 1 << 20
	h, w := newHeaderDecoder(context.Background(), New(cfg)), newWire(t, nil)
	large := field("x", strings.Repeat("x", 3000))
	if _, err := h.decode(1, w.encode(fieldsOfCall("UnaryCall", large)...)); err != nil {
		t.Fatal(err)
	}
	for n := range 300 {
		if _, err := h.decode(1, w.encode(fieldsOfCall("UnaryCall", slices.Repeat([]hpack.HeaderField{large}, n)...)...)); err != nil {
			t.Fatal(err)
		}
	}
	bytes := 0
	for _, head := range h.known {
		md, _ := metadata.FromIncomingContext(head.ctx)
		bytes += len(md["x"]) * int(large.Size())
	}
	if len(h.known) == 0 || bytes > 100_000 {
		t.Errorf("the cache has %d header blocks with %d bytes", len(h.known), bytes)
	}
}

func FuzzTimeout(f *testing.F) {
	for _, s := range []string{"1S", "99999999H", "10m", "0n", "", "S", "1", "-1S", "123456789S"} {
		f.Add(s)
	}
	f.Fuzz(func(t *testing.T, s string) {
		if d, err := parseTimeout(s); d < 0 || err != nil && d != 0 || err == nil && (len(s) < 2 || len(s) > 9) {
			t.Errorf("parseTimeout(%q) = %v, %v", s, d, err)
		}
	})
}

// FuzzBinaryMetadata checks that the server can decode the metadata that it sends, with and without padding.
func FuzzBinaryMetadata(f *testing.F) {
	f.Add("\x00\xff")
	f.Add("AAE=")
	f.Add("***")
	f.Fuzz(func(t *testing.T, s string) {
		_, _ = decodeValue(hpack.HeaderField{Name: "x-bin", Value: s}) // must not panic
		fields, err := hpack.NewDecoder(0, nil).DecodeFull(appendMetadata(nil, metadata.MD{"x-bin": {s}}))
		if err != nil || len(fields) != 1 {
			t.Fatalf("the encoded metadata has the fields %v, %v; want 1 field", fields, err)
		}
		fields = append(fields, hpack.HeaderField{Name: "x-bin", Value: base64.StdEncoding.EncodeToString([]byte(s))})
		for _, field := range fields {
			if got, err := decodeValue(field); got != s || err != nil {
				t.Errorf("metadata %q was decoded as %q, %v", s, got, err)
			}
		}
	})
}
