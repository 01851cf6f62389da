package recipes

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/coordd/coordd/recipes/internal/contexts"
	"github.com/coordd/coordd/recipes/internal/jobrecord"
	"github.com/coordd/coordd/recipes/internal/keys"
	"github.com/coordd/coordd/recipes/retry"
)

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

// manualTimeout limits how long each access to the record delays a run by hand.
const manualTimeout = 5 * time.Second

// RunManually is for coordd's own programs. It runs a job outside its schedule, by calling f.
//
// If the hold is the exclusive lock of a job, ListJobs shows that as a run by hand, and a success ends
// Job.Failed. Such a run settles no due time, and nobody repeats it. So f also runs if the store does not take the record, which
// is only a warning: see SessionOptions.Warn. The errors of an interrupted run are those of RunOnce.
func (h *Hold) RunManually(ctx context.Context, f func(context.Context) error) error {
	e := h.entry
	if !h.canRunJobs() || !e.isJob(ctx) {
		return f(ctx)
	}
	now := jobrecord.Now()
	run := jobrecord.Run{Due: now, Host: e.session.host, Start: now, Result: jobrecord.Running, Manual: true}
	e.noteManualRun(ctx, run)
	result, interrupted := h.runCancellably(ctx, run.Due, f)
	if interrupted != nil {
		e.noteManualRun(ctx, run.Ended(resultOfInterruption(interrupted), nil))
		return errors.Join(result, interrupted)
	}
	e.noteManualRun(ctx, run.Ended(resultOf(result), result))
	return result
}

// isJob reports whether the store confirms that the lock has the record of a job that ListJobs shows.
func (e *entry) isJob(ctx context.Context) bool {
	if path, _ := keys.Path(DefaultLockPrefix, e.name()); path != e.path {
		return false
	}
	ctx, cancel := context.WithTimeout(ctx, manualTimeout)
	defer cancel()
	record, _ := jobrecord.ReadRecord(ctx, e.session.store.read, e.path) // empty without an answer
	return record.Exists()
}

// noteManualRun stores the beginning or the end of a run by hand.
func (e *entry) noteManualRun(ctx context.Context, run jobrecord.Run) {
	if e.ctx.Err() != nil { // the run shows as lost
		return
	}
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), manualTimeout)
	defer cancel()
	isSame := func(other jobrecord.Extra) bool { return other.Attempt == e.attempt() && other.Start.Equal(run.Start) }
	err := jobrecord.Update(ctx, e.session.client, e.name(), func(j *jobrecord.Stored) ([]clientv3.Op, error) {
		if j.KeyOfAttempt(e.attempt()) == nil {
			return nil, e.keyDeleted()
		}
		others := slices.DeleteFunc(j.Extras, isSame)
		return []clientv3.Op{j.PutExtras(others.With(jobrecord.Extra{Run: run, Attempt: e.attempt()}, j.History))}, nil
	})
	if err != nil {
		warnOnce(e.session, fmt.Errorf("recipes: this run by hand is not recorded: %w", err))
	}
}
