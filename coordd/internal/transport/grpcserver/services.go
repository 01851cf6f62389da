package grpcserver

import (
	"slices"
	"strings"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
)

// method is a method of a service, either unary or a stream.
type method struct {
	grpc.StreamServerInfo // both sides of a unary method do not stream
	impl                  any
	unary                 grpc.MethodHandler
	fast                  FastHandler // replaces unary; nil: none
	stream                grpc.StreamHandler
}

// serveStream calls the method of a stream through an interceptor, which may be nil.
func (m *method) serveStream(stream grpc.ServerStream, interceptor grpc.StreamServerInterceptor) error {
	if interceptor == nil {
		return m.stream(m.impl, stream)
	}
	return interceptor(m.impl, stream, &m.StreamServerInfo, m.stream)
}

// RegisterService implements grpc.ServiceRegistrar for generated code, whose signatures check the type of impl.
func (s *Server) RegisterService(desc *grpc.ServiceDesc, impl any) {
	add := func(name string, m *method) {
		m.FullMethod, m.impl = "/"+desc.ServiceName+"/"+name, impl
		s.methods[m.FullMethod] = m
	}
	for _, m := range desc.Methods {
		add(m.MethodName, &method{unary: m.Handler})
	}
	for _, m := range desc.Streams {
		add(m.StreamName, &method{stream: m.Handler, StreamServerInfo: grpc.StreamServerInfo{IsClientStream: m.ClientStreams, IsServerStream: m.ServerStreams}})
	}
	s.services = append(s.services, desc.ServiceName)
}

// Methods returns the methods of all services.
func (s *Server) Methods() (all []grpc.StreamServerInfo) {
	for _, m := range s.methods {
		all = append(all, m.StreamServerInfo)
	}
	return all
}

// A FastHandler starts a unary call. It runs on the goroutine that reads the connection, so it must not wait. It calls
// [Call.Respond], now or later from a [Task] of the call, or [Call.Run] if it must wait. The request is encoded and valid
// only until the handler returns.
type FastHandler func(c *Call, request []byte)

// SetFastHandler makes fast handle the unary method with the given full name.
func (s *Server) SetFastHandler(name string, fast FastHandler) { s.methods[name].fast = fast }

// find returns the method with a full name, or an error that names the unknown part.
func (s *Server) find(name string) (*method, error) {
	if m := s.methods[name]; m != nil {
		return m, nil
	}
	if s.Unknown != nil {
		return nil, s.Unknown(name)
	}
	rest, rooted := strings.CutPrefix(name, "/")
	slash := strings.LastIndexByte(rest, '/')
	if !rooted || slash < 0 {
		return nil, status.Errorf(codes.Unimplemented, "malformed method name: %q", name)
	}
	if !slices.Contains(s.services, rest[:slash]) {
		return nil, status.Errorf(codes.Unimplemented, "unknown service %v", rest[:slash])
	}
	return nil, status.Errorf(codes.Unimplemented, "unknown method %v for service %v", rest[slash+1:], rest[:slash])
}
