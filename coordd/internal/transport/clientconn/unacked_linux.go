package clientconn

import (
	"net"
	"time"

	"golang.org/x/sys/unix"
)

// BoundUnacked makes the kernel close a TCP connection if sent data is not acknowledged within timeout. By default, the
// kernel would retry for about 15 minutes after the other host has disappeared. It does nothing to a local socket or a
// connection that has ended.
func BoundUnacked(conn net.Conn, timeout time.Duration) {
	if socket := Socket(conn); socket != nil {
		_ = socket.Control(func(fd uintptr) {
			_ = unix.SetsockoptInt(int(fd), unix.IPPROTO_TCP, unix.TCP_USER_TIMEOUT, int(timeout.Milliseconds()))
		})
	}
}
