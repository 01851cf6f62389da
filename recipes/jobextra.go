package recipes

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/coordd/coordd/recipes/internal/keys"
)

// extraRun is a run by hand or a refusal. Neither belongs to a due time. They have their own key, because earlier releases would
// take them for scheduled runs, and because they must not displace those from the history.
type extraRun struct {
	JobRun
	Attempt string    `json:"attempt,omitempty"` // that held the lock for a run by hand
	After   time.Time `json:"after,omitzero"`    // the stamp of the scheduled run before it; the hosts' clocks give no order
}

// extraRuns is the value of keys.Extra, the newest first.
type extraRuns []extraRun

const maxExtraRuns = maxRuns / 2

func (r JobRun) isRefusal() bool { return r.Result == RunRefused }

// stamp tells the scheduled runs of a job apart.
func (r JobRun) stamp() time.Time {
	if r.Start.IsZero() {
		return r.Due
	}
	return r.Start
}

// settledExtras returns the extra runs, with a result for those whose attempt no longer holds the lock.
func (r jobRecord) settledExtras(holds func(attempt string) bool) extraRuns {
	var extras extraRuns
	if json.Unmarshal(r.extra.GetValue(), &extras) != nil { // like a damaged history, it must not stop the job
		return nil
	}
	extras = extras[:min(len(extras), maxExtraRuns)]
	for i := range extras {
		run := &extras[i]
		if run.Result == RunRunning && !holds(run.Attempt) {
			run.Result = RunLost
		}
		r.applyCancellation(&run.JobRun)
	}
	return extras
}

// with returns the extra runs with a newer one, which follows all runs of the history. Runs by hand make room before refusals do.
func (x extraRuns) with(run extraRun, h jobHistory) extraRuns {
	run.After = h.newest().stamp()
	for i, old := range slices.Backward(x) {
		if len(x) == maxExtraRuns && !old.isRefusal() {
			return slices.Concat(extraRuns{run}, x[:i], x[i+1:])
		}
	}
	return append(extraRuns{run}, x[:min(len(x), maxExtraRuns-1)]...)
}

func (x extraRuns) withoutRefusalOf(host string) extraRuns {
	return slices.DeleteFunc(slices.Clone(x), func(run extraRun) bool { return run.isRefusal() && run.Host == host })
}

// mergedWith returns Job.Runs.
func (x extraRuns) mergedWith(scheduled []JobRun) []JobRun {
	all := []JobRun{}
	for _, run := range scheduled {
		for len(x) > 0 && x[0].After.Equal(run.stamp()) {
			all = append(all, x[0].JobRun)
			x = x[1:]
		}
		all = append(all, run)
	}
	for _, older := range x {
		all = append(all, older.JobRun)
	}
	recent := min(len(all), maxRuns)
	olderRefusals := slices.DeleteFunc(all[recent:], func(run JobRun) bool { return !run.isRefusal() })
	return append(all[:recent], olderRefusals...)
}

// RefuseJob records that this host cannot run a job as it is set up. The job counts as failed until this host calls
// JobStart.Announce. Other hosts can still run each due time.
func RefuseJob(ctx context.Context, session *Session, name string) error {
	now := runClock()
	refusal := extraRun{JobRun: JobRun{Due: now, Host: session.host, Start: now, End: now, Result: RunRefused}}
	return updateJob(ctx, session.client, name, func(j *storedJob) ([]clientv3.Op, error) {
		return []clientv3.Op{j.putExtras(j.extras.withoutRefusalOf(session.host).with(refusal, j.history))}, nil
	})
}

// manualTimeout limits how long each access to the record delays a run by hand.
const manualTimeout = 5 * time.Second

// RunManually calls f. If the hold is the exclusive lock of a job, ListJobs shows that as a run by hand, and a success ends
// Job.Failed. Such a run settles no due time, and nobody repeats it. So f also runs if the store does not take the record, which
// is only a warning: see SessionOptions.Warn. The errors of an interrupted run are those of RunOnce.
func (h *Hold) RunManually(ctx context.Context, f func(context.Context) error) error {
	e := h.entry
	if !h.canRunJobs() || !e.isJob(ctx) {
		return f(ctx)
	}
	now := runClock()
	run := JobRun{Due: now, Host: e.session.host, Start: now, Result: RunRunning, Manual: true}
	e.noteManualRun(ctx, run)
	result, interrupted := h.runCancellably(ctx, run.Due, f)
	if interrupted != nil {
		e.noteManualRun(ctx, run.ended(resultOfInterruption(interrupted), nil))
		return errors.Join(result, interrupted)
	}
	e.noteManualRun(ctx, run.ended(resultOf(result), result))
	return result
}

// isJob reports whether the store confirms that the lock has the record of a job that ListJobs shows.
func (e *entry) isJob(ctx context.Context) bool {
	if path, _ := keys.Path(DefaultLockPrefix, e.name()); path != e.path {
		return false
	}
	ctx, cancel := context.WithTimeout(ctx, manualTimeout)
	defer cancel()
	record, _ := e.readJobRecord(ctx, e.session.read) // empty without an answer
	return record.exists()
}

// noteManualRun stores the beginning or the end of a run by hand.
func (e *entry) noteManualRun(ctx context.Context, run JobRun) {
	if e.ctx.Err() != nil { // the run shows as lost
		return
	}
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), manualTimeout)
	defer cancel()
	isSame := func(other extraRun) bool { return other.Attempt == e.attempt() && other.Start.Equal(run.Start) }
	err := updateJob(ctx, e.session.client, e.name(), func(j *storedJob) ([]clientv3.Op, error) {
		if j.keyOfAttempt(e.attempt()) == nil {
			return nil, e.keyDeleted()
		}
		others := slices.DeleteFunc(j.extras, isSame)
		return []clientv3.Op{j.putExtras(others.with(extraRun{JobRun: run, Attempt: e.attempt()}, j.history))}, nil
	})
	if err != nil {
		e.session.warnOnce(fmt.Errorf("recipes: this run by hand is not recorded: %w", err))
	}
}
