//go:build long

package abuse

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"net"
	"os"
	"strings"
	"testing"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"golang.org/x/net/http2"
	"golang.org/x/net/http2/hpack"
)

// TestGarbage checks that the member closes connections that do not speak HTTP.
func TestGarbage(t *testing.T) {
	s := besiege(t)
	for _, at := range []string{s.address(), hostOf(s.member.PeerURL)} {
		for name, bytes := range map[string]string{
			"noise":                    strings.Repeat("\xde\xad\xbe\xef", 64<<10),
			"zeros":                    strings.Repeat("\x00", 64<<10),
			"a TLS hello":              "\x16\x03\x01\x02\x00\x01",
			"half a preface":           "PRI * HT",
			"only a preface":           http2.ClientPreface,
			"frames of noise":          http2.ClientPreface + strings.Repeat("\xff", 64<<10),
			"frame of 16 MiB":          http2.ClientPreface + "\xff\xff\xff\x04\x00\x00\x00\x00\x00",
			"a request, much too long": "GET /" + strings.Repeat("a", 2*mib) + " HTTP/1.1\r\n\r\n",
			"header without end":       "GET /health HTTP/1.1\r\nX: " + strings.Repeat("a", 2*mib),
			"both lengths":             "POST /v3/kv/range HTTP/1.1\r\nHost: x\r\nContent-Length: 5\r\nTransfer-Encoding: chunked\r\n\r\n0\r\n\r\nGET /",
			"chunk of 2^64":            "POST /v3/kv/range HTTP/1.1\r\nHost: x\r\nTransfer-Encoding: chunked\r\n\r\nffffffffffffffffff\r\n",
			"upgrade to h2c":           "GET /health HTTP/1.1\r\nHost: x\r\nConnection: Upgrade, HTTP2-Settings\r\nUpgrade: h2c\r\nHTTP2-Settings: AAMAAABkAAQAAP__\r\n\r\n",
		} {
			conn := dial(t, at)
			conn.SetDeadline(time.Now().Add(waitTimeout))
			sendUnchecked(conn, bytes)
			conn.(*net.TCPConn).CloseWrite()
			if _, err := io.Copy(io.Discard, conn); errors.Is(err, os.ErrDeadlineExceeded) {
				t.Errorf("%s on %s: the member does not close the connection", name, at)
			}
			conn.Close()
		}
	}
	s.endure(t, noise, func(*testing.T) func() { return func() {} })
}

