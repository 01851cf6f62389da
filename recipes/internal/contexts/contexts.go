// Package contexts derives contexts that end with two others, or some time after one.
package contexts

import (
	"context"
	"time"

	"github.com/coordd/coordd/recipes/retry"
)

// Merge returns a copy of ctx that also ends when other does, then with the cause of other.
func Merge(ctx, other context.Context) (context.Context, context.CancelFunc) {
	ctx, cancel := context.WithCancelCause(ctx)
	stop := context.AfterFunc(other, func() { cancel(context.Cause(other)) })
	return ctx, func() {
		stop()
		cancel(context.Canceled)
	}
}

// ReleaseTimeout is how long the steps that finish work continue after their caller was told to stop. It covers the
// election of a leader and several tries.
const ReleaseTimeout = 10 * time.Second

// ForRelease returns the context for steps that finish what a call has begun. It ends ReleaseTimeout after ctx.
func ForRelease(ctx context.Context) (context.Context, context.CancelFunc) {
	return outlast(ctx, ReleaseTimeout)
}

// CleanupGrace is how long a cleanup delays a caller whose context has ended. A store that answers needs less.
const CleanupGrace = time.Second

// WithGrace returns a context that ends CleanupGrace after ctx.
func WithGrace(ctx context.Context) (context.Context, context.CancelFunc) {
	return outlast(ctx, CleanupGrace)
}

// ForCleanup returns the context for a cleanup that the end of the lease would do as well. It lasts ReleaseTimeout,
// but ends CleanupGrace after ctx.
func ForCleanup(ctx context.Context) (context.Context, context.CancelFunc) {
	ctx, stop := WithGrace(ctx)
	ctx, cancel := context.WithTimeout(ctx, ReleaseTimeout)
	return ctx, func() {
		cancel()
		stop()
	}
}

// outlast returns a context that ends d after ctx, or d from now if ctx has ended.
func outlast(ctx context.Context, d time.Duration) (context.Context, context.CancelFunc) {
	longer, cancel := context.WithCancelCause(context.WithoutCancel(ctx))
	stop := context.AfterFunc(ctx, func() {
		retry.Sleep(longer, d)
		cancel(context.DeadlineExceeded)
	})
	return longer, func() {
		stop()
		cancel(context.Canceled)
	}
}
