package grpcserver

import (
	"context"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"strings"
	"testing"

	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/interop/grpc_testing"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"
)

// client returns grpc-go's client of a server.
func client(t testing.TB, address string, options ...grpc.DialOption) grpc_testing.TestServiceClient {
	t.Helper()
	conn, err := grpc.NewClient(address, append([]grpc.DialOption{grpc.WithAuthority("test"), grpc.WithTransportCredentials(insecure.NewCredentials())}, options...)...)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { conn.Close() })
	return grpc_testing.NewTestServiceClient(conn)
}

// TestClientDifferential makes the same calls with grpc-go's client to both servers.
func TestClientDifferential(t *testing.T) {
	theirs := grpc.NewServer(grpc.MaxRecvMsgSize(testConfig().MaxRequestBytes))
	grpc_testing.RegisterTestServiceServer(theirs, echo{})
	their := client(t, serve(t, theirs))
	_, address := listen(t, testConfig(), echo{})
	our := client(t, address)
	for seed := *differentialSeed; seed < *differentialSeed+10**differentialSeeds; seed++ {
		want, got := randomCall(rand.New(rand.NewPCG(seed, 0)), their), randomCall(rand.New(rand.NewPCG(seed, 0)), our)
		if want != got {
			t.Errorf("-differential-seed %d\ngrpc-go: %.3000s\nours: %.3000s", seed, want, got)
		}
	}
}

// randomCall makes a random call and describes the result for the client.
func randomCall(r *rand.Rand, c grpc_testing.TestServiceClient) string {
	ctx, cancel := context.WithTimeout(context.Background(), testLimit)
	defer cancel()
	for range r.IntN(4) {
		ctx = metadata.AppendToOutgoingContext(ctx, pick(r, "do", "do", "x", "x-bin"), pick(r, "header", "send", "trailer", "fail", "details", "plain", "wrapped", "canceled", "late", "strange", "\x00", ""))
	}
	var b strings.Builder
	var header, trailer metadata.MD
	var err error
	size := r.IntN(pick(r, 1, 100, 20_000, 300_000, 2_000_000))
	switch r.IntN(4) {
	case 0:
		var m *grpc_testing.SimpleResponse
		m, err = c.UnaryCall(ctx, &grpc_testing.SimpleRequest{Payload: payload(size), ResponseSize: int32(r.IntN(300_000))}, grpc.Header(&header), grpc.Trailer(&trailer))
		describe(&b, m)
	case 1:
		var s grpc.ServerStreamingClient[grpc_testing.StreamingOutputCallResponse]
		request := &grpc_testing.StreamingOutputCallRequest{}
		for range r.IntN(5) {
			request.ResponseParameters = append(request.ResponseParameters, &grpc_testing.ResponseParameters{Size: int32(r.IntN(size + 1))})
		}
		if s, err = c.StreamingOutputCall(ctx, request, grpc.Header(&header), grpc.Trailer(&trailer)); err == nil {
			err = receiveAll(&b, s)
		}
	case 2:
		var s grpc.ClientStreamingClient[grpc_testing.StreamingInputCallRequest, grpc_testing.StreamingInputCallResponse]
		if s, err = c.StreamingInputCall(ctx, grpc.Header(&header), grpc.Trailer(&trailer)); err == nil {
			for range r.IntN(20) {
				_ = s.Send(&grpc_testing.StreamingInputCallRequest{Payload: payload(size)}) // CloseAndRecv returns the error
			}
			var m *grpc_testing.StreamingInputCallResponse
			m, err = s.CloseAndRecv()
			describe(&b, m)
		}
	case 3:
		var s grpc.BidiStreamingClient[grpc_testing.StreamingOutputCallRequest, grpc_testing.StreamingOutputCallResponse]
		if s, err = c.FullDuplexCall(ctx, grpc.Header(&header), grpc.Trailer(&trailer)); err == nil {
			for range r.IntN(5) {
				if s.Send(&grpc_testing.StreamingOutputCallRequest{Payload: payload(size)}) != nil {
					break
				}
				m, err := s.Recv()
				if err != nil {
					break
				}
				describe(&b, m)
			}
			s.CloseSend()
			err = receiveAll(&b, s)
		}
	}
	delete(header, "content-type")
	s := status.Convert(err)
	fmt.Fprintf(&b, "%v %q %v\nheader %v\ntrailer %v", s.Code(), s.Message(), s.Details(), header, trailer)
	return b.String()
}

// receiveAll describes the messages of a stream until it ends.
func receiveAll(b *strings.Builder, s interface {
	Recv() (*grpc_testing.StreamingOutputCallResponse, error)
}) error {
	for {
		m, err := s.Recv()
		if errors.Is(err, io.EOF) {
			return nil
		}
		if err != nil {
			return err
		}
		describe(b, m)
	}
}

func describe(b *strings.Builder, m proto.Message) {
	encoded, err := proto.Marshal(m)
	if err != nil {
		panic(err)
	}
	fmt.Fprintf(b, "%d bytes %.300q\n", len(encoded), encoded)
}

// within returns a context that ends after testLimit.
func within(t testing.TB) context.Context {
	ctx, cancel := context.WithTimeout(t.Context(), testLimit)
	t.Cleanup(cancel)
	return ctx
}
