package grpcserver

import (
	"encoding/binary"
	"syscall"

	"golang.org/x/sys/unix"
)

// reportRest makes receive know whether a TCP socket is empty. Other sockets do not support that.
func reportRest(raw syscall.RawConn) {
	_ = raw.Control(func(fd uintptr) { _ = unix.SetsockoptInt(int(fd), unix.IPPROTO_TCP, unix.TCP_INQ, 1) })
}

// receive reads what is there. empty says that a further call would return EAGAIN, not more data or the end.
func (in *input) receive(fd uintptr) (n int, empty bool, err error) {
	n, control, _, _, err := syscall.Recvmsg(int(fd), in.buffer[:], in.control[:], 0)
	const at = unix.SizeofCmsghdr // the only control message is the number of bytes that remain, or 1 for the end
	return n, control >= at+4 && binary.NativeEndian.Uint32(in.control[at:]) == 0, err
}
