package cli

import (
	"context"
	"errors"

	"google.golang.org/grpc"

	"github.com/coordd/coordd/proto/storeerr"
)

const waitsAdvice = "the machine serves clients when that is solved; until then, another machine may answer"

// waitsError is the answer of a machine that waits for its cluster, without its gRPC status.
type waitsError string

func (e waitsError) Error() string { return string(e) }

// IsJoining reports whether err comes from a machine that waits for its cluster.
func IsJoining(err error) bool {
	_, ok := errors.AsType[waitsError](err)
	return ok || storeerr.KindOf(err) == storeerr.Joining
}

// failIfAllWait returns a dial option with which a request fails at once if all endpoints wait for their cluster. etcd's
// client would repeat a read until its deadline, and lose the reason. A member that is catching up needs only time, so the client
// still repeats reads there.
func failIfAllWait() grpc.DialOption {
	return grpc.WithChainUnaryInterceptor(func(ctx context.Context, method string, request, reply any, conn *grpc.ClientConn,
		invoke grpc.UnaryInvoker, options ...grpc.CallOption,
	) error {
		err := invoke(ctx, method, request, reply, conn, options...)
		if storeerr.KindOf(err) == storeerr.Joining && !storeerr.IsCatchingUp(err) {
			return waitsError(storeerr.Status(err).Message())
		}
		return err
	})
}
