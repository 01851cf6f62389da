package local

import (
	"errors"
	"fmt"
	"math/rand/v2"
	"syscall"
)

// The range of ports. The kernel uses ports from 32768 on Linux, and from 49152 elsewhere, for outgoing
// connections and for listeners on port 0. It could take such a port before the server does.
const firstPort, endPort = 20_000, 32_000

// TakePorts returns n free TCP ports of 127.0.0.1. No other call returns them, in any process, until this
// process ends: it holds the UDP port of the same number, which leaves the TCP port to the server.
// It is for servers that cannot inherit an open socket, or that must return at the same address.
func TakePorts(n int) ([]int, error) { return takePorts(n, rand.IntN(endPort-firstPort)) }

// takePorts is TakePorts with the offset at which the search begins.
func takePorts(n, at int) (taken []int, err error) {
	for i := range endPort - firstPort {
		if len(taken) == n {
			return taken, nil
		}
		port := firstPort + (at+i)%(endPort-firstPort)
		ok, err := holdPort(port)
		if err != nil {
			return nil, fmt.Errorf("ports: hold port %d: %w", port, err)
		}
		if ok && isFree(port) {
			taken = append(taken, port)
		}
	}
	return nil, fmt.Errorf("ports: fewer than %d of the ports %d to %d are free", n, firstPort, endPort)
}

// holdPort takes a UDP port until this process ends, unless another process has it.
func holdPort(port int) (ok bool, err error) {
	syscall.ForkLock.RLock() // a child that inherits the socket could outlive this process
	s, err := syscall.Socket(syscall.AF_INET, syscall.SOCK_DGRAM, 0)
	if err == nil {
		syscall.CloseOnExec(s)
	}
	syscall.ForkLock.RUnlock()
	if err != nil {
		return false, err
	}
	if err = syscall.Bind(s, &syscall.SockaddrInet4{Port: port, Addr: [4]byte{127, 0, 0, 1}}); err == nil {
		return true, nil
	}
	if errors.Is(err, syscall.EADDRINUSE) {
		err = nil
	}
	return false, errors.Join(err, syscall.Close(s))
}

// isFree reports whether a server could listen on a port. No child may start meanwhile: until its exec it would have a copy
// of the socket, and keep the port from the server.
func isFree(port int) bool {
	syscall.ForkLock.RLock()
	defer syscall.ForkLock.RUnlock()
	s, err := syscall.Socket(syscall.AF_INET, syscall.SOCK_STREAM, 0)
	if err != nil {
		return false
	}
	err = syscall.SetsockoptInt(s, syscall.SOL_SOCKET, syscall.SO_REUSEADDR, 1) // as servers do
	if err == nil {
		err = syscall.Bind(s, &syscall.SockaddrInet4{Port: port, Addr: [4]byte{127, 0, 0, 1}})
	}
	return errors.Join(err, syscall.Close(s)) == nil
}
