package grpcserver

import (
	"cmp"
	"context"

	"golang.org/x/sync/semaphore"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"
)

// Reply is a handler's way back to its client, over a connection or in this process: the headers of the response, its
// memory, and the tasks that send it. The handler uses the memory first, and then the goroutine that answers.
type Reply struct {
	server   *Server
	method   *method
	call     *Call           // nil for a call in this process
	caller   context.Context // for Config.ClientID
	client   string          // what that returned; "" until it is needed
	reserved *reservation
}

// ReplyOf returns the Reply for the context of a handler. It is the context's grpc.ServerTransportStream.
func ReplyOf(ctx context.Context) *Reply { return grpc.ServerTransportStreamFromContext(ctx).(*Reply) }

// Method returns the full name of the called method.
func (m *Reply) Method() string { return m.method.FullMethod }

// errHeadersSent is the same error as in grpc-go.
var errHeadersSent = status.Error(codes.Internal, "transport: SendHeader called multiple times")

// SetHeader adds headers. A caller in this process gets neither headers nor trailers.
func (m *Reply) SetHeader(md metadata.MD) error { return m.addHeader(md, false) }

// SendHeader adds headers and sends all.
func (m *Reply) SendHeader(md metadata.MD) error { return m.addHeader(md, true) }

func (m *Reply) addHeader(md metadata.MD, send bool) error {
	call := m.call
	if call == nil {
		return nil
	}
	if send {
		defer call.conn.flushSoon()
	}
	call.conn.mu.Lock()
	defer call.conn.mu.Unlock()
	if call.headersQueued || call.ended {
		return errHeadersSent
	}
	if call.header = metadata.Join(call.header, md); send {
		call.queueHeaders()
	}
	return nil
}

// SetTrailer adds trailers.
func (m *Reply) SetTrailer(md metadata.MD) error {
	if call := m.call; call != nil {
		call.conn.mu.Lock()
		defer call.conn.mu.Unlock()
		call.trailer = metadata.Join(call.trailer, md)
	}
	return nil
}

// baseStream is what every grpc.ServerStream has beside its messages.
type baseStream struct {
	*Reply
	ctx context.Context
}

func (h baseStream) Context() context.Context  { return h.ctx }
func (h baseStream) SetTrailer(md metadata.MD) { _ = h.Reply.SetTrailer(md) }

// Encodes reports whether the response will be encoded. If so, the handler may add encoded fields to it as unknown
// fields, which saves decoding them: see [Buffer].
func (m *Reply) Encodes() bool { return m.call != nil }

// memory returns the memory of the response. It may not be counted yet.
func (m *Reply) memory() *reservation {
	if m.reserved != nil {
		return m.reserved
	}
	if m.client == "" && m.server.ClientID != nil {
		m.client = m.server.ClientID(m.caller)
	}
	m.client = cmp.Or(m.client, "local")
	if m.call == nil {
		return m.server.responses.prepare(nil, m.client)
	}
	return m.server.responses.prepare(m.call.conn, m.client)
}

// take waits for memory for a message of a stream. Small messages need none, nor do those for which most is reserved.
func (m *Reply) take(ctx context.Context, bytes int) error {
	if bytes < smallBytes || m.reserved != nil && m.reserved.bytes >= bytes/2 {
		return nil
	}
	m.Release()
	r, h := m.server.responses, m.memory()
	r.mu.Lock()
	defer r.mu.Unlock()
	err := r.await(ctx, func() bool { return r.taken < r.bound || r.admits(h.clientID, bytes) })
	if err == nil {
		m.reserved = h.grow(bytes)
	}
	return err
}

// Release ends a reservation. Only a stream needs it: that may send no message after all, or a small one.
func (m *Reply) Release() {
	m.reserved.release()
	m.reserved = nil
}

// Reserve counts memory for a part of the next response, until the client has that. It does not wait:
// if there is no memory, it returns ErrNoMemory.
func (m *Reply) Reserve(bytes int) error {
	r, h := m.server.responses, m.memory()
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.exceeds != m && !r.admits(h.clientID, bytes) {
		return ErrNoMemory
	}
	m.reserved = h.grow(bytes)
	return nil
}

// InTurn releases what the call has reserved, waits for the call's turn, and calls respond. Within that, Reserve may
// exceed the bound. The turn ends when the memory is within the bound again. Only one call per connection competes with
// other connections, and only one of a client with other clients, so that many calls do not delay the others.
func (m *Reply) InTurn(ctx context.Context, respond func() error) error {
	m.Release()
	r, clientID := m.server.responses, m.memory().clientID
	r.mu.Lock()
	defer r.mu.Unlock()
	own := r.count(clientID, 0, 1)
	defer r.count(clientID, 0, -1)
	turns := []*semaphore.Weighted{own.turn}
	if m.call != nil {
		turns = []*semaphore.Weighted{m.call.conn.turn, own.turn}
	}
	for _, turn := range turns {
		if err := r.unlocked(func() error { return turn.Acquire(ctx, 1) }); err != nil {
			return err
		}
		defer turn.Release(1)
	}
	if err := r.await(ctx, func() bool { return r.exceeds == nil && (r.taken < r.bound || own.taken == 0) }); err != nil {
		return err
	}
	r.exceeds = m
	failed := r.unlocked(respond)
	// Other clients do not delay a client's only response.
	only := func() bool { return own.taken == 0 || m.reserved != nil && own.taken == m.reserved.bytes }
	err := r.await(ctx, func() bool { return r.taken <= r.bound*3/2 || only() && r.taken == own.taken })
	r.exceeds = nil
	r.wake()
	if err == nil { // also after a failure: the call still has what it has reserved
		err = r.await(ctx, func() bool { return r.taken <= r.bound || only() })
	}
	if failed != nil {
		return failed
	}
	return err
}
