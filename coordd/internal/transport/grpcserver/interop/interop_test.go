// Package interop runs the test cases of h2spec and of gRPC against coordd/internal/transport/grpcserver, except for cases that need a
// cloud service or several servers.
package interop

import (
	"context"
	"log/slog"
	"net"
	"testing"
	"time"

	"github.com/coordd/coordd/coordd/internal/transport/grpcserver"
	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/interop"
	"google.golang.org/grpc/interop/grpc_testing"
)

// withoutOptions adapts a test case that takes call options.
func withoutOptions(do func(context.Context, grpc_testing.TestServiceClient, ...grpc.CallOption)) func(context.Context, *grpc.ClientConn) {
	return func(ctx context.Context, c *grpc.ClientConn) { do(ctx, grpc_testing.NewTestServiceClient(c)) }
}

// serve starts gRPC's test service on the server under test. The server stops after the test.
func serve(t *testing.T) *net.TCPAddr {
	t.Helper()
	server := grpcserver.New(grpcserver.Config{
		Logger:          slog.New(slog.DiscardHandler),
		MaxRequestBytes: 4 << 20, MaxHeaderBytes: 16 << 10, MaxPartialRequests: 64 << 20, MaxUnsent: 64 << 20, MinPingInterval: time.Minute,
	})
	grpc_testing.RegisterTestServiceServer(server, interop.NewTestServer())
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	served := make(chan error, 1)
	go func() { served <- server.Serve(l) }()
	t.Cleanup(func() {
		server.Stop(context.Background())
		if err := <-served; err != nil {
			t.Error(err)
		}
	})
	return l.Addr().(*net.TCPAddr)
}

// TestInterop runs gRPC's cases. A case that fails ends the process with a message.
func TestInterop(t *testing.T) {
	address := serve(t)
	conn, err := grpc.NewClient(address.String(), grpc.WithTransportCredentials(insecure.NewCredentials()))
	if err != nil {
		t.Fatal(err)
	}
	defer conn.Close()
	for _, c := range []struct {
		name string
		run  func(context.Context, *grpc.ClientConn)
	}{
		{"empty_unary", withoutOptions(interop.DoEmptyUnaryCall)},
		{"large_unary", withoutOptions(interop.DoLargeUnaryCall)},
		{"client_streaming", withoutOptions(interop.DoClientStreaming)},
		{"server_streaming", withoutOptions(interop.DoServerStreaming)},
		{"ping_pong", withoutOptions(interop.DoPingPong)},
		{"empty_stream", withoutOptions(interop.DoEmptyStream)},
		{"timeout_on_sleeping_server", withoutOptions(interop.DoTimeoutOnSleepingServer)},
		{"cancel_after_begin", withoutOptions(interop.DoCancelAfterBegin)},
		{"cancel_after_first_response", withoutOptions(interop.DoCancelAfterFirstResponse)},
		{"status_code_and_message", withoutOptions(interop.DoStatusCodeAndMessage)},
		{"special_status_message", withoutOptions(interop.DoSpecialStatusMessage)},
		{"custom_metadata", withoutOptions(interop.DoCustomMetadata)},
		{"unimplemented_method", interop.DoUnimplementedMethod},
		{"unimplemented_service", func(ctx context.Context, c *grpc.ClientConn) {
			interop.DoUnimplementedService(ctx, grpc_testing.NewUnimplementedServiceClient(c))
		}},
	} {
		t.Run(c.name, func(t *testing.T) {
			ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
			defer cancel()
			c.run(ctx, conn)
		})
	}
}
