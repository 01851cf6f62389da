package grpcserver

import (
	"context"
	"errors"
	"fmt"
	"io"
	"testing"
	"testing/synctest"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/interop/grpc_testing"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"
)

// inside returns a client in the server's process.
func inside(t *testing.T, service grpc_testing.TestServiceServer) (*Server, grpc_testing.TestServiceClient) {
	s := New(testConfig())
	grpc_testing.RegisterTestServiceServer(s, service)
	t.Cleanup(func() { s.Stop(t.Context()) })
	return s, grpc_testing.NewTestServiceClient(s.InProcess(nil, nil))
}

func TestInProcessUnary(t *testing.T) {
	s, c := inside(t, echo{})
	ctx := metadata.AppendToOutgoingContext(within(t), "x", "1")
	m, err := c.UnaryCall(ctx, &grpc_testing.SimpleRequest{Payload: payload(3)})
	if want := "x=[\"1\"]\ntimed=true method=/grpc.testing.TestService/UnaryCallxxx"; err != nil || string(m.GetPayload().GetBody()) != want {
		t.Errorf("UnaryCall returned %q, %v; want %q", m.GetPayload().GetBody(), err, want)
	}
	for do, want := range map[string]codes.Code{"fail": codes.DataLoss, "plain": codes.Unknown, "canceled": codes.Canceled, "late": codes.DeadlineExceeded, "wrapped": codes.NotFound, "header": codes.OK, "trailer": codes.OK, "send": codes.OK} {
		_, err := c.EmptyCall(metadata.AppendToOutgoingContext(within(t), "do", do), &grpc_testing.Empty{})
		if _, isStatus := status.FromError(err); status.Code(err) != want || !isStatus {
			t.Errorf("%s: %v, want %v", do, err, want)
		}
	}
	if _, err := grpc_testing.NewUnimplementedServiceClient(s.InProcess(nil, nil)).UnimplementedCall(ctx, &grpc_testing.Empty{}); status.Code(err) != codes.Unimplemented {
		t.Errorf("a call of an unknown service returned %v, want Unimplemented", err)
	}
	s.Stop(t.Context())
	if _, err := c.EmptyCall(ctx, &grpc_testing.Empty{}); status.Code(err) != codes.Unavailable {
		t.Errorf("a call to a stopped server returned %v, want Unavailable", err)
	}
	if _, err := c.FullDuplexCall(ctx); status.Code(err) != codes.Unavailable {
		t.Errorf("a call to a stopped server returned %v, want Unavailable", err)
	}
}

// TestInProcessHeadersAreDropped checks that headers from a handler in this process do not reach the client of the
// handler that called it.
func TestInProcessHeadersAreDropped(t *testing.T) {
	_, inner := inside(t, echo{})
	_, address := listen(t, testConfig(), scripted{unary: func(ctx context.Context, _ *grpc_testing.SimpleRequest) (*grpc_testing.SimpleResponse, error) {
		_, err := inner.EmptyCall(ctx, &grpc_testing.Empty{})
		return &grpc_testing.SimpleResponse{}, err
	}})
	ctx := metadata.AppendToOutgoingContext(within(t), "do", "header", "do", "trailer")
	var header, trailer metadata.MD
	if _, err := client(t, address).UnaryCall(ctx, &grpc_testing.SimpleRequest{}, grpc.Header(&header), grpc.Trailer(&trailer)); err != nil {
		t.Fatal(err)
	}
	if len(header["h"])+len(trailer["t"]) > 0 {
		t.Errorf("the client got metadata of the inner call: header %v, trailer %v", header, trailer)
	}
}

