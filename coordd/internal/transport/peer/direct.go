package peer

import (
	"bufio"
	"bytes"
	"context"
	"crypto/rand"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/coordd/coordd/coordd/internal/transport/clientconn"
	"github.com/coordd/coordd/proto/coordpb"
)

// gRPC needs several goroutines and system calls for each Raft message. So a server offers each accepted message stream
// a connection for its messages:
//
//	caller ── Messages stream ─────────────────────────▶ server
//	       ◀─ header with a ticket ─────────────────────
//	       ── GET with the ticket, on a new connection ─▶
//	       ◀─ 101 Switching Protocols ──────────────────
//	       ── empty batch on the stream ────────────────▶
//	       ── messages on the connection, each after its length in four bytes ─▶
//
// The stream carries the messages until the empty batch, so they keep their order. It carries all if the other member
// offers no ticket, as earlier releases, or if a proxy refuses the upgrade. It stays open: it has identified the caller,
// notices when a member has disappeared, and returns why a message was refused. Both end together.

const (
	// ticketKey is the metadata key and the HTTP header field of the ticket.
	ticketKey = "coordd-ticket"
	// directProtocol is the protocol of the upgraded connection.
	directProtocol = "coordd-messages"
	// lengthBytes is the size of a message's length.
	lengthBytes = 4
	// keptBytes is the largest buffer that is used again.
	keptBytes = 4 * batchBytes
)

// pendingDial is a stream that expects a connection.
type pendingDial struct {
	ctx   context.Context // of the stream
	taken chan *directReader
}

// issueTicket returns the ticket for a stream's connection, which is valid once until the stream ends.
func (s *Server) issueTicket(ctx context.Context) (string, *pendingDial) {
	ticket, o := rand.Text(), &pendingDial{ctx, make(chan *directReader, 1)}
	s.pendingDials.Store(ticket, o)
	context.AfterFunc(ctx, func() { s.pendingDials.Delete(ticket) })
	return ticket, o
}

// ServeHTTP makes an HTTP connection the one of the stream whose ticket it has.
func (s *Server) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	offered, ok := s.pendingDials.LoadAndDelete(r.Header.Get(ticketKey))
	if !ok {
		http.Error(w, "this port is for the other members of the cluster", http.StatusNotFound)
		return
	}
	conn, buffered, err := http.NewResponseController(w).Hijack()
	if err != nil {
		http.Error(w, err.Error(), http.StatusInternalServerError)
		return
	}
	o := offered.(*pendingDial)
	context.AfterFunc(o.ctx, func() { conn.Close() })
	o.taken <- &directReader{r: bufio.NewReaderSize(buffered, 32<<10)}
	_, _ = fmt.Fprintf(conn, "HTTP/1.1 101 Switching Protocols\r\nConnection: Upgrade\r\nUpgrade: %s\r\n\r\n", directProtocol) // a failure ends the caller's stream
}

// directReader receives the messages of a stream from its connection.
type directReader struct {
	r      *bufio.Reader
	buffer bytes.Buffer // the last message
}

// Recv returns one message. It is valid until the next call.
func (d *directReader) Recv() (*coordpb.MessageBatch, error) {
	if d.buffer.Cap() > keptBytes {
		d.buffer = bytes.Buffer{}
	}
	d.buffer.Reset()
	head, err := d.r.Peek(lengthBytes)
	if err != nil {
		return nil, errBroken
	}
	size := binary.BigEndian.Uint32(head)
	if size > maxMessageBytes {
		return nil, status.Errorf(codes.ResourceExhausted, "peer: a message has %d bytes, more than %d", size, maxMessageBytes)
	}
	_, _ = d.r.Discard(lengthBytes)                                  // succeeds after Peek
	if _, err := io.CopyN(&d.buffer, d.r, int64(size)); err != nil { // the buffer grows only with the received data
		return nil, errBroken
	}
	return &coordpb.MessageBatch{Messages: [][]byte{d.buffer.Bytes()}}, nil
}

var errBroken = status.Error(codes.Unavailable, "peer: the connection for messages has ended before its stream")

// directWriter sends the messages of a stream: on the stream, and on its connection as soon as that is open.
type directWriter struct {
	stream grpc.ClientStreamingClient[coordpb.MessageBatch, coordpb.MessagesEnd]
	opened chan net.Conn           // capacity 1
	failed context.CancelCauseFunc // ends the stream

	// Owned by the caller of Send.
	conn   net.Conn // nil until the first message on it
	buffer []byte
}

func (d *directWriter) Send(batch *coordpb.MessageBatch) error {
	if d.conn == nil {
		select {
		case conn := <-d.opened:
			if err := d.stream.Send(&coordpb.MessageBatch{}); err != nil {
				return err
			}
			d.conn = conn
		default:
			return d.stream.Send(batch)
		}
	}
	data := d.buffer[:0]
	for _, m := range batch.GetMessages() {
		data = append(binary.BigEndian.AppendUint32(data, uint32(len(m))), m...)
	}
	if d.buffer = data; cap(data) > keptBytes {
		d.buffer = nil
	}
	_, err := d.conn.Write(data)
	if err != nil {
		d.failed(err)
	}
	return err
}

// openDirect opens the connection for a stream's messages. ctx ends with the stream, and closes the connection.
func (s *sender) openDirect(ctx context.Context, ticket string, opened chan<- net.Conn) {
	var errs []error
	for _, url := range s.urls {
		conn, err := s.config.TLS.dialURL(ctx, url, "http/1.1")
		if err == nil {
			context.AfterFunc(ctx, func() { conn.Close() })
			if tcp, ok := clientconn.TCP(conn); ok {
				_ = tcp.SetWriteBuffer(batchBytes) // on a slow network, heartbeats would wait behind megabytes of entries
			}
			if err = upgrade(conn, ticket); err == nil {
				opened <- conn
				return
			}
			conn.Close()
		}
		errs = append(errs, err)
	}
	if ctx.Err() == nil {
		s.log.Info("cannot open a separate connection for messages; they use gRPC", "urls", s.urls, "error", errors.Join(errs...))
	}
}

// upgrade sends the ticket on a new connection.
func upgrade(conn net.Conn, ticket string) error {
	request, err := http.NewRequest(http.MethodGet, "http://member", nil)
	if err != nil {
		return err
	}
	request.Header = http.Header{"Connection": {"Upgrade"}, "Upgrade": {directProtocol}, http.CanonicalHeaderKey(ticketKey): {ticket}}
	if err := errors.Join(conn.SetDeadline(time.Now().Add(connectTimeout)), request.Write(conn)); err != nil {
		return err
	}
	response, err := http.ReadResponse(bufio.NewReader(conn), request)
	if err != nil {
		return err
	}
	if response.StatusCode != http.StatusSwitchingProtocols {
		return errors.New(response.Status)
	}
	return conn.SetDeadline(time.Time{})
}
