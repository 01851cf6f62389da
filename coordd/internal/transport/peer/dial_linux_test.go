package peer

import (
	"crypto/tls"
	"net"
	"net/http/httptest"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/coordd/coordd/coordd/internal/transport/clientconn"
)

// The kernel ends a connection whose member has disappeared, long before gRPC's next ping.
func TestUnackedLimitOfMembers(t *testing.T) {
	for name, start := range map[string]func(*httptest.Server){"with TLS": (*httptest.Server).StartTLS, "without TLS": (*httptest.Server).Start} {
		server := httptest.NewUnstartedServer(nil)
		server.EnableHTTP2 = true
		start(server)
		defer server.Close()
		secure := ClientTLS(func(_ net.Conn, _ string, secure bool) *tls.Config {
			if !secure {
				return nil
			}
			return &tls.Config{InsecureSkipVerify: true}
		})
		conn, err := secure.dialURL(t.Context(), server.URL, "h2")
		if err != nil {
			t.Fatal(err)
		}
		defer conn.Close()
		tcp, _ := clientconn.TCP(conn)
		raw, err := tcp.SyscallConn()
		if err != nil {
			t.Fatal(err)
		}
		if err := raw.Control(func(fd uintptr) {
			got, err := unix.GetsockoptInt(int(fd), unix.IPPROTO_TCP, unix.TCP_USER_TIMEOUT)
			if err != nil || got != int(pingTimeout.Milliseconds()) {
				t.Errorf("%s: the limit is %d ms (%v), want %s", name, got, err, pingTimeout)
			}
		}); err != nil {
			t.Fatal(err)
		}
	}
}
