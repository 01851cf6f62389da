package httpapi

import (
	"github.com/coordd/coordd/coordd/internal/transport/clientconn"
	"log/slog"
	"net"
	"net/http"
	"net/http/httptest"
	"testing"

	"golang.org/x/net/http2"
	"golang.org/x/sys/unix"
)

// unackedOf returns the limit of a connection in milliseconds, or 0 without one.
func unackedOf(t *testing.T, conn net.Conn) (bound int) {
	t.Helper()
	tcp, ok := clientconn.TCP(conn)
	if !ok {
		t.Fatalf("a %T has no TCP connection", conn)
	}
	raw, err := tcp.SyscallConn()
	if err != nil {
		t.Fatal(err)
	}
	var failed error
	err = raw.Control(func(fd uintptr) { bound, failed = unix.GetsockoptInt(int(fd), unix.IPPROTO_TCP, unix.TCP_USER_TIMEOUT) })
	if err != nil || failed != nil {
		t.Fatal(err, failed)
	}
	return bound
}

// A connection with a hold is closed when the other host has disappeared. Other connections may pause.
func TestUnackedLimitOfHolds(t *testing.T) {
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	s := clientconn.NewMux(l, clientconn.Protocols{Clear: true, GRPC: true, HTTP: true}, clientconn.NewConnLimiter(10, 10), slog.New(slog.DiscardHandler))
	bounds := make(chan int, 1)
	tell := http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) {
		bounds <- unackedOf(t, r.Context().Value(connKey{}).(net.Conn))
	})
	mux := http.NewServeMux()
	mux.Handle("/coord.v1/", boundUnacked(tell))
	mux.Handle("/v3/", tell)
	web := &httptest.Server{Listener: s.HTTP(), Config: NewServer(mux, slog.New(slog.DiscardHandler))}
	web.Start()
	defer web.Close()
	running := make(chan error)
	go func() { running <- s.Run() }()
	for _, c := range []struct {
		path string
		want int
	}{{"/v3/watch", 0}, {"/coord.v1/locks/acquire", int(clientconn.UnackedTimeout.Milliseconds())}} {
		response, err := http.Get("http://" + l.Addr().String() + c.path)
		if err != nil {
			t.Fatal(err)
		}
		response.Body.Close()
		if got := <-bounds; got != c.want {
			t.Errorf("%s: the limit is %d ms, want %d", c.path, got, c.want)
		}
	}
	client, err := net.Dial("tcp", l.Addr().String())
	if err != nil {
		t.Fatal(err)
	}
	defer client.Close()
	if _, err := client.Write([]byte(http2.ClientPreface)); err != nil {
		t.Fatal(err)
	}
	conn, err := s.GRPC().Accept()
	if err != nil {
		t.Fatal(err)
	}
	defer conn.Close()
	if got := unackedOf(t, conn); got != int(clientconn.UnackedTimeout.Milliseconds()) {
		t.Errorf("gRPC: the limit is %d ms", got)
	}
	s.Close()
	if err := <-running; err != nil {
		t.Error(err)
	}
}
