package grpcserver

import (
	"context"
	"errors"
	"fmt"
	"io"
	"maps"
	"slices"
	"strings"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/interop/grpc_testing"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"
)

// echo is a service whose responses describe the call. The metadata "do" selects further actions.
type echo struct {
	grpc_testing.UnimplementedTestServiceServer
}

// seen describes the context that a handler gets.
func seen(ctx context.Context) []byte {
	md, _ := metadata.FromIncomingContext(ctx)
	var b strings.Builder
	for _, name := range slices.Sorted(maps.Keys(md)) {
		fmt.Fprintf(&b, "%s=%q\n", name, md[name])
	}
	_, timed := ctx.Deadline()
	method, _ := grpc.Method(ctx)
	fmt.Fprintf(&b, "timed=%v method=%s", timed, method)
	return []byte(b.String())
}

// act performs the actions that the client requests, in order.
func act(ctx context.Context) error {
	md, _ := metadata.FromIncomingContext(ctx)
	for _, do := range md["do"] {
		var err error
		switch do {
		case "header":
			err = grpc.SetHeader(ctx, metadata.Pairs("h", "1", "h", "2", "h-bin", "\x00\xff", "long", strings.Repeat("l", 20000)))
		case "send":
			err = grpc.SendHeader(ctx, metadata.Pairs("sent", "yes"))
		case "reserved":
			err = grpc.SetHeader(ctx, metadata.Pairs("grpc-status", "3", "te", "x", "user-agent", "x", "grpc-previous-rpc-attempts", "1"))
		case "trailer":
			err = grpc.SetTrailer(ctx, metadata.Pairs("t", "1", "T", "2", "t-bin", "\x00\x01", "empty", ""))
		case "no trailer":
			err = grpc.SetTrailer(ctx, metadata.MD{})
		case "fail":
			err = status.Error(codes.DataLoss, "100 % verloren\nüber \xff\u007f")
		case "details":
			s, _ := status.New(codes.FailedPrecondition, "with details").WithDetails(payload(10), &grpc_testing.EchoStatus{Code: 7})
			_ = grpc.SetTrailer(ctx, metadata.Pairs("grpc-status-details-bin", "own"))
			err = s.Err()
		case "plain":
			err = errors.New("plain")
		case "wrapped":
			err = fmt.Errorf("wrapped: %w", status.Error(codes.NotFound, "inner"))
		case "canceled":
			err = context.Canceled
		case "late":
			err = fmt.Errorf("late: %w", context.DeadlineExceeded)
		case "wait":
			<-ctx.Done()
			err = ctx.Err()
		case "strange":
			err = status.Error(99, "no such code")
		}
		if err != nil {
			return err
		}
	}
	return nil
}

func (echo) EmptyCall(ctx context.Context, _ *grpc_testing.Empty) (*grpc_testing.Empty, error) {
	return &grpc_testing.Empty{}, act(ctx)
}

func (echo) UnaryCall(ctx context.Context, r *grpc_testing.SimpleRequest) (*grpc_testing.SimpleResponse, error) {
	if err := act(ctx); err != nil {
		return nil, err
	}
	body := append(append(seen(ctx), r.GetPayload().GetBody()...), make([]byte, r.GetResponseSize())...)
	return &grpc_testing.SimpleResponse{Payload: &grpc_testing.Payload{Body: body}}, nil
}

func (echo) StreamingOutputCall(r *grpc_testing.StreamingOutputCallRequest, s grpc.ServerStreamingServer[grpc_testing.StreamingOutputCallResponse]) error {
	if err := s.Send(&grpc_testing.StreamingOutputCallResponse{Payload: &grpc_testing.Payload{Body: seen(s.Context())}}); err != nil {
		return err
	}
	for _, p := range r.GetResponseParameters() {
		if err := s.Send(&grpc_testing.StreamingOutputCallResponse{Payload: payload(int(p.GetSize()))}); err != nil {
			return err
		}
	}
	return act(s.Context())
}

func (echo) StreamingInputCall(s grpc.ClientStreamingServer[grpc_testing.StreamingInputCallRequest, grpc_testing.StreamingInputCallResponse]) error {
	if err := act(s.Context()); err != nil {
		return err
	}
	size := 0
	for {
		m, err := s.Recv()
		if errors.Is(err, io.EOF) {
			return s.SendAndClose(&grpc_testing.StreamingInputCallResponse{AggregatedPayloadSize: int32(size)})
		}
		if err != nil {
			return err
		}
		size += len(m.GetPayload().GetBody())
	}
}

func (echo) FullDuplexCall(s grpc.BidiStreamingServer[grpc_testing.StreamingOutputCallRequest, grpc_testing.StreamingOutputCallResponse]) error {
	if err := act(s.Context()); err != nil {
		return err
	}
	for {
		m, err := s.Recv()
		if errors.Is(err, io.EOF) {
			return nil
		}
		if err != nil {
			return err
		}
		if err := s.Send(&grpc_testing.StreamingOutputCallResponse{Payload: m.GetPayload()}); err != nil {
			return err
		}
	}
}

// scripted is a service with handlers from the test.
type scripted struct {
	grpc_testing.UnimplementedTestServiceServer
	unary  func(context.Context, *grpc_testing.SimpleRequest) (*grpc_testing.SimpleResponse, error)
	output func(*grpc_testing.StreamingOutputCallRequest, grpc.ServerStreamingServer[grpc_testing.StreamingOutputCallResponse]) error
	duplex func(grpc.BidiStreamingServer[grpc_testing.StreamingOutputCallRequest, grpc_testing.StreamingOutputCallResponse]) error
}

func (s scripted) EmptyCall(context.Context, *grpc_testing.Empty) (*grpc_testing.Empty, error) {
	return &grpc_testing.Empty{}, nil
}

func (s scripted) UnaryCall(ctx context.Context, r *grpc_testing.SimpleRequest) (*grpc_testing.SimpleResponse, error) {
	return s.unary(ctx, r)
}

func (s scripted) StreamingOutputCall(r *grpc_testing.StreamingOutputCallRequest, stream grpc.ServerStreamingServer[grpc_testing.StreamingOutputCallResponse]) error {
	return s.output(r, stream)
}

func (s scripted) FullDuplexCall(stream grpc.BidiStreamingServer[grpc_testing.StreamingOutputCallRequest, grpc_testing.StreamingOutputCallResponse]) error {
	return s.duplex(stream)
}
