package recipes

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"time"

	"github.com/coordd/coordd/recipes/internal/contexts"
	"github.com/coordd/coordd/recipes/internal/jobrecord"
	"github.com/coordd/coordd/recipes/retry"
)

// ErrCancelled is why the context of a run ends after `coordctl jobs cancel`. The error of that run has both it and ErrInterrupted.
var ErrCancelled = errors.New("the run was cancelled")

// runCancellably calls f with a context that also ends with the hold, and when its due time is cancelled. result is the error of
// f. interrupted is not nil if the context has ended before f.
func (h *Hold) runCancellably(ctx context.Context, due time.Time, f func(context.Context) error) (result, interrupted error) {
	e := h.entry
	var watching sync.WaitGroup
	defer watching.Wait()
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	held, stop := contexts.Merge(ctx, e.ctx)
	defer stop()
	watching.Go(func() {
		if e.awaitCancellation(held, due) {
			cancel(ErrCancelled)
		}
	})
	result = f(held)
	// held ends a moment after its reasons, which f may have seen already.
	if why := errors.Join(context.Cause(ctx), h.Valid()); why != nil {
		return result, fmt.Errorf("recipes: the run of %s was %w: %w", e.path, ErrInterrupted, why)
	}
	return result, nil
}

// cancellationPoll is how often a run reads its record after a request for the release. Only the first request is signalled, and
// that may have had another reason.
const cancellationPoll = 2 * time.Second

// awaitCancellation reports whether the due time is cancelled before ctx ends.
func (e *entry) awaitCancellation(ctx context.Context, due time.Time) bool {
	select {
	case <-ctx.Done():
		return false
	case <-e.asked:
	}
	return retry.Until(ctx, cancellationPoll, func() bool {
		record, err := jobrecord.ReadRecord(ctx, e.session.store.read, e.path)
		return err == nil && record.IsCancelled(due)
	})
}
