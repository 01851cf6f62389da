package grpcserver

import (
	"io"
	"sync"
	"syscall"

	"golang.org/x/net/http2"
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
	control [24]byte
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
		return in.each(func() (more bool) { return false })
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

// each waits for data from the socket and calls handle, again and again until that returns false. If handle has
// emptied the socket, each waits without another system call. That is only possible within one call of RawConn.Read.
// Meanwhile Close waits for handle.
func (in *input) each(handle func() (more bool)) (err error) {
	failed := in.conn.raw.Read(func(fd uintptr) (done bool) {
		for empty := false; !empty; {
			in.buffer = inputs.Get().(*[inputBytes]byte)
			var n int
			if n, empty, err = in.receive(fd); n > 0 {
				in.rest = in.buffer[:n]
				in.conn.recordContact()
				if !handle() {
					return true
				}
				continue
			}
			in.drop()
			switch err { //nolint:errorlint // it comes straight from the system call
			case syscall.EINTR:
			case syscall.EAGAIN:
				err = nil
				return false
			case nil:
				err = io.EOF
				return true
			default:
				return true
			}
		}
		return false
	})
	if failed != nil {
		return failed
	}
	return err
}

// whole reports whether rest begins with a frame that can be handled without more data.
func (in *input) whole() bool {
	if len(in.rest) < frameHeaderBytes {
		return false
	}
	length := int(in.rest[0])<<16 | int(in.rest[1])<<8 | int(in.rest[2])
	continues := http2.FrameType(in.rest[3]) == http2.FrameHeaders && !http2.Flags(in.rest[4]).Has(http2.FlagHeadersEndHeaders)
	return len(in.rest) >= frameHeaderBytes+length && !continues
}
