//go:build long

package abuse

import (
	"bytes"
	"compress/gzip"
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"golang.org/x/net/http2/hpack"
	"google.golang.org/protobuf/encoding/protowire"
)

// nested returns transactions within transactions.
func nested(depth int) (txn []byte) {
	sizes := make([]int, depth) // of what is below each level
	for at := range depth - 1 {
		op := 1 + protowire.SizeBytes(sizes[at])
		sizes[at+1] = 1 + protowire.SizeBytes(op)
	}
	for _, size := range slices.Backward(sizes) {
		txn = protowire.AppendTag(txn, 2, protowire.BytesType) // success
		txn = protowire.AppendVarint(txn, uint64(1+protowire.SizeBytes(size)))
		txn = protowire.AppendTag(txn, 4, protowire.BytesType) // the operation's transaction
		txn = protowire.AppendVarint(txn, uint64(size))
	}
	return txn
}

func zipped(t *testing.T, n int) []byte {
	t.Helper()
	var b bytes.Buffer
	z := gzip.NewWriter(&b)
	zeros := make([]byte, mib)
	for range n / mib {
		if _, err := z.Write(zeros); err != nil {
			t.Fatal(err)
		}
	}
	if err := z.Close(); err != nil {
		t.Fatal(err)
	}
	return b.Bytes()
}

// TestMalformedMessages sends malformed messages. Each must get a fitting status code, and the store must not change.
func TestMalformedMessages(t *testing.T) {
	s := besiege(t)
	bomb := zipped(t, 48*mib) // it fits into the first window
	gzipped := hpack.HeaderField{Name: "grpc-encoding", Value: "gzip"}
	for _, a := range []struct {
		name, method string
		data         []byte
		more         []hpack.HeaderField
		codes        string // any of these
	}{
		{"length of 4 GiB", pb.KV_Put_FullMethodName, prefixed(false, 1<<32-1, []byte("x")), nil, "8"},
		{"length beyond the bound", pb.KV_Put_FullMethodName, prefixed(false, 3*mib, []byte("x")), nil, "8"},
		{"shorter than its length", pb.KV_Put_FullMethodName, prefixed(false, 100, []byte("x")), nil, "13"},
		{"half a prefix", pb.KV_Put_FullMethodName, []byte{0, 0}, nil, "13"},
		{"two messages", pb.KV_Range_FullMethodName, append(framed(&pb.RangeRequest{Key: []byte("a")}), framed(&pb.RangeRequest{Key: []byte("a")})...), nil, "13 reset"},
		{"noise", pb.KV_Put_FullMethodName, prefixed(false, 8, []byte("\xff\xff\xff\xff\xff\xff\xff\xff")), nil, "13"},
		{"flag of its own", pb.KV_Put_FullMethodName, append([]byte{9}, framed(&pb.PutRequest{Key: []byte("a")})[1:]...), nil, "13"},
		{"compression bomb", pb.KV_Put_FullMethodName, prefixed(true, uint32(len(bomb)), bomb), []hpack.HeaderField{gzipped}, "8 12 13"},
		{"unknown compression", pb.KV_Put_FullMethodName, prefixed(true, 1, []byte("x")), []hpack.HeaderField{{Name: "grpc-encoding", Value: "brotli"}}, "12"},
		{"transactions 10,000 deep", pb.KV_Txn_FullMethodName, prefixed(false, uint32(len(nested(10_000))), nested(10_000)), nil, "13 3"},
		{"transactions 100,000 deep", pb.KV_Txn_FullMethodName, prefixed(false, uint32(len(nested(100_000))), nested(100_000)), nil, "13 3"},
		{"transactions 100 deep", pb.KV_Txn_FullMethodName, prefixed(false, uint32(len(nested(100))), nested(100)), nil, "0 3"},
		{"a million empty operations", pb.KV_Txn_FullMethodName, prefixed(false, 2_000_000, bytes.Repeat([]byte{0x12, 0}, 1_000_000)), nil, "3 13"},
		{"no such method", "/etcdserverpb.KV/Nothing", nil, nil, "12"},
		{"no such path", "//../../etc/passwd", nil, nil, "12"},
		{"an invalid deadline", pb.KV_Range_FullMethodName, framed(&pb.RangeRequest{Key: []byte("a")}), []hpack.HeaderField{{Name: "grpc-timeout", Value: "-1x"}}, "0 3 13 reset"},
		{"invalid binary metadata", pb.KV_Range_FullMethodName, framed(&pb.RangeRequest{Key: []byte("a")}), []hpack.HeaderField{{Name: "x-bin", Value: "%%%"}}, "0 13 reset"},
	} {
		t.Run(a.name, func(t *testing.T) {
			s.endure(t, 64*mib, func(t *testing.T) func() {
				w := connect(t, s.address())
				stream, err := w.open(a.method, a.more...)
				if err != nil {
					t.Fatal(err)
				}
				if err := w.data(stream, true, a.data); err != nil {
					t.Logf("the server closed the connection: %v", err)
				}
				code, message := w.grpcStatus(t, stream)
				if !strings.Contains(" "+a.codes+" ", " "+code+" ") {
					t.Errorf("the member answered %s %q, want %s", code, message, a.codes)
				}
				return func() { w.Close() }
			})
		})
	}
}

