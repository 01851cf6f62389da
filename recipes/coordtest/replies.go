package coordtest

import (
	"context"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
)

// Loss says how an answer is lost.
type Loss uint8

const (
	// BreakConnection breaks the connection instead of answering: the call fails at once, with codes.Unavailable.
	BreakConnection Loss = iota
	// StaySilent keeps the connection and never answers: the call waits until its context ends.
	StaySilent
)

// drops says how many of the next answers to a client are lost, and how.
type drops struct {
	left int // below 0: all
	how  Loss
}

// takeDrop reports whether the answer to a call that begins is lost, and how, and counts it.
func (l *link) takeDrop() (how Loss, drop bool) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.drops.left > 0 {
		l.drops.left--
		return l.drops.how, true
	}
	return l.drops.how, l.drops.left < 0
}

// loseReply is the client's interceptor for every unary call. The server executes the call before its answer is lost.
func (l *link) loseReply(
	ctx context.Context, method string, r, answer any, conn *grpc.ClientConn, call grpc.UnaryInvoker, options ...grpc.CallOption,
) error {
	how, drop := l.takeDrop()
	err := call(ctx, method, r, answer, conn, options...)
	switch {
	case !drop:
		return err
	case how == BreakConnection:
		l.breakAll()
		return status.Error(codes.Unavailable, "coordtest: this answer is lost")
	}
	<-ctx.Done()
	return status.FromContextError(ctx.Err()).Err()
}
