package grpcserver

import (
	"errors"
	"io"
	"sync"
	"syscall"
)

const (
	// inputBytes is the size of one read from a socket.
	inputBytes = 32 << 10
	// securedBytes is the size of one read from a TLS connection, which has its own buffer.
	securedBytes = 4 << 10
)

// inputs holds read buffers. A connection without TLS uses one only while the buffer contains data.
var inputs = sync.Pool{New: func() any { return new([inputBytes]byte) }}

// input reads a connection. Before it waits for the client, it flushes the queued responses.
type input struct {
	conn    *conn
	buffer  *[inputBytes]byte
	secured []byte // replaces buffer if the connection is not a plain socket
	rest    []byte // unread part of buffer or secured
}

func (in *input) Read(p []byte) (int, error) {
	if len(in.rest) == 0 {
		in.conn.beforeWait()
		in.conn.awaitSpace()
		if err := in.fill(); err != nil {
			return 0, err
		}
	}
	n := copy(p, in.rest)
	if in.rest = in.rest[n:]; len(in.rest) == 0 {
		in.drop()
	}
	return n, nil
}

func (in *input) drop() {
	if in.buffer != nil {
		inputs.Put(in.buffer)
	}
	in.buffer, in.rest = nil, nil
}

// fill waits for data from the client.
func (in *input) fill() error {
	if in.conn.raw != nil {
		return in.fillFromSocket()
	}
	if in.secured == nil {
		in.secured = make([]byte, securedBytes)
	}
	n, err := in.conn.nc.Read(in.secured)
	in.rest = in.secured[:n]
	if n > 0 {
		in.conn.recordContact()
		return nil
	}
	return err
}

// fillFromSocket is fill for a plain socket. It holds no buffer while it waits.
func (in *input) fillFromSocket() error {
	var n int
	var readErr error
	err := in.conn.raw.Read(func(fd uintptr) (done bool) {
		in.buffer = inputs.Get().(*[inputBytes]byte)
		for readErr = syscall.EINTR; errors.Is(readErr, syscall.EINTR); {
			n, readErr = syscall.Read(int(fd), in.buffer[:])
		}
		if n <= 0 {
			in.drop()
		}
		return !errors.Is(readErr, syscall.EAGAIN)
	})
	switch {
	case err != nil:
		return err
	case readErr != nil:
		return readErr
	case n == 0:
		return io.EOF
	}
	in.rest = in.buffer[:n]
	in.conn.recordContact()
	return nil
}