// TestMalformedJSON sends malformed requests to the JSON gateway.
func TestMalformedJSON(t *testing.T) {
	s := besiege(t)
	for _, a := range []struct {
		name, path, body string
		codes            []int
	}{
		{"nested lists", "/v3/kv/txn", strings.Repeat("[", mib), []int{400}},
		{"nested objects", "/v3/kv/txn", strings.Repeat(`{"success":[{"request_txn":`, 20_000), []int{400}},
		{"nested unknown", "/v3/kv/range", `{"x":` + strings.Repeat(`{"a":`, 60_000) + "1" + strings.Repeat("}", 60_000) + "}", []int{400}},
		{"a huge number", "/v3/kv/range", `{"limit":` + strings.Repeat("9", mib) + "}", []int{400}},
		{"a huge exponent", "/v3/kv/range", `{"limit":1e999999999}`, []int{400}},
		{"a huge fraction", "/v3/kv/range", `{"key":"YQ==","limit":1e-999999999}`, []int{400}},
		{"a big body", "/v3/kv/put", `{"key":"YQ==","value":"` + strings.Repeat("A", 8*mib) + `"}`, []int{413, 400}},
		{"many objects", "/v3/kv/txn", `{"success":[` + strings.Repeat("{},", mib/2) + "{}]}", []int{400}},
		{"no JSON", "/v3/kv/range", "\x00\xff\xfe", []int{400}},
		{"a path out of the tree", "/v3/../../etc/passwd", "", []int{307, 301, 404}},
	} {
		t.Run(a.name, func(t *testing.T) {
			s.endure(t, 192*mib, func(t *testing.T) func() {
				var all sync.WaitGroup
				for range strength(8, 64) {
					all.Go(func() {
						client := http.Client{Timeout: waitTimeout, CheckRedirect: func(*http.Request, []*http.Request) error { return http.ErrUseLastResponse }}
						response, err := client.Post(s.member.ClientURL+a.path, "application/json", strings.NewReader(a.body))
						if err != nil {
							return // closed, because the body is too large
						}
						defer response.Body.Close()
						body, _ := io.ReadAll(response.Body)
						for _, code := range a.codes {
							if response.StatusCode == code {
								return
							}
						}
						t.Errorf("the member answered %d %.200s, want %v", response.StatusCode, body, a.codes)
					})
				}
				all.Wait()
				client := &http.Client{Timeout: waitTimeout}
				response, err := client.Post(s.member.ClientURL+"/v3/kv/range", "application/json", strings.NewReader(`{"key":"YQ=="}`))
				if err != nil {
					t.Fatal(err)
				}
				defer response.Body.Close()
				if !json.NewDecoder(response.Body).More() {
					t.Error("a valid request during the attack got an empty answer")
				}
				return func() {}
			})
		})
	}
}

// TestRequestsWithoutEnd begins a message on many streams and never finishes one.
func TestRequestsWithoutEnd(t *testing.T) {
	s := besiege(t)
	s.endure(t, 500*mib, func(t *testing.T) func() {
		part := make([]byte, 900<<10)
		var conns []*wire
		for range 4 {
			w := connect(t, s.address())
			conns = append(conns, w)
			w.SetDeadline(time.Now().Add(10 * time.Second))
			flood(strength(200, 3000), func(int) error {
				stream, err := w.open(pb.KV_Put_FullMethodName)
				if err != nil {
					return err
				}
				return w.data(stream, false, prefixed(false, 1900<<10, part))
			})
		}
		return closeAll(conns)
	})
}

// TestMetadataOfOpenCalls opens the maximum number of calls on a connection, each with the maximum of metadata.
func TestMetadataOfOpenCalls(t *testing.T) {
	s := besiege(t)
	for name, fields := range map[string]func() []hpack.HeaderField{
		"few large": func() []hpack.HeaderField {
			return []hpack.HeaderField{{Name: "x", Value: strings.Repeat("v", 15_000), Sensitive: true}}
		},
		"many small": func() (all []hpack.HeaderField) {
			for i := range 380 {
				all = append(all, hpack.HeaderField{Name: fmt.Sprintf("x%d", i), Value: ""})
			}
			return all
		},
	} {
		t.Run(name, func(t *testing.T) {
			s.endure(t, int64(strength(256, 1536))*mib, func(t *testing.T) func() {
				w := connect(t, s.address())
				w.drain()
				flood(strength(2000, 20_000), func(int) error {
					_, err := w.open(pb.KV_Put_FullMethodName, fields()...)
					return err
				})
				return func() { w.Close() }
			})
		})
	}
}
