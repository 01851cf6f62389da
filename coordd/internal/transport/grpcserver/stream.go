package grpcserver

import (
	"bytes"
	"context"
	"errors"
	"io"
	"net/http"
	"sync"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"
)

// smallBytes is the size from which a stream's messages are counted. Each stream sends one message at a time.
const smallBytes = 4 << 10

// stream is the server's end of a call whose handler sends or receives several messages.
type stream struct {
	baseStream

	// Owned by the reader.
	broken    bool // data were invalid or refused, so the rest is of no use
	refusable bool // see ErrBodyRefused

	// call.conn.mu guards all below.
	messages []inbound // complete, but not yet received by the handler
	failed   error     // returned after messages
	idle     bool      // the handler waits for a message
	ready    sync.Cond // signals a message or an error
	fast     FastReceiver
}

// inbound is a message from the client.
type inbound struct {
	data   []byte
	credit int // window that the client gets back when the handler receives the message
}

// messageBytes is the approximate memory of a message in addition to its data.
const messageBytes = 64

func (m inbound) bytes() int { return len(m.data) + messageBytes }

// newStream returns a stream that still needs its context.
func newStream(call *Call) *stream {
	return &stream{baseStream: baseStream{Reply: &call.Reply}, ready: sync.Cond{L: &call.conn.mu}}
}

// setContext sets the handler's context. Its end interrupts the wait for a message.
func (st *stream) setContext(ctx context.Context) {
	st.ctx = ctx
	context.AfterFunc(ctx, func() { st.interrupt(statusError(ctx.Err())) })
}

// serveStream starts the handler of a stream. message is the request if the method takes exactly one.
func (call *Call) serveStream(message []byte) {
	st := newStream(call)
	if call.method.IsClientStream {
		call.stream = st
	} else {
		st.messages, st.failed = []inbound{{data: message}}, io.EOF
	}
	call.run(grpc.NewContextWithServerTransportStream(call, &call.Reply), func(ctx context.Context) {
		st.setContext(ctx)
		call.endAndFlush(call.method.serveStream(st, call.server.Stream))
	})
}

// fail ends a call after an error of the client, and cancels the handler's context.
func (st *stream) fail(err error) {
	c := st.call.conn
	c.mu.Lock()
	if !st.call.ended {
		st.call.end(http.StatusOK, err)
		st.call.abandon()
	}
	c.mu.Unlock()
	c.flushSoon()
}

// receive handles a part of the client's messages. ended marks the last part. Only the reader calls it.
func (st *stream) receive(data []byte, ended bool) {
	call := st.call
	if st.broken {
		return
	}
	if call.method == nil {
		st.receiveBody(data, ended)
		return
	}
	known := len(call.body) // bytes of data whose window the client already has back
	if known > 0 {
		data = appendPart(call.body, data)
	}
	for {
		message, rest, err := call.next(data)
		if err != nil {
			call.body, st.broken = nil, true
			st.interrupt(err)
			return
		}
		if message == nil {
			break
		}
		switch size := len(data) - len(rest); {
		case known > 0:
			call.giveBack(size - known)
			st.add(inbound{message, 0})
		case st.receiveNow(message):
			call.giveBack(size)
		default:
			st.add(inbound{bytes.Clone(message), size})
		}
		data, known = rest, 0
	}
	if ended && len(data) > 0 {
		st.interrupt(errCutOff)
	} else if ended {
		st.interrupt(io.EOF)
	}
	if known == 0 {
		data = bytes.Clone(data) // data is in the reader's buffer, which is reused
	}
	if len(data)+len(call.body) > 0 {
		// A message may be larger than the window, so return the window for its first part.
		call.collect(data, len(data)-known)
	}
}

// add queues a message for the handler. Only the reader calls it.
func (st *stream) add(m inbound) {
	st.call.markPartial()
	st.call.conn.mu.Lock()
	defer st.call.conn.mu.Unlock()
	st.messages = append(st.messages, m)
	st.call.waiting += m.bytes()
	st.ready.Signal()
}

