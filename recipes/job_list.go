package recipes

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/coordd/coordd/recipes/internal/jobrecord"
	"github.com/coordd/coordd/recipes/internal/keys"
	"github.com/coordd/coordd/recipes/internal/scan"
)

// Job is for monitoring the runs of [RunOnce] and [JobStart]. [ListJobs] and [ReadJob] return it.
type Job struct {
	Name     string `json:"name"`
	Path     string `json:"-"`                  // what its keys begin with, without the slash
	Schedule string `json:"schedule,omitempty"` // of the last start that had one
	// Next is the first due time for which the job has not run and is not running. It is zero without a schedule, after the
	// schedule's end, and if the newest run did not follow the schedule.
	Next         time.Time `json:"next,omitzero"`
	DelaySeconds int64     `json:"delay_seconds,omitempty"` // see JobStart.Delay
	Runs         []JobRun  `json:"runs"`                    // the last ten and any older refusals, the newest first
}

// IsDue reports whether Next has come.
func (j Job) IsDue(now time.Time) bool { return !j.Next.IsZero() && !j.Next.After(now) }

// Overdue returns for how long the run for Next should have begun, or 0.
func (j Job) Overdue(now time.Time) time.Duration {
	if !j.IsDue(now) {
		return 0
	}
	return max(now.Sub(j.Next)-time.Duration(j.DelaySeconds)*time.Second, 0)
}

// Failed reports whether the job has a Failure.
func (j Job) Failed() bool {
	_, failed := j.Failure()
	return failed
}

// Failure returns the last run that has come to its own end if it has failed, or the last scheduled run if it is unstarted, or
// else the newest refusal. A run by hand counts only if it has succeeded: a person has seen it fail.
func (j Job) Failure() (_ JobRun, ok bool) {
	if run, ok := j.failedRun(); ok {
		return run, true
	}
	if i := slices.IndexFunc(j.Runs, JobRun.isRefusal); i >= 0 {
		return j.Runs[i], true
	}
	return JobRun{}, false
}

func (j Job) failedRun() (_ JobRun, ok bool) {
	for _, run := range j.Runs {
		switch {
		case run.Result == RunFailed && !run.Manual, run.Result == RunUnstarted && run == j.LastScheduled():
			return run, true
		case run.Result == RunSucceeded, run.Result == RunFinished:
			return JobRun{}, false
		}
	}
	return JobRun{}, false
}

// LastScheduled returns the newest run that belongs to a due time, or the zero JobRun.
func (j Job) LastScheduled() JobRun {
	for _, run := range j.Runs {
		if !run.Manual && !run.isRefusal() {
			return run
		}
	}
	return JobRun{}
}

// ListJobs returns the jobs below DefaultLockPrefix, sorted by name and at one revision. It reads the keys of all
// locks, or of those that the user may read.
func ListJobs(ctx context.Context, kv clientv3.KV) ([]Job, error) {
	kvs, _, err := scan.New(ctx, kv).KeysBelow(ctx, DefaultLockPrefix)
	if err != nil {
		return nil, err
	}

	jobs := []Job{}
	for _, stored := range jobrecord.List(kvs) {
		jobs = append(jobs, jobOf(stored))
	}
	slices.SortFunc(jobs, func(a, b Job) int { return cmp.Compare(a.Name, b.Name) })
	return jobs, nil
}

// ReadJob returns one job, or ErrNoJob.
func ReadJob(ctx context.Context, kv clientv3.KV, name string) (Job, error) {
	stored, err := jobrecord.Read(ctx, kv, name)
	if err != nil {
		return Job{}, err
	}
	if !stored.Record.Exists() {
		return Job{}, fmt.Errorf("%w: %q", ErrNoJob, name)
	}
	return jobOf(stored), nil
}

func jobOf(stored *jobrecord.Stored) Job {
	job := Job{
		Name:         keys.Name(stored.Path),
		Path:         stored.Path,
		Schedule:     stored.History.Schedule,
		Next:         stored.Next(),
		DelaySeconds: int64(stored.History.Delay.Seconds()),
		Runs:         []JobRun{},
	}
	for _, r := range stored.Runs() {
		job.Runs = append(job.Runs, JobRun{Due: r.Due, Host: r.Host, Start: r.Start, End: r.End, Result: RunResult(r.Result), ExitCode: r.ExitCode, Manual: r.Manual})
	}
	return job
}

// RunResult is for telling how a [JobRun] has ended.
type RunResult string

// The values of RunResult. After a run that is interrupted, lost, unstarted or postponed, the next caller runs the job again.
const (
	RunRunning     RunResult = jobrecord.Running
	RunSucceeded   RunResult = jobrecord.Succeeded
	RunFailed      RunResult = jobrecord.Failed
	RunFinished    RunResult = jobrecord.Finished    // with an unknown result: an earlier release has recorded it, or the store was full
	RunInterrupted RunResult = jobrecord.Interrupted // it was told to stop
	RunLost        RunResult = jobrecord.Lost        // its hold ended first, as when its host dies
	RunCancelled   RunResult = jobrecord.Cancelled   // an operator has cancelled it
	RunRefused     RunResult = jobrecord.Refused     // the host cannot run the job as it is set up
	RunUnstarted   RunResult = jobrecord.Unstarted   // see ErrUnstarted
	RunPostponed   RunResult = jobrecord.Postponed   // see ErrPostponed
)

// JobRun is for showing one run of a [Job]. Fields that are not known are zero.
type JobRun struct {
	Due    time.Time `json:"due"`
	Host   string    `json:"host,omitempty"`
	Start  time.Time `json:"start,omitzero"`
	End    time.Time `json:"end,omitzero"`
	Result RunResult `json:"result"`
	// ExitCode is that of a failed run whose error has a method ExitCode, as *exec.ExitError has.
	ExitCode int `json:"exit_code,omitempty"`
	// Manual marks a run of Hold.RunManually. Its Due is its Start, like that of a refusal.
	Manual bool `json:"manual,omitempty"`
}

func (r JobRun) isRefusal() bool { return r.Result == RunRefused }
