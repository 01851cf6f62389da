package admin

import (
	"context"
	"errors"
	"fmt"
	"time"

	"go.etcd.io/etcd/api/v3/mvccpb"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/coordd/coordd/proto/coordv1"
	"github.com/coordd/coordd/recipes"
	"github.com/coordd/coordd/recipes/internal/export"
	"github.com/coordd/coordd/recipes/internal/jobrecord"
	"github.com/coordd/coordd/recipes/internal/keys"
	"github.com/coordd/coordd/recipes/internal/txn"
	"github.com/coordd/coordd/recipes/schedule"
)

// ErrNoRun is the error of RetryJob and CancelJob if the job has no run to which they apply.
var ErrNoRun = errors.New("recipes: the job has no such run")

// RetryJob opens the due time of a job's last scheduled run again, and returns that time. The next start on any host runs the job.
// The error is ErrNoRun if that run has succeeded, ErrLocked while it lasts, and ErrNoJob for an unknown name.
func RetryJob(ctx context.Context, kv clientv3.KV, name string) (due time.Time, err error) {
	var settledAt int64 // the revision of keys.Ran that the first transaction has compared
	err = jobrecord.Update(ctx, kv, name, func(j *jobrecord.Stored) ([]clientv3.Op, error) {
		run := j.History.Newest()
		isRepeated := !due.IsZero() && run.Due.Equal(due)
		switch {
		case isRepeated && j.Record.Ran.GetModRevision() != settledAt: // a copy of the first transaction has opened it
			return nil, nil
		case !j.Record.Exists():
			return nil, fmt.Errorf("%w: %q", recipes.ErrNoJob, name)
		case run.Result == jobrecord.Running:
			return nil, fmt.Errorf("recipes: retry the job %q: %w", name, recipes.ErrLocked)
		case run.Result == jobrecord.Succeeded, run.Due.IsZero(), run.Due.Before(j.Record.Last):
			return nil, ErrNoRun
		}

		due = run.Due
		settledAt = j.Record.Ran.GetModRevision()
		if due.After(j.Record.Last) { // it is open already
			return nil, nil
		}

		reopen := jobrecord.SettleUpTo(j.Path, jobrecord.JustBefore(due))
		return append(reopen, jobrecord.PutHistory(j.Path, j.History), clientv3.OpDelete(j.Path+keys.Cancelled)), nil
	})
	return due, err
}

// CancelJob cancels the run of a job that is in progress, or else the latest due time, if that is still open. No host runs that due
// time afterwards. CancelJob returns the run, or ErrNoRun, or recipes.ErrNoJob.
//
// A run in progress keeps the lock and the result recipes.RunRunning until it has ended. Its holder is asked to release, and package recipes
// then ends the run's context with recipes.ErrCancelled.
func CancelJob(ctx context.Context, session *recipes.Session, name string) (recipes.JobRun, error) {
	var run jobrecord.Run
	var holder *mvccpb.KeyValue
	err := jobrecord.Update(coordv1.WithReserve(ctx), session.Client(), name, func(j *jobrecord.Stored) (ops []clientv3.Op, _ error) {
		if !j.Record.Exists() {
			return nil, fmt.Errorf("%w: %q", recipes.ErrNoJob, name)
		}
		if j.Record.IsCancelled(run.Due) { // by the first try; a run for a later time may have begun since
			return nil, nil
		}
		run, holder = runToCancel(j, time.Now())
		if run.Due.IsZero() {
			return nil, ErrNoRun
		}
		return cancel(j, run), nil
	})
	if err != nil || holder == nil {
		return export.Run(run), err
	}

	place := recipes.Place{Key: string(holder.Key), Revision: holder.CreateRevision, Lease: clientv3.LeaseID(holder.Lease), State: recipes.Holding}
	err = session.AskToRelease(ctx, place, recipes.ErrCancelled.Error())
	if err != nil && !errors.Is(err, recipes.ErrKeyDeleted) {
		return export.Run(run), fmt.Errorf("%w, but its host was not told to stop it: %w", recipes.ErrCancelled, err)
	}
	return export.Run(run), nil
}

