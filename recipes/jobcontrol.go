package recipes

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	"go.etcd.io/etcd/api/v3/mvccpb"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/coordd/coordd/proto/coordv1"
	"github.com/coordd/coordd/recipes/internal/contexts"
	"github.com/coordd/coordd/recipes/internal/keys"
	"github.com/coordd/coordd/recipes/retry"
	"github.com/coordd/coordd/recipes/schedule"
)

var (
	// ErrNoRun is the error of RetryJob and CancelJob if the job has no run to which they apply.
	ErrNoRun = errors.New("recipes: the job has no such run")
	// ErrCancelled is why the context of a run ends after CancelJob. The error of that run has both it and ErrInterrupted.
	ErrCancelled = errors.New("the run was cancelled")
)

// justBefore returns the value of keys.Ran that opens a due time again, in all releases, and keeps the earlier times settled.
func justBefore(due time.Time) time.Time { return due.Add(-time.Nanosecond) }

// isReopened reports whether RetryJob has set the time of the last run.
func (h jobHistory) isReopened(last time.Time) bool {
	return slices.ContainsFunc(h.Runs, func(run JobRun) bool { return justBefore(run.Due).Equal(last) })
}

// RetryJob opens the due time of a job's last scheduled run again, and returns that time. The next start on any host runs the job.
// The error is ErrNoRun if that run has succeeded, ErrLocked while it lasts, and ErrNoJob for an unknown name.
func RetryJob(ctx context.Context, kv clientv3.KV, name string) (due time.Time, err error) {
	var settledAt int64 // the revision of keys.Ran that the first try has seen
	err = updateJob(ctx, kv, name, func(j *storedJob) ([]clientv3.Op, error) {
		run := j.history.newest()
		switch {
		case run.Due.Equal(due) && !due.IsZero() && j.record.ran.GetModRevision() != settledAt: // that try has opened it
			return nil, nil
		case !j.record.exists():
			return nil, fmt.Errorf("%w: %q", ErrNoJob, name)
		case run.Result == RunRunning:
			return nil, fmt.Errorf("recipes: retry the job %q: %w", name, ErrLocked)
		case run.Result == RunSucceeded, run.Due.IsZero(), run.Due.Before(j.record.last):
			return nil, ErrNoRun
		}
		due = run.Due
		settledAt = j.record.ran.GetModRevision()
		if due.After(j.record.last) { // it is open already
			return nil, nil
		}
		return append(settleUpTo(j.path, justBefore(due)), j.putHistory(j.history), clientv3.OpDelete(j.path+keys.Cancelled)), nil
	})
	return due, err
}

// CancelJob cancels the run of a job that is in progress, or else the latest due time, if that is still open. No host runs that due
// time afterwards. CancelJob returns the run, or ErrNoRun, or ErrNoJob.
//
// A run in progress keeps the lock and the result RunRunning until it has ended. Its holder is asked to release, and this package
// then ends the run's context with ErrCancelled.
func CancelJob(ctx context.Context, session *Session, name string) (run JobRun, err error) {
	var holder *mvccpb.KeyValue
	err = updateJob(coordv1.WithReserve(ctx), session.client, name, func(j *storedJob) (ops []clientv3.Op, _ error) {
		if !j.record.exists() {
			return nil, fmt.Errorf("%w: %q", ErrNoJob, name)
		}
		if j.record.isCancelled(run.Due) { // by the first try; a run for a later time may have begun since
			return nil, nil
		}
		run, holder = j.runToCancel(time.Now())
		if run.Due.IsZero() {
			return nil, ErrNoRun
		}
		return j.cancel(run), nil
	})
	if err != nil || holder == nil {
		return run, err
	}
	place := Place{Key: string(holder.Key), Revision: holder.CreateRevision, Lease: clientv3.LeaseID(holder.Lease), State: Holding}
	err = session.AskToRelease(ctx, place, ErrCancelled.Error())
	if err != nil && !errors.Is(err, ErrKeyDeleted) {
		return run, fmt.Errorf("%w, but its host was not told to stop it: %w", ErrCancelled, err)
	}
	return run, nil
}

// runToCancel returns the run in progress with the key of its holder, or a run for the open due time, or the zero JobRun.
func (j *storedJob) runToCancel(now time.Time) (_ JobRun, holder *mvccpb.KeyValue) {
	newest := j.history.newest()
	if newest.Result == RunRunning {
		return newest, j.keyOfAttempt(j.history.Attempt)
	}
	for _, run := range j.extras {
		if run.Result == RunRunning {
			return run.JobRun, j.keyOfAttempt(run.Attempt)
		}
	}
	s, err := schedule.Parse(j.history.Schedule, time.UTC)
	if job := j.job(); err == nil && job.IsDue(now) {
		due := s.Latest(now).UTC()
		if due.Before(job.Next) { // an earlier schedule has left that time
			due = job.Next
		}
		return JobRun{Due: due, Result: RunCancelled}, nil
	}
	if newest.Due.After(j.record.last) {
		return JobRun{Due: newest.Due, Result: RunCancelled}, nil
	}
	return JobRun{}, nil
}

// cancel returns the operations that cancel a result of runToCancel.
func (j *storedJob) cancel(run JobRun) []clientv3.Op {
	h := j.history
	if run.Result == RunCancelled {
		h = h.with(run)
		if !h.First.IsZero() {
			h.First = h.firstAfter(run.Due)
		}
	}
	ops := []clientv3.Op{clientv3.OpPut(j.path+keys.Cancelled, timeText(run.Due)), j.putHistory(h)}
	if len(j.extras) > 0 { // their results may rest on the former value of keys.Cancelled
		ops = append(ops, j.putExtras(j.extras))
	}
	if !run.Manual && run.Due.After(j.record.last) {
		ops = append(ops, settleUpTo(j.path, run.Due)...)
	}
	return ops
}

func (r jobRecord) isCancelled(due time.Time) bool {
	return string(r.cancelled.GetValue()) == timeText(due)
}

// applyCancellation corrects the result of a run that was cut short after CancelJob. Its holder may not have known why.
func (r jobRecord) applyCancellation(run *JobRun) {
	if (run.Result == RunInterrupted || run.Result == RunLost) && r.isCancelled(run.Due) {
		run.Result = RunCancelled
	}
}

// runCancellably calls f with a context that also ends with the hold, and after CancelJob for the due time. result is the error of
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
		record, err := e.readJobRecord(ctx, e.session.read)
		return err == nil && record.isCancelled(due)
	})
}
