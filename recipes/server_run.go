package recipes

import (
	"context"
	"fmt"
	"time"

	"github.com/coordd/coordd/recipes/fence"
	"github.com/coordd/coordd/recipes/internal/jobrecord"
	"github.com/coordd/coordd/recipes/internal/keys"
)

// BeginRun is the part of Hold.RunOnce before the job, for the token's holder. It reports whether the job is due. The
// error is a *LostError if the hold has ended.
func (r *RemoteHold) BeginRun(ctx context.Context, scheduled time.Time) (due bool, err error) {
	e, holder, err := r.lockEntry(ctx)
	if err != nil {
		return false, err
	}
	begun, err := e.beginIfDue(ctx, &runRequest{Request: jobrecord.Request{Due: scheduled, Host: holder.Host}})
	return begun != nil, err
}

// FinishRunAs records the run that BeginRun has begun, unless this or a later one is recorded. result is for ListJobs:
// RunSucceeded, RunFailed or RunFinished. The error is a *LostError if the hold has ended, and ErrWrongToken if no run has
// begun for that time.
func (r *RemoteHold) FinishRunAs(ctx context.Context, scheduled time.Time, result RunResult) error {
	if !jobrecord.Counts(string(result)) {
		return fmt.Errorf("recipes: %.20q is not the result of a finished run", result)
	}
	e, _, err := r.lockEntry(ctx)
	if err != nil {
		return err
	}
	record, err := jobrecord.ReadRecord(ctx, e.read, e.path)
	if err != nil {
		return err
	}
	history := record.SettledHistory(func(attempt string) bool { return attempt == e.attempt() })
	switch {
	case history.IsRunning() && history.Newest().Due.Equal(scheduled) && !record.Last.After(scheduled): // also after a cancellation
		return e.finishRun(ctx, scheduled, jobrecord.PutHistory(e.path, history.Ended(string(result), nil)))
	case !scheduled.After(record.Last):
		return nil
	case string(record.Begun.GetValue()) != jobrecord.TimeText(scheduled):
		return fmt.Errorf("%w: no run of %s has begun for %s", ErrWrongToken, e.path, jobrecord.TimeText(scheduled))
	}
	return e.finishRun(ctx, scheduled) // a member of an earlier release has begun the run
}

// lockEntry returns the entry of the exclusive lock that the token holds, and its holder.
func (r *RemoteHold) lockEntry(ctx context.Context) (*entry, keys.Holder, error) {
	if r.queue == "" || r.token.Mode != fence.Exclusive {
		return nil, keys.Holder{}, fmt.Errorf("%w: a run needs an exclusive lock", ErrWrongToken)
	}
	standing, held, err := r.check(ctx)
	if err != nil {
		return nil, keys.Holder{}, err
	}
	l := &object{session: AttachSession(ctx, r.client, held.Lease), what: lockKind, path: r.path}
	if standing != Current {
		return nil, keys.Holder{}, l.keyDeleted()
	}
	e := l.newEntry(r.key, "")
	e.revision = held.Revision
	return e, held.Holder, nil
}
