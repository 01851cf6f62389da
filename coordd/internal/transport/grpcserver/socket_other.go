//go:build !linux

package grpcserver

import "syscall"

func reportRest(syscall.RawConn) {}

func (in *input) receive(fd uintptr) (n int, empty bool, err error) {
	n, err = syscall.Read(int(fd), in.buffer[:])
	return n, false, err
}
