package main

import (
	"context"
	"errors"
	"strings"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
)

// A machine with --join that waits for its cluster refuses every request with Unavailable and the reason. It has done nothing
// then, so even a write may go to another endpoint. etcd's client would repeat a read until its deadline, and lose the reason.

const (
	waitsPrefix = "this machine waits for its cluster"
	waitsAdvice = "the machine serves clients when that is solved; until then, another machine may answer"
)

// connectDelay is how long the other endpoints get to connect when one has refused a request.
const connectDelay = 250 * time.Millisecond

// waitsError is the answer of a machine that waits. It has no gRPC status, so that etcd's client does not retry.
type waitsError string

func (e waitsError) Error() string { return string(e) }

func isWaitsError(err error) bool {
	_, ok := errors.AsType[waitsError](err)
	return ok
}

// skipWaitingMachines returns an interceptor that repeats a request which a waiting machine has refused, for the other endpoints. If
// they all wait, it fails with a waitsError, or for a long-running command with their answer.
func skipWaitingMachines(endpoints int, longRunning bool) grpc.DialOption {
	return grpc.WithChainUnaryInterceptor(func(ctx context.Context, method string, request, reply any, conn *grpc.ClientConn,
		invoke grpc.UnaryInvoker, options ...grpc.CallOption,
	) error {
		for try := 1; ; try++ {
			err := invoke(ctx, method, request, reply, conn, options...)
			if err == nil {
				return nil
			}
			answer := status.Convert(err)
			switch {
			case answer.Code() != codes.Unavailable || !strings.HasPrefix(answer.Message(), waitsPrefix):
				return err
			case endpoints > 1 && try < 2*endpoints:
				if try == endpoints { // the other endpoints may not be connected yet
					time.Sleep(connectDelay)
				}
			case longRunning:
				return err
			default:
				return waitsError(answer.Message())
			}
		}
	})
}
