// Package deadline words an expired deadline for operators: "timed out after 5s" in place of Go's "context deadline exceeded".
package deadline

import (
	"context"
	"time"

	"github.com/coordd/coordd/recipes/human"
)

// Error says that this much time has run out. It matches [context.DeadlineExceeded].
type Error time.Duration

func (e Error) Error() string { return "timed out after " + human.Duration(time.Duration(e)) }

func (Error) Unwrap() error { return context.DeadlineExceeded }

// After is [context.WithTimeout], with an [Error] as the [context.Cause].
func After(ctx context.Context, limit time.Duration) (context.Context, context.CancelFunc) {
	return context.WithTimeoutCause(ctx, limit, Error(limit))
}
