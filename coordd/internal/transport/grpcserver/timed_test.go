package grpcserver

import (
	"context"
	"fmt"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/grpc/interop/grpc_testing"
	"google.golang.org/grpc/metadata"
)

// TestTimedCallsKeepTheirHeaders checks that no call gets the deadline or the metadata of a similar one.
func TestTimedCallsKeepTheirHeaders(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var got string
		_, l := listenInMemory(t, testConfig(), scripted{unary: func(ctx context.Context, _ *grpc_testing.SimpleRequest) (*grpc_testing.SimpleResponse, error) {
			deadline, _ := ctx.Deadline()
			got = fmt.Sprint(metadata.ValueFromIncomingContext(ctx, "token"), time.Until(deadline))
			return &grpc_testing.SimpleResponse{}, nil
		}})
		w, id := l.wire(t), uint32(1)
		for _, c := range []struct{ token, timeout, status, want string }{
			{"a", "5S", "0", "[a] 5s"},
			{"a", "7S", "0", "[a] 7s"},
			{"b", "7S", "0", "[b] 7s"},
			{"a", "1M", "0", "[a] 1m0s"},
			{"a", "0S", "4", ""},
			{"a", "5x", "13", ""},
			{"b", "2S", "0", "[b] 2s"},
		} {
			got = ""
			a := w.open(id, false, fieldsOfCall("UnaryCall", field(timeoutField, c.timeout), field("token", c.token))...)
			w.WriteData(id, true, prefixed(0, nil))
			if id += 2; w.finish(a).status() != c.status || got != c.want {
				t.Errorf("token %s, timeout %s: status %s and %q, want %s and %q", c.token, c.timeout, a.status(), got, c.status, c.want)
			}
		}
	})
}
