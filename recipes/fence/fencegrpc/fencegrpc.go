// Package fencegrpc carries fencing tokens in gRPC calls. Client interceptors send the token of the call's context.
// Server interceptors receive it, refuse tokens that are already known to be stale, and put the token into the
// handler's context.
//
// The interceptors refuse early and save work. They do not protect the resource, because the handler may be superseded
// between the check and its write, and a stream is checked only when it begins. Make the check that protects it
// together with the write: in the transaction (fencesql), under the file's lock (fencefile) or, for a resource within
// this process, in fence.Guard.Do.
//
// If the data lives outside the process, a read must raise the stored mark too, or the former holder can still write
// through another replica. Use fence.NewConfirmedGuard with a function that calls the Advance of fencesql or fencefile.
// fence.NewGuard is only for data that lives in one process. recipes/examples/account is a complete service.
package fencegrpc

import (
	"context"
	"errors"

	"google.golang.org/genproto/googleapis/rpc/errdetails"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"

	"github.com/coordd/coordd/recipes/fence"
)

// MetadataKey is the key of the call's metadata with the text form of the token.
const MetadataKey = "fencing-token"

// Domain is the domain of every google.rpc.ErrorInfo of this package.
const Domain = "coordd"

// Reasons of a refusal, in google.rpc.ErrorInfo.
const (
	ReasonStale        = "STALE_TOKEN"
	ReasonIncomparable = "INCOMPARABLE_TOKEN" // of another cluster, resource or slot
	ReasonMissing      = "MISSING_TOKEN"
	ReasonMalformed    = "MALFORMED_TOKEN"
	ReasonTryAgain     = "TRY_AGAIN"
)

// ErrMissing is the error for a call without a token.
var ErrMissing = errors.New("fencegrpc: no " + MetadataKey + " in the metadata")

// UnaryServerInterceptor refuses calls whose token is missing, malformed, superseded or of something else. The handler
// gets the token from fence.FromContext. It waits for a function that runs in the guard's Do. With a nil guard, it checks
// only that there is a well-formed token.
//
// It raises the guard's mark when the handler succeeds, on reads too. Any error may refuse the caller, and leaves the guard
// as it was. So a handler whose NOT_FOUND is a read, or whose work outlasts its answer, first calls the guard's Advance.
// Anybody can make a token that supersedes all others: the handler must not succeed for strangers, unless the guard
// confirms tokens.
func UnaryServerInterceptor(guard *fence.Guard) grpc.UnaryServerInterceptor {
	return func(ctx context.Context, request any, _ *grpc.UnaryServerInfo, next grpc.UnaryHandler) (response any, err error) {
		err = serve(ctx, guard, func(ctx context.Context, _ func() error) (err error) {
			response, err = next(ctx, request)
			return err
		})
		if err != nil {
			return nil, err
		}
		return response, nil
	}
}

// StreamServerInterceptor does the same for streams as UnaryServerInterceptor for calls. It checks the token once, when the
// stream begins. The first message that the handler sends raises the mark.
func StreamServerInterceptor(guard *fence.Guard) grpc.StreamServerInterceptor {
	return func(service any, stream grpc.ServerStream, _ *grpc.StreamServerInfo, next grpc.StreamHandler) error {
		return serve(stream.Context(), guard, func(ctx context.Context, accept func() error) error {
			return next(service, &fencedStream{ServerStream: stream, ctx: ctx, accept: accept})
		})
	}
}

type fencedStream struct {
	grpc.ServerStream
	ctx    context.Context
	accept func() error
}

func (s *fencedStream) Context() context.Context { return s.ctx }

func (s *fencedStream) SendMsg(message any) error {
	if err := s.accept(); err != nil {
		return Error(err)
	}
	return s.ServerStream.SendMsg(message)
}

// serve calls the handler with the call's token in its context, or refuses the token. accept is fence.Request.Accept.
func serve(ctx context.Context, guard *fence.Guard, handle func(ctx context.Context, accept func() error) error) error {
	token, err := parse(metadata.ValueFromIncomingContext(ctx, MetadataKey))
	if err != nil {
		return Error(err)
	}
	ctx = fence.NewContext(ctx, token)
	if guard == nil {
		return handle(ctx, func() error { return nil })
	}
	ctx, request, err := guard.Begin(ctx, token)
	if err != nil {
		return Error(err)
	}
	defer request.End()
	if err := handle(ctx, request.Accept); err != nil {
		return err
	}
	return Error(request.Accept())
}

func parse(values []string) (fence.Token, error) {
	switch len(values) {
	case 0:
		return fence.Token{}, ErrMissing
	case 1:
		return fence.Parse(values[0])
	}
	return fence.Token{}, errors.Join(fence.ErrMalformed, errors.New("fencegrpc: several "+MetadataKey+" values"))
}

// Error returns the gRPC status for an error about a token: INVALID_ARGUMENT for a malformed token, UNAVAILABLE for
// fence.ErrTryAgain, FAILED_PRECONDITION for all others, with a google.rpc.ErrorInfo that has the reason. It returns other
// errors, and nil, unchanged. A handler answers with it when the check beside its write refuses the token.
func Error(err error) error {
	code, reason := codes.FailedPrecondition, ""
	switch {
	case errors.Is(err, fence.ErrStale):
		reason = ReasonStale
	case errors.Is(err, fence.ErrIncomparable):
		reason = ReasonIncomparable
	case errors.Is(err, ErrMissing):
		reason = ReasonMissing
	case errors.Is(err, fence.ErrMalformed):
		code, reason = codes.InvalidArgument, ReasonMalformed
	case errors.Is(err, fence.ErrTryAgain):
		code, reason = codes.Unavailable, ReasonTryAgain
	default:
		return err
	}
	detailed, detailErr := status.New(code, err.Error()).WithDetails(&errdetails.ErrorInfo{Reason: reason, Domain: Domain})
	if detailErr != nil {
		panic("fencegrpc: an ErrorInfo cannot be packed: " + detailErr.Error())
	}
	return detailed.Err()
}

// Reason returns why a call's token was refused: one of the Reason constants, or "" if err is not such a refusal.
func Reason(err error) string {
	for _, detail := range status.Convert(err).Details() {
		if info, ok := detail.(*errdetails.ErrorInfo); ok && info.Domain == Domain {
			return info.Reason
		}
	}
	return ""
}

// UnaryClientInterceptor sends the token of the call's context, and replaces a token that the call's metadata already
// have. Calls without a token in their context pass unchanged.
func UnaryClientInterceptor() grpc.UnaryClientInterceptor {
	return func(ctx context.Context, method string, request, reply any, conn *grpc.ClientConn, invoke grpc.UnaryInvoker, o ...grpc.CallOption) error {
		return invoke(send(ctx), method, request, reply, conn, o...)
	}
}

// StreamClientInterceptor does the same for streams as UnaryClientInterceptor for calls.
func StreamClientInterceptor() grpc.StreamClientInterceptor {
	return func(ctx context.Context, desc *grpc.StreamDesc, conn *grpc.ClientConn, method string, open grpc.Streamer, o ...grpc.CallOption) (grpc.ClientStream, error) {
		return open(send(ctx), desc, conn, method, o...)
	}
}

func send(ctx context.Context) context.Context {
	token, ok := fence.FromContext(ctx)
	if !ok {
		return ctx
	}
	given, _ := metadata.FromOutgoingContext(ctx)
	md := metadata.Join(given) // never nil
	md.Set(MetadataKey, token.String())
	return metadata.NewOutgoingContext(ctx, md)
}
