package human

import (
	"context"
	"time"
)

// TimeoutError says "timed out after 5s" in place of Go's "context deadline exceeded". It matches [context.DeadlineExceeded].
type TimeoutError time.Duration

func (e TimeoutError) Error() string { return "timed out after " + Duration(time.Duration(e)) }

func (TimeoutError) Unwrap() error { return context.DeadlineExceeded }

// WithTimeout is [context.WithTimeout], with a [TimeoutError] as the [context.Cause].
func WithTimeout(ctx context.Context, limit time.Duration) (context.Context, context.CancelFunc) {
	return context.WithTimeoutCause(ctx, limit, TimeoutError(limit))
}