// TestFloodsOfFrames floods the member with cheap frames, from clients that read the responses and from clients that
// do not.
func TestFloodsOfFrames(t *testing.T) {
	s := besiege(t)
	n := strength(10_000, 3_000_000)
	byOne := make([]hpack.HeaderField, 0, 1)
	byOne = append(byOne, hpack.HeaderField{Name: "x", Value: strings.Repeat("v", 4000)})
	for _, a := range []struct {
		name string
		send func(w *wire) func(int) error
	}{
		{"settings", func(w *wire) func(int) error {
			return func(i int) error {
				return w.WriteSettings(http2.Setting{ID: http2.SettingInitialWindowSize, Val: uint32(i)})
			}
		}},
		{"ping", func(w *wire) func(int) error { return func(int) error { return w.WritePing(false, [8]byte{}) } }},
		{"priority", func(w *wire) func(int) error {
			return func(i int) error {
				return w.WritePriority(uint32(2*i+1), http2.PriorityParam{StreamDep: uint32(2*i + 3)})
			}
		}},
		{"unknown frames", func(w *wire) func(int) error {
			return func(int) error { return w.WriteRawFrame(0x77, 0xff, 1, make([]byte, 100)) }
		}},
		{"window updates of the connection", func(w *wire) func(int) error { return func(int) error { return w.WriteWindowUpdate(0, 1) } }},
		{"window updates of a stream", func(w *wire) func(int) error {
			stream, _ := w.open(pb.Watch_Watch_FullMethodName)
			return func(int) error { return w.WriteWindowUpdate(stream, 1) }
		}},
		{"window overflow", func(w *wire) func(int) error {
			stream, _ := w.open(pb.Watch_Watch_FullMethodName)
			return func(int) error { return w.WriteWindowUpdate(stream, 1<<31-1) }
		}},
		{"window updates of 0", func(w *wire) func(int) error { return func(int) error { return w.WriteWindowUpdate(0, 0) } }},
		{"empty data", func(w *wire) func(int) error {
			stream, _ := w.open(pb.Watch_Watch_FullMethodName)
			return func(int) error { return w.WriteData(stream, false, nil) }
		}},
		{"only padding", func(w *wire) func(int) error {
			stream, _ := w.open(pb.Watch_Watch_FullMethodName)
			return func(int) error { return w.WriteDataPadded(stream, false, nil, make([]byte, 255)) }
		}},
		{"data for an unopened stream", func(w *wire) func(int) error {
			return func(i int) error { return w.WriteData(uint32(2*i+1), false, []byte("x")) }
		}},
		{"rapid reset", func(w *wire) func(int) error {
			return func(int) error {
				stream, err := w.open(pb.KV_Range_FullMethodName)
				if err != nil {
					return err
				}
				w.WriteData(stream, true, framed(&pb.RangeRequest{Key: []byte{0}, RangeEnd: []byte{0}}))
				return w.WriteRSTStream(stream, http2.ErrCodeCancel)
			}
		}},
		{"reset of watches", func(w *wire) func(int) error {
			return func(int) error {
				stream, err := w.open(pb.Watch_Watch_FullMethodName)
				if err != nil {
					return err
				}
				return w.WriteRSTStream(stream, http2.ErrCodeCancel)
			}
		}},
		{"continuation without end", func(w *wire) func(int) error {
			w.WriteHeaders(http2.HeadersFrameParam{StreamID: 1, BlockFragment: w.headers(pb.KV_Range_FullMethodName)})
			w.block.Reset()
			w.hpack.WriteField(hpack.HeaderField{Name: "x", Value: strings.Repeat("v", 4000), Sensitive: true})
			return func(int) error { return w.WriteContinuation(1, false, w.block.Bytes()) }
		}},
		{"empty continuation without end", func(w *wire) func(int) error {
			w.WriteHeaders(http2.HeadersFrameParam{StreamID: 1, BlockFragment: w.headers(pb.KV_Range_FullMethodName)})
			return func(int) error { return w.WriteContinuation(1, false, nil) }
		}},
		{"HPACK bomb", func(w *wire) func(int) error { // one byte for 4 KiB
			_, _ = w.open(pb.Watch_Watch_FullMethodName, byOne...) // the next write fails too
			indexed := bytes.Repeat([]byte{0x80 | 62}, 16000)
			return func(int) error {
				w.stream += 2
				block := append(bytes.Clone(w.headers(pb.Watch_Watch_FullMethodName)), indexed...)
				return w.WriteHeaders(http2.HeadersFrameParam{StreamID: w.stream, BlockFragment: block, EndHeaders: true})
			}
		}},
		{"HPACK table sizes", func(w *wire) func(int) error {
			return func(i int) error {
				w.stream += 2
				return w.WriteHeaders(http2.HeadersFrameParam{StreamID: w.stream + 1, BlockFragment: []byte{0x3f, 0xff, 0xff, 0xff, 0x7f}, EndHeaders: true})
			}
		}},
		{"header lists of 60 KiB", func(w *wire) func(int) error {
			var fields []hpack.HeaderField
			for i := range 15 {
				fields = append(fields, hpack.HeaderField{Name: fmt.Sprint("x", i), Value: strings.Repeat("v", 4000), Sensitive: true})
			}
			return func(int) error {
				w.stream += 2
				block := w.headers(pb.Watch_Watch_FullMethodName, fields...)
				if err := w.WriteHeaders(http2.HeadersFrameParam{StreamID: w.stream + 1, BlockFragment: block[:16000]}); err != nil {
					return err
				}
				for block = block[16000:]; len(block) > 16000; block = block[16000:] {
					w.WriteContinuation(w.stream+1, false, block[:16000])
				}
				return w.WriteContinuation(w.stream+1, true, block)
			}
		}},
	} {
		for _, reads := range []bool{true, false} {
			t.Run(fmt.Sprintf("%s/reads=%t", a.name, reads), func(t *testing.T) {
				s.endure(t, int64(strength(384, 1024))*mib, func(t *testing.T) func() {
					w := connect(t, s.address())
					if reads {
						w.drain()
					}
					w.SetWriteDeadline(time.Now().Add(time.Duration(strength(500, 10_000)) * time.Millisecond)) // the server may stop reading
					flood(n, a.send(w))
					return func() { w.Close() }
				})
			})
		}
	}
}
