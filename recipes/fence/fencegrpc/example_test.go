package fencegrpc_test

import (
	"context"
	"fmt"
	"log"
	"net"
	"strings"

	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/health"
	healthpb "google.golang.org/grpc/health/grpc_health_v1"
	testpb "google.golang.org/grpc/interop/grpc_testing"
	"google.golang.org/grpc/status"

	"github.com/coordd/coordd/recipes/fence"
	"github.com/coordd/coordd/recipes/fence/fencegrpc"
)

const reportLock = "/coordd/locks/report"

// reportServer keeps a report in memory. gRPC's test service stands in for your own generated service.
type reportServer struct {
	testpb.UnimplementedTestServiceServer
	guard  *fence.Guard
	report string
}

func (s *reportServer) UnaryCall(ctx context.Context, request *testpb.SimpleRequest) (*testpb.SimpleResponse, error) {
	// This check protects the report. The lock may have changed hands since the interceptor's check.
	token, _ := fence.FromContext(ctx)
	err := s.guard.Do(token, func() error {
		s.report = string(request.GetPayload().GetBody())
		return nil
	})
	if err != nil {
		return nil, fencegrpc.Error(err)
	}
	return &testpb.SimpleResponse{}, nil
}

// newFencedServer checks the token of every call and stream except health checks, which have none. A real service must
// authenticate its callers before that, because anybody can make up a token.
func newFencedServer(guard *fence.Guard) *grpc.Server {
	isHealthCheck := func(method string) bool { return strings.HasPrefix(method, "/grpc.health.v1.Health/") }
	fenceCall, fenceStream := fencegrpc.UnaryServerInterceptor(guard), fencegrpc.StreamServerInterceptor(guard)

	return grpc.NewServer(
		grpc.UnaryInterceptor(func(ctx context.Context, request any, info *grpc.UnaryServerInfo, next grpc.UnaryHandler) (any, error) {
			if isHealthCheck(info.FullMethod) {
				return next(ctx, request)
			}
			return fenceCall(ctx, request, info, next)
		}),
		grpc.StreamInterceptor(func(service any, stream grpc.ServerStream, info *grpc.StreamServerInfo, next grpc.StreamHandler) error {
			if isHealthCheck(info.FullMethod) {
				return next(service, stream)
			}
			return fenceStream(service, stream, info, next)
		}))
}

// A service refuses the call of a holder that was paused while another took over. Its health check needs no token.
func Example() {
	// NewGuard is only for data that lives in one process. For a database, use fence.NewConfirmedGuard with a function that
	// calls Advance of fencesql, and write inside its Do, as recipes/examples/account does.
	reports := &reportServer{guard: fence.NewGuard(reportLock)}
	server := newFencedServer(reports.guard)
	testpb.RegisterTestServiceServer(server, reports)
	healthpb.RegisterHealthServer(server, health.NewServer())

	listener, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		log.Fatal(err)
	}
	go server.Serve(listener)
	defer server.Stop()

	conn, err := grpc.NewClient(listener.Addr().String(),
		grpc.WithTransportCredentials(insecure.NewCredentials()),
		grpc.WithUnaryInterceptor(fencegrpc.UnaryClientInterceptor()),
		grpc.WithStreamInterceptor(fencegrpc.StreamClientInterceptor()))
	if err != nil {
		log.Fatal(err)
	}
	defer conn.Close()

	write := func(revision int64, text string) {
		// A real holder passes the context that recipes.WithLock gives it, which has the token already.
		token, err := fence.New(fence.Fields{Cluster: 1, Mode: fence.Exclusive, Resource: reportLock, Revision: revision})
		if err != nil {
			log.Fatal(err)
		}
		ctx := fence.NewContext(context.Background(), token)

		_, err = testpb.NewTestServiceClient(conn).UnaryCall(ctx, &testpb.SimpleRequest{Payload: &testpb.Payload{Body: []byte(text)}})
		fmt.Printf("%s: %v %q\n", text, status.Code(err), fencegrpc.Reason(err))
	}
	write(41, "draft")
	write(57, "final") // the next holder
	write(41, "late")  // the first holder continues
	fmt.Println("report:", reports.report)

	response, err := healthpb.NewHealthClient(conn).Check(context.Background(), &healthpb.HealthCheckRequest{})
	fmt.Println("health:", response.GetStatus(), err)
	// Output:
	// draft: OK ""
	// final: OK ""
	// late: FailedPrecondition "STALE_TOKEN"
	// report: final
	// health: SERVING <nil>
}
