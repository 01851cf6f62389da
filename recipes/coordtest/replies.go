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

// DropReplies lets the server execute the client's next n unary requests, or all until Heal if n is negative, but loses
// their answers; how says in which way. The caller cannot know whether a request was executed. When the connection
// breaks, etcd's client repeats requests that only read, and each repetition counts again. Streams, which carry watches
// and keepalives, do not count; they break with the connection.
func (l *Line) DropReplies(n int, how Loss) { l.network.set(func() { l.drops, l.loss = n, how }) }

// loseReply is the client's interceptor for every unary call. The server executes the call before its answer is lost.
func (l *Line) loseReply(
	ctx context.Context, method string, r, answer any, conn *grpc.ClientConn, call grpc.UnaryInvoker, options ...grpc.CallOption,
) error {
	l.network.mu.Lock()
	how, drop := l.loss, l.drops != 0
	if l.drops > 0 {
		l.drops--
	}
	l.network.mu.Unlock()
	err := call(ctx, method, r, answer, conn, options...)
	switch {
	case !drop:
		return err
	case how == BreakConnection:
		l.Break()
		return status.Error(codes.Unavailable, "coordtest: this answer is lost")
	}
	<-ctx.Done()
	return status.FromContextError(ctx.Err()).Err()
}
