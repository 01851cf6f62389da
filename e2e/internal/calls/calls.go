// Package calls calls gRPC methods by name, for tests that iterate over all methods of an API.
package calls

import (
	"context"
	"errors"
	"io"
	"strings"

	"google.golang.org/grpc"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"
	"google.golang.org/protobuf/reflect/protoregistry"
)

// Find returns the method with a name such as "etcdserverpb.KV/Put". The program must import the package of
// its messages.
func Find(name string) (protoreflect.MethodDescriptor, error) {
	found, err := protoregistry.GlobalFiles.FindDescriptorByName(protoreflect.FullName(strings.ReplaceAll(name, "/", ".")))
	if err != nil {
		return nil, err
	}
	method, ok := found.(protoreflect.MethodDescriptor)
	if !ok {
		return nil, protoregistry.NotFound
	}
	return method, nil
}

// New returns an empty message of a kind.
func New(kind protoreflect.MessageDescriptor) (proto.Message, error) {
	found, err := protoregistry.GlobalTypes.FindMessageByName(kind.FullName())
	if err != nil {
		return nil, err
	}
	return found.New().Interface(), nil
}

// Invoke calls a method and returns the response. On a stream, it sends only the request, and returns the
// first message for which skip returns false. A nil skip skips none.
func Invoke(ctx context.Context, conn *grpc.ClientConn, method protoreflect.MethodDescriptor, request proto.Message, skip func(proto.Message) bool) (proto.Message, error) {
	response, err := New(method.Output())
	if err != nil {
		return nil, err
	}
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	kind := &grpc.StreamDesc{ServerStreams: method.IsStreamingServer(), ClientStreams: method.IsStreamingClient()}
	stream, err := conn.NewStream(ctx, kind, "/"+string(method.Parent().FullName())+"/"+string(method.Name()))
	if err != nil {
		return nil, err
	}
	// gRPC ends the requests by itself if the method takes only one.
	if err := stream.SendMsg(request); err != nil && !errors.Is(err, io.EOF) { // the reason comes with RecvMsg
		return nil, err
	}
	for {
		if err := stream.RecvMsg(response); err != nil || skip == nil || !skip(response) {
			return response, err
		}
	}
}
