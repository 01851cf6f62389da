package httpapi

import (
	"context"
	"io"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync/atomic"
	"testing"
	"testing/iotest"

	"github.com/coordd/coordd/coordd/internal/transport/grpcserver"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/mvccpb"
	"google.golang.org/grpc"
	"google.golang.org/protobuf/proto"
)

const largeJSON = 1 << 20

func testLimits(memory int) jsonLimits {
	return jsonLimits{memory: memory, maxBody: 2 * largeJSON, refused: new(atomic.Uint64), clientIDOf: func(context.Context) string { return "" }}
}

// While large bodies take all memory, another one is refused and counted, but a small one and a stream are served.
func TestLargeBodiesAreBounded(t *testing.T) {
	for _, declared := range []bool{true, false} {
		limits := testLimits(largeJSON)
		var h http.Handler
		post := func(path string, size int) int {
			w := httptest.NewRecorder()
			r := httptest.NewRequestWithContext(t.Context(), http.MethodPost, path, strings.NewReader(strings.Repeat(" ", size)))
			if r.ProtoMajor = 2; !declared {
				r.ContentLength = -1
			}
			h.ServeHTTP(w, r)
			if w.Code == http.StatusOK && w.Body.Len() != size {
				t.Errorf("declared %t: the handler got %d of %d bytes", declared, w.Body.Len(), size)
			}
			return w.Code
		}
		h = limits.bound(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			if _, err := io.Copy(w, r.Body); err != nil {
				t.Error(err)
			}
			if r.URL.Path != "/first" {
				return
			}
			if code := post("/second", largeJSON); code != http.StatusTooManyRequests {
				t.Errorf("declared %t: a second large body got %d, want 429", declared, code)
			}
			if code := post("/small", 100); code != http.StatusOK {
				t.Errorf("declared %t: a small body got %d", declared, code)
			}
			if code := post("/v3/watch", largeJSON); code != http.StatusOK {
				t.Errorf("declared %t: a stream got %d", declared, code)
			}
		}))
		for _, size := range []int{largeJSON, 2 * largeJSON, 3 * largeJSON} {
			if code := post("/first", size); code != http.StatusOK {
				t.Errorf("declared %t: the only body, of %d bytes, got %d", declared, size, code)
			}
		}
		if n := limits.refused.Load(); n != 3 {
			t.Errorf("declared %t: %d refusals are counted, want 3", declared, n)
		}
	}
}

// If the server has no memory for the rest of a body, the client must learn that it may try again.
func TestBodyThatTheServerRefuses(t *testing.T) {
	for _, length := range []int64{-1, 10_000, largeJSON} {
		limits := testLimits(largeJSON)
		h := limits.bound(http.HandlerFunc(func(http.ResponseWriter, *http.Request) { t.Errorf("length %d: the handler ran", length) }))
		body := io.MultiReader(strings.NewReader(`{"key":`), iotest.ErrReader(grpcserver.ErrBodyRefused))
		w, r := httptest.NewRecorder(), httptest.NewRequestWithContext(t.Context(), http.MethodPost, "/v3/kv/put", body)
		r.ProtoMajor, r.ContentLength = 2, length
		if h.ServeHTTP(w, r); w.Code != http.StatusTooManyRequests || limits.refused.Load() != 1 {
			t.Errorf("length %d: status %d and %d counted refusals, want 429 and 1", length, w.Code, limits.refused.Load())
		}
	}
}

// transactions is a connection to a server that answers each transaction with the operations that are set last.
type transactions struct {
	echo
	operations []*pb.ResponseOp
}

func (a *transactions) Invoke(_ context.Context, _ string, _, response any, _ ...grpc.CallOption) error {
	proto.Merge(response.(proto.Message), &pb.TxnResponse{Responses: a.operations})
	return nil
}

// slowReader calls a function while its answer is being written.
type slowReader struct {
	*httptest.ResponseRecorder
	meanwhile func()
}

func (s slowReader) Write(p []byte) (int, error) {
	s.meanwhile()
	return s.ResponseRecorder.Write(p)
}

// A client repeats a request after 429, so a write that was applied must never get that.
func TestAppliedWriteIsNotRefused(t *testing.T) {
	found := &pb.RangeResponse{Kvs: []*mvccpb.KeyValue{{Value: make([]byte, largeJSON)}}}
	read := &pb.ResponseOp{Response: &pb.ResponseOp_ResponseRange{ResponseRange: found}}
	put := &pb.ResponseOp{Response: &pb.ResponseOp_ResponsePut{ResponsePut: &pb.PutResponse{}}}
	nested := func(op *pb.ResponseOp) *pb.ResponseOp {
		return &pb.ResponseOp{Response: &pb.ResponseOp_ResponseTxn{ResponseTxn: &pb.TxnResponse{Responses: []*pb.ResponseOp{op}}}}
	}
	type operations = []*pb.ResponseOp
	const refusal = `"etcdserver: too many requests"`
	for _, c := range []struct {
		name         string
		unread, next operations
		status       int
		text         string
	}{
		{"a read beside a read", operations{read}, operations{read}, http.StatusTooManyRequests, refusal},
		{"a nested read beside a read", operations{read}, operations{nested(read)}, http.StatusTooManyRequests, refusal},
		{"a write beside a read", operations{read}, operations{put, read}, http.StatusOK, "response_put"},
		{"a nested write beside a read", operations{read}, operations{nested(put), read}, http.StatusOK, "response_put"},
		{"a small write beside a write", operations{put, read}, operations{put}, http.StatusOK, "response_put"},
		{"a write beside a write", operations{put, read}, operations{put, read}, http.StatusInternalServerError, `"coordd: the request has succeeded`},
	} {
		server := &transactions{operations: c.unread}
		h := testLimits(largeJSON).bound(newGateway(server, testRequestBytes, testParts))
		var next *httptest.ResponseRecorder
		h.ServeHTTP(slowReader{httptest.NewRecorder(), func() {
			server.operations = c.next
			next = ask(h, "/v3/kv/txn", strings.NewReader("{}"))
		}}, httptest.NewRequestWithContext(t.Context(), http.MethodPost, "/v3/kv/txn", strings.NewReader("{}")))
		if next.Code != c.status || !strings.Contains(next.Body.String(), c.text) {
			t.Errorf("%s got %d %.200s, want %d with %s", c.name, next.Code, next.Body, c.status, c.text)
		}
	}
}
