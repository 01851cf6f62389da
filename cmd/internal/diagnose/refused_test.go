package diagnose

import (
	"context"
	"errors"
	"fmt"
	"net"
	"path/filepath"
	"testing"

	"github.com/coordd/coordd/coordd/local"
)

// TestUntilRefused checks that the context ends, and names the endpoints, only if no server listens
// at any of them.
func TestUntilRefused(t *testing.T) {
	server, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer server.Close()
	nobody, noSocket := "127.0.0.1:1", "unix://"+filepath.Join(t.TempDir(), "socket")
	ctx, stop := UntilRefused(t.Context(), []string{"http://" + nobody, noSocket}, 1)
	defer stop()
	<-ctx.Done()
	refused, ok := errors.AsType[*RefusedError](context.Cause(ctx))
	if !ok || len(refused.Endpoints) != 2 {
		t.Errorf("the context ended with %v, want a RefusedError with both endpoints", context.Cause(ctx))
	}
	for _, c := range []struct {
		endpoints []string
		want      bool
	}{
		{[]string{nobody}, true},
		{[]string{nobody, server.Addr().String()}, false},
		{[]string{"http://" + server.Addr().String()}, false},
		{[]string{"no-such-host.invalid:1"}, false}, // has its own error
		{nil, false},
	} {
		if got := allRefuse(t.Context(), c.endpoints); got != c.want {
			t.Errorf("allRefuse(%q) = %t, want %t", c.endpoints, got, c.want)
		}
	}
}

// TestRestartedServer checks that the context continues if a server listens again in time.
func TestRestartedServer(t *testing.T) {
	unused, err := local.TakePorts(1)
	if err != nil {
		t.Fatal(err)
	}
	address := fmt.Sprintf("127.0.0.1:%d", unused[0])
	ctx, stop := UntilRefused(t.Context(), []string{address}, 1<<62)
	defer stop()
	server, err := net.Listen("tcp", address)
	if err != nil {
		t.Fatal(err)
	}
	defer server.Close()
	if _, err := server.Accept(); err != nil { // the check that finds the server
		t.Fatal(err)
	}
	stop()
	if cause := context.Cause(ctx); !errors.Is(cause, context.Canceled) {
		t.Errorf("the context ended with %v, want context.Canceled", cause)
	}
}
