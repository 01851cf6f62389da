package grpcserver

import (
	"context"
	"io"
	"sync"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"
)

// InProcess returns a connection to the server's own services. Its calls use the given interceptors instead of those
// in Config; nil means none. Handlers get the incoming metadata of the caller's context, and its outgoing metadata,
// which take precedence. Headers and trailers of handlers are dropped. Messages are
// not encoded: caller and handler share their contents and must not change them.
func (s *Server) InProcess(unary grpc.UnaryServerInterceptor, stream grpc.StreamServerInterceptor) grpc.ClientConnInterface {
	return inProcess{s, unary, stream}
}

type inProcess struct {
	server *Server
	unary  grpc.UnaryServerInterceptor
	stream grpc.StreamServerInterceptor
}

// begin starts a call from ctx. The caller must call end when the handler has returned.
func (p inProcess) begin(ctx context.Context, name string) (baseStream, error) {
	m, err := p.server.find(name)
	if err != nil {
		return baseStream{}, err
	}
	if !p.server.begin(nil) {
		return baseStream{}, errStopped
	}
	if md, _ := metadata.FromOutgoingContext(ctx); len(md) > 0 {
		incoming, _ := metadata.FromIncomingContext(ctx)
		for name, values := range incoming {
			if md[name] == nil {
				md[name] = values
			}
		}
		ctx = metadata.NewIncomingContext(metadata.NewOutgoingContext(ctx, nil), md)
	}
	reply := &Reply{server: p.server, method: m, caller: ctx}
	return baseStream{reply, grpc.NewContextWithServerTransportStream(ctx, reply)}, nil
}

func (p inProcess) end(h baseStream) {
	h.Release()
	p.server.end(nil)
}

func (p inProcess) Invoke(ctx context.Context, name string, request, response any, _ ...grpc.CallOption) error {
	h, err := p.begin(ctx, name)
	if err != nil {
		return err
	}
	defer p.end(h)
	answer, err := h.method.unary(h.method.impl, h.ctx, func(v any) error {
		share(v, request)
		return nil
	}, p.unary)
	if err != nil {
		return statusError(err)
	}
	share(response, answer)
	return nil
}

// errStopped is the error that clients of a stopped grpc-go server get.
var errStopped = status.Error(codes.Unavailable, grpc.ErrServerStopped.Error())

// share copies the fields of one message to another, without copying their contents.
func share(into, from any) {
	proto.Reset(into.(proto.Message))
	to, source := into.(proto.Message).ProtoReflect(), from.(proto.Message).ProtoReflect()
	source.Range(func(field protoreflect.FieldDescriptor, value protoreflect.Value) bool {
		to.Set(field, value)
		return true
	})
	to.SetUnknown(source.GetUnknown())
}

// statusOf returns the status that a gRPC client gets for an error.
func statusOf(err error) *status.Status {
	if s, ok := status.FromError(err); ok {
		return s
	}
	return status.FromContextError(err)
}

// statusError converts err to the error that a gRPC client gets.
func statusError(err error) error { return statusOf(err).Err() }

func (p inProcess) NewStream(caller context.Context, desc *grpc.StreamDesc, name string, _ ...grpc.CallOption) (grpc.ClientStream, error) {
	h, err := p.begin(caller, name)
	if err != nil {
		return nil, err
	}
	server := &serverEnd{baseStream: h, requests: make(chan any), responses: make(chan outbound), closed: make(chan struct{})}
	var end context.CancelCauseFunc
	server.ctx, end = context.WithCancelCause(h.ctx)
	go func() {
		defer p.end(h)
		if err := h.method.serveStream(server, p.stream); err != nil {
			end(statusError(err))
			return
		}
		end(io.EOF)
	}()
	return &clientEnd{server: server, caller: caller, sendsOne: !desc.ClientStreams}, nil
}

// clientEnd is the caller's end of a stream in this process. One goroutine may send while another receives.
type clientEnd struct {
	server    *serverEnd
	caller    context.Context
	sendsOne  bool // SendMsg returns no io.EOF, because generated code gets the error from RecvMsg
	closeOnce sync.Once
	forwarded func() // releases the memory of the last message; nil: it has none
}

func (c *clientEnd) Context() context.Context     { return c.server.ctx }
func (c *clientEnd) Header() (metadata.MD, error) { return nil, nil }
func (c *clientEnd) Trailer() metadata.MD         { return nil }

func (c *clientEnd) CloseSend() error {
	c.closeOnce.Do(func() { close(c.server.closed) })
	return nil
}

func (c *clientEnd) SendMsg(m any) error {
	select {
	case c.server.requests <- m:
		return nil
	case <-c.server.ctx.Done():
	}
	if c.sendsOne {
		return nil
	}
	return io.EOF // RecvMsg returns the reason
}

// RecvMsg counts the memory of a message until the next RecvMsg: by then, the caller has forwarded the message.
func (c *clientEnd) RecvMsg(into any) error {
	if c.forwarded != nil {
		c.forwarded()
		c.forwarded = nil
	}
	select {
	case m := <-c.server.responses:
		if m.memory != nil {
			release := sync.OnceFunc(m.memory.release)
			stop := context.AfterFunc(c.server.ctx, release)
			c.forwarded = func() { stop(); release() }
		}
		share(into, m.message)
		return nil
	case <-c.server.ctx.Done():
		if err := c.caller.Err(); err != nil {
			return statusError(err)
		}
		return context.Cause(c.server.ctx)
	}
}

// serverEnd is the handler's end. A sender waits until the other end receives. The context ends when the handler has
// returned; its cause is io.EOF or the handler's error.
type serverEnd struct {
	baseStream
	requests  chan any
	responses chan outbound
	closed    chan struct{} // closed when the client has sent its last message
}

// outbound is a response with its memory, which the receiver releases.
type outbound struct {
	message any
	memory  *reservation // nil: not counted
}

func (s *serverEnd) SendMsg(m any) error {
	if err := s.take(s.ctx, proto.Size(m.(proto.Message))); err != nil {
		return statusError(err)
	}
	select {
	case s.responses <- outbound{m, s.reserved}:
		s.reserved = nil
		return nil
	case <-s.ctx.Done():
		return statusError(s.ctx.Err())
	}
}

func (s *serverEnd) RecvMsg(into any) error {
	select {
	case m := <-s.requests:
		share(into, m)
		return nil
	case <-s.closed:
		return io.EOF
	case <-s.ctx.Done():
		return statusError(s.ctx.Err())
	}
}
