package main

import (
	"context"
	"errors"
	"io"
	"strings"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/health"
	healthpb "google.golang.org/grpc/health/grpc_health_v1"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/types/known/emptypb"
	"google.golang.org/protobuf/types/known/wrapperspb"

	"github.com/coordd/coordd/recipes/examples/account/internal/accountpb"
	"github.com/coordd/coordd/recipes/fence/fencegrpc"
)

// newGRPCServer authenticates each call and stream, and then checks its token. Health checks need neither.
func newGRPCServer(a *account, secret apiSecret) *grpc.Server {
	fenceCall := fencegrpc.UnaryServerInterceptor(a.guard)
	protectCall := func(ctx context.Context, request any, info *grpc.UnaryServerInfo, next grpc.UnaryHandler) (any, error) {
		if isHealthCheck(info.FullMethod) {
			return next(ctx, request)
		}
		if err := authenticateCall(ctx, secret); err != nil {
			return nil, err
		}
		return fenceCall(ctx, request, info, next)
	}

	fenceStream := fencegrpc.StreamServerInterceptor(a.guard)
	protectStream := func(service any, stream grpc.ServerStream, info *grpc.StreamServerInfo, next grpc.StreamHandler) error {
		if isHealthCheck(info.FullMethod) {
			return next(service, stream)
		}
		if err := authenticateCall(stream.Context(), secret); err != nil {
			return err
		}
		return fenceStream(service, stream, info, next)
	}

	server := grpc.NewServer(grpc.UnaryInterceptor(protectCall), grpc.StreamInterceptor(protectStream))
	accountpb.RegisterAccountServer(server, accountServer{account: a})
	healthpb.RegisterHealthServer(server, health.NewServer())
	return server
}

func isHealthCheck(method string) bool { return strings.HasPrefix(method, "/grpc.health.v1.Health/") }

func authenticateCall(ctx context.Context, secret apiSecret) error {
	if !secret.accepts(metadata.ValueFromIncomingContext(ctx, "authorization")) {
		return status.Error(codes.Unauthenticated, "wrong or missing secret")
	}
	return nil
}

type accountServer struct {
	accountpb.UnimplementedAccountServer
	account *account
}

func (s accountServer) GetBalance(ctx context.Context, _ *emptypb.Empty) (*wrapperspb.Int64Value, error) {
	amount, err := s.account.balance(ctx)
	if err != nil {
		return nil, fencegrpc.Error(err)
	}
	return wrapperspb.Int64(amount), nil
}

func (s accountServer) SetBalance(ctx context.Context, request *accountpb.SetBalanceRequest) (*emptypb.Empty, error) {
	switch err := s.account.setBalance(ctx, write{number: request.GetNumber(), amount: request.GetAmount()}); {
	case errors.Is(err, errSharedToken):
		return nil, status.Error(codes.PermissionDenied, err.Error())
	case errors.Is(err, errOutOfOrder):
		return nil, status.Error(codes.Aborted, err.Error())
	case err != nil:
		return nil, fencegrpc.Error(err)
	}
	return &emptypb.Empty{}, nil
}

// SetBalances fences each message by itself. The interceptor checks the token only when the stream starts, and a stream can
// outlive its holder's lock.
func (s accountServer) SetBalances(stream accountpb.Account_SetBalancesServer) error {
	for {
		request, err := stream.Recv()
		if errors.Is(err, io.EOF) {
			return nil
		}
		if err != nil {
			return err
		}

		response, err := s.SetBalance(stream.Context(), request)
		if err != nil {
			return err
		}
		if err := stream.Send(response); err != nil {
			return err
		}
	}
}
