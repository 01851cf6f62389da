package clientconn

import (
	"errors"
	"net"
	"time"

	"golang.org/x/sys/unix"
)

// BoundUnacked makes the kernel close a TCP connection if sent data is not acknowledged within timeout. By default, the
// kernel would retry for about 15 minutes after the other host has disappeared.
func BoundUnacked(conn net.Conn, timeout time.Duration) error {
	tcp, ok := TCP(conn)
	if !ok {
		return nil
	}
	raw, err := tcp.SyscallConn()
	if err != nil {
		return err
	}
	var failed error
	err = raw.Control(func(fd uintptr) {
		failed = unix.SetsockoptInt(int(fd), unix.IPPROTO_TCP, unix.TCP_USER_TIMEOUT, int(timeout.Milliseconds()))
	})
	return errors.Join(err, failed)
}