// interrupt makes the handler get an error after the messages that have arrived.
func (st *stream) interrupt(err error) {
	st.call.conn.mu.Lock()
	defer st.call.conn.mu.Unlock()
	if st.failed == nil {
		st.failed = err
	}
	st.ready.Signal()
}

// next waits for a message or an error.
func (st *stream) next() ([]byte, error) {
	call, c := st.call, st.call.conn
	c.mu.Lock()
	for st.idle = true; len(st.messages) == 0 && st.failed == nil; {
		st.ready.Wait()
	}
	if st.idle = false; len(st.messages) == 0 {
		defer c.mu.Unlock()
		return nil, st.failed
	}
	m := st.messages[0]
	if st.messages = st.messages[1:]; len(st.messages) == 0 {
		st.messages = nil
	}
	if call.stream != nil {
		call.waiting -= m.bytes()
	}
	call.noteRequest()
	c.mu.Unlock()
	if call.giveBack(m.credit) {
		c.flushSoon()
	}
	return m.data, nil
}

func (st *stream) RecvMsg(into any) error {
	message, err := st.next()
	if err == nil {
		st.server.Received.Add(uint64(len(message)))
		err = st.server.Decode(message, into.(proto.Message))
	}
	if err != nil && !errors.Is(err, io.EOF) && st.ctx.Err() == nil {
		st.fail(err)
	}
	return err
}

func (st *stream) SendMsg(m any) error {
	message, call := m.(proto.Message), st.call
	size := proto.Size(message)
	c := call.conn
	c.mu.Lock()
	if call.ended {
		c.mu.Unlock()
		return statusError(context.Canceled)
	}
	var err error
	fits := call.fits(size)
	if fits {
		err = call.queueMessage(message, size)
	}
	c.mu.Unlock()
	if !fits {
		call.MayWait()
		if err = call.take(st.ctx, size); err == nil {
			err = call.send(st.ctx, message)
		}
		call.Release()
	}
	if err != nil {
		return statusError(err)
	}
	c.flushSoon()
	return nil
}

// A FastReceiver answers a message of a stream on the goroutine that reads the connection, so it must not wait. It
// returns nil to leave the message to the stream's handler. Otherwise, its response must be smaller than 4 KiB.
type FastReceiver func(message []byte) (response proto.Message)

// SetFastReceiver passes messages of a stream to fast if they arrive while its handler waits for one. It does nothing for a
// call in this process.
func (m *Reply) SetFastReceiver(fast FastReceiver) {
	if call := m.call; call != nil && call.stream != nil {
		call.conn.mu.Lock()
		defer call.conn.mu.Unlock()
		call.stream.fast = fast
	}
}

// receiveNow tries to answer a message at once. It returns false if the handler must receive the message.
func (st *stream) receiveNow(message []byte) bool {
	call, c := st.call, st.call.conn
	c.mu.Lock()
	defer c.mu.Unlock()
	if st.fast == nil || !st.idle || len(st.messages) > 0 || !call.fits(smallBytes) {
		return false
	}
	// Reserve the send windows for the response.
	call.sending = true
	c.sendable -= smallBytes + prefixBytes
	c.mu.Unlock()
	response := st.fast(message)
	size := proto.Size(response)
	c.mu.Lock()
	if c.sendable == 0 { // other calls may wait for the reserved window
		c.changed.Broadcast()
	}
	c.sendable += smallBytes + prefixBytes
	call.sent()
	if response == nil || call.ended {
		return response != nil
	}
	c.server.Received.Add(uint64(len(message)))
	err := errLargeResponse
	if size < smallBytes {
		err = call.queueMessage(response, size)
	}
	if err != nil {
		call.end(http.StatusOK, err)
	}
	return true
}

// errLargeResponse says that the response of a [FastReceiver] is too large.
var errLargeResponse = status.Error(codes.Internal, "the response is too large to be sent at once")
