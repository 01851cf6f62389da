package recipes

import (
	"context"
	"fmt"
	"log/slog"
	"math/rand/v2"
	"runtime/debug"
	"time"

	"github.com/coordd/coordd/recipes/human"
	"github.com/coordd/coordd/recipes/retry"
)

// The backoff between the calls for a shard doubles with each failure. It starts over after a call that has run for
// longer than healthyCall, so that occasional errors do not add up to long pauses.
const (
	minShardBackoff = 200 * time.Millisecond
	maxShardBackoff = 30 * time.Second
	healthyCall     = 10 * time.Second
)

// workUntilStopped implements Locker.RetryFailedShards. It calls the function again after each error or panic, and returns
// when the function returns nil, ctx ends, or the hold is lost.
func (c *shareCall) workUntilStopped(ctx context.Context, shard int, hold *Hold, events *lockerCall) {
	isStopped := func() bool { return hold.Valid() != nil || ctx.Err() != nil }

	var backoff time.Duration
	for !isStopped() {
		began := time.Now()
		err := c.callOnce(ctx, shard, hold)
		took := time.Since(began)
		if err == nil || isStopped() {
			return
		}

		if took > healthyCall {
			backoff = 0
		}
		backoff = min(max(2*backoff, minShardBackoff), maxShardBackoff)

		// When a database goes down, all shards fail together. They should not all come back together.
		pause := backoff - rand.N(backoff/4)

		slog.Error("recipes: the work on a shard has failed, and will be retried",
			"name", c.name, "shard", shard, "error", err, "pause", human.Duration(pause.Round(time.Millisecond)))
		events.notify(Retrying, took, err)

		// The call may have failed because it met a successor. If the lock is gone, Verify ends the hold.
		if retry.Sleep(ctx, pause) {
			_ = hold.Verify(ctx)
		}
	}
}

// callOnce calls the function once, with a context that ends when the function returns. A panic becomes the error.
func (c *shareCall) callOnce(ctx context.Context, shard int, hold *Hold) (err error) {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()

	defer func() {
		if value := recover(); value != nil {
			c.logPanic(shard, value)
			err = panicError(value)
		}
	}()
	return c.work(ctx, shard, hold.Token())
}

// logPanic logs a panic with its stack. Call it from the deferred function that has recovered the value.
func (c *shareCall) logPanic(shard int, value any) {
	slog.Error("recipes: the work on a shard has panicked", "name", c.name, "shard", shard, "panic", value, "stack", string(debug.Stack()))
}

// panicError describes a panic. It wraps a value that is an error, such as a runtime.Error.
func panicError(value any) error {
	if err, ok := value.(error); ok {
		return fmt.Errorf("panic: %w", err)
	}
	return fmt.Errorf("panic: %v", value)
}