func TestInProcessStreams(t *testing.T) {
	_, c := inside(t, echo{})
	s, err := c.FullDuplexCall(within(t))
	if err != nil {
		t.Fatal(err)
	}
	reused := &grpc_testing.StreamingOutputCallResponse{PeerSocketAddress: "old"}
	for size := range 20 {
		request := &grpc_testing.StreamingOutputCallRequest{Payload: payload(size)}
		if err := s.Send(request); err != nil {
			t.Fatal(err)
		}
		if err := s.RecvMsg(reused); err != nil || !proto.Equal(reused, &grpc_testing.StreamingOutputCallResponse{Payload: request.Payload}) {
			t.Fatalf("RecvMsg returned %v, %v; want only the payload of the request", reused, err)
		}
	}
	s.CloseSend()
	if _, err := s.Recv(); !errors.Is(err, io.EOF) {
		t.Errorf("Recv at the end of the stream returned %v, want EOF", err)
	}
	input, err := c.StreamingInputCall(within(t))
	if err != nil {
		t.Fatal(err)
	}
	for range 3 {
		if err := input.Send(&grpc_testing.StreamingInputCallRequest{Payload: payload(5)}); err != nil {
			t.Fatal(err)
		}
	}
	if m, err := input.CloseAndRecv(); err != nil || m.AggregatedPayloadSize != 15 {
		t.Errorf("CloseAndRecv returned %v, %v; want 15 bytes", m, err)
	}
	output, err := c.StreamingOutputCall(metadata.AppendToOutgoingContext(within(t), "do", "fail"), &grpc_testing.StreamingOutputCallRequest{ResponseParameters: []*grpc_testing.ResponseParameters{{Size: 10}}})
	if err != nil {
		t.Fatal(err)
	}
	var got []int
	for err == nil {
		var m *grpc_testing.StreamingOutputCallResponse
		if m, err = output.Recv(); err == nil {
			got = append(got, len(m.Payload.Body))
		}
	}
	if status.Code(err) != codes.DataLoss || fmt.Sprint(got[1:]) != "[10]" {
		t.Errorf("the stream returned messages of %v bytes, and then %v", got, err)
	}
}

// TestInProcessCancel checks that a canceled call returns at once. The handler's context must end too, and Stop must
// wait for the handler.
func TestInProcessCancel(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		release := make(chan struct{})
		s, c := inside(t, scripted{duplex: func(s duplex) error {
			<-s.Context().Done()
			<-release
			return nil
		}})
		ctx, cancel := context.WithCancel(t.Context())
		stream, err := c.FullDuplexCall(ctx)
		if err != nil {
			t.Fatal(err)
		}
		cancel()
		if _, err := stream.Recv(); status.Code(err) != codes.Canceled {
			t.Errorf("Recv of a canceled call returned %v, want Canceled", err)
		}
		stopped := false
		go func() {
			s.Stop(t.Context())
			stopped = true
		}()
		synctest.Wait()
		if stopped {
			t.Error("Stop did not wait for the handler")
		}
		close(release)
	})
}

// A watch may be silent for hours after a large event. It must not keep the memory of all clients meanwhile.
func TestInProcessStreamReleasesItsLastMessage(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const size = 1 << 20
		s, c := inside(t, scripted{output: func(_ *grpc_testing.StreamingOutputCallRequest, s grpc.ServerStreamingServer[grpc_testing.StreamingOutputCallResponse]) error {
			err := s.Send(&grpc_testing.StreamingOutputCallResponse{Payload: payload(size)})
			<-s.Context().Done()
			return err
		}})
		for name, next := range map[string]func(recv, cancel func()){
			"waits for more": func(recv, _ func()) { go recv() },
			"leaves":         func(_, cancel func()) { cancel() },
		} {
			ctx, cancel := context.WithCancel(t.Context())
			stream, err := c.StreamingOutputCall(ctx, &grpc_testing.StreamingOutputCallRequest{})
			if err == nil {
				_, err = stream.Recv()
			}
			if synctest.Wait(); err != nil || s.Unsent() < size {
				t.Fatalf("%d bytes count while the message is forwarded; error %v", s.Unsent(), err)
			}
			next(func() { _, _ = stream.Recv() }, cancel)
			if synctest.Wait(); s.Unsent() != 0 {
				t.Errorf("%d bytes count for a caller that %s", s.Unsent(), name)
			}
			cancel()
		}
	})
}