// RefuseJob records that this host cannot run a job as it is set up. The job counts as failed until this host calls
// JobStart.Announce. Other hosts can still run each due time.
func RefuseJob(ctx context.Context, session *recipes.Session, name string) error {
	now := jobrecord.Now()
	refusal := jobrecord.Extra{Run: jobrecord.Run{Due: now, Host: session.Host(), Start: now, End: now, Result: jobrecord.Refused}}
	return jobrecord.Update(ctx, session.Client(), name, func(j *jobrecord.Stored) ([]clientv3.Op, error) {
		return []clientv3.Op{j.PutExtras(j.Extras.WithoutRefusalOf(session.Host()).With(refusal, j.History))}, nil
	})
}

// ForgetJob deletes all that is stored about a job, so its next caller runs it for any time. The error is ErrLocked while
// somebody holds the job's lock or waits for it, and ErrNoJob if nothing is stored.
func ForgetJob(ctx context.Context, kv clientv3.KV, name string) error {
	path, err := keys.Path(recipes.DefaultLockPrefix, name)
	if err != nil {
		return err
	}
	// It is sent once: a late copy could delete the record of the next run.
	resp, err := kv.Txn(ctx).If(txn.NoneBelow(path + keys.QueueDir)).Then(txn.DeletePrefixes(path + keys.Ran)...).Commit()
	switch {
	case err != nil:
		return fmt.Errorf("recipes: forget the job %q: %w", name, err)
	case !resp.Succeeded:
		return fmt.Errorf("recipes: forget the job %q: %w", name, recipes.ErrLocked)
	case resp.Responses[0].GetResponseDeleteRange().GetDeleted() == 0:
		return fmt.Errorf("%w: %q", recipes.ErrNoJob, name)
	}
	return nil
}

// runToCancel returns the run in progress with the key of its holder, or a run for the open due time, or the zero jobrecord.Run.
func runToCancel(j *jobrecord.Stored, now time.Time) (_ jobrecord.Run, holder *mvccpb.KeyValue) {
	newest := j.History.Newest()
	if newest.Result == jobrecord.Running {
		return newest, j.KeyOfAttempt(j.History.Attempt)
	}
	for _, run := range j.Extras {
		if run.Result == jobrecord.Running {
			return run.Run, j.KeyOfAttempt(run.Attempt)
		}
	}

	s, err := schedule.Parse(j.History.Schedule, time.UTC)
	if job := (recipes.Job{Next: j.Next()}); err == nil && job.IsDue(now) {
		due := s.Latest(now).UTC()
		if due.Before(job.Next) { // an earlier schedule has left that time
			due = job.Next
		}
		return jobrecord.Run{Due: due, Result: jobrecord.Cancelled}, nil
	}
	if newest.Due.After(j.Record.Last) {
		return jobrecord.Run{Due: newest.Due, Result: jobrecord.Cancelled}, nil
	}
	return jobrecord.Run{}, nil
}

// cancel returns the operations that cancel a result of runToCancel.
func cancel(j *jobrecord.Stored, run jobrecord.Run) []clientv3.Op {
	h := j.History
	if run.Result == jobrecord.Cancelled {
		h = h.With(run)
		if !h.First.IsZero() {
			h.First = h.FirstAfter(run.Due)
		}
	}

	ops := []clientv3.Op{clientv3.OpPut(j.Path+keys.Cancelled, jobrecord.TimeText(run.Due)), jobrecord.PutHistory(j.Path, h)}
	if len(j.Extras) > 0 { // their results may rest on the former value of keys.Cancelled
		ops = append(ops, j.PutExtras(j.Extras))
	}
	if !run.Manual && run.Due.After(j.Record.Last) {
		ops = append(ops, jobrecord.SettleUpTo(j.Path, run.Due)...)
	}
	return ops
}
