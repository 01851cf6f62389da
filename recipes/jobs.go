package recipes

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"go.etcd.io/etcd/api/v3/mvccpb"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/coordd/coordd/recipes/internal/keys"
	"github.com/coordd/coordd/recipes/internal/txn"
	"github.com/coordd/coordd/recipes/schedule"
)

// ErrNoJob is the error for a name under which no job has run or is expected.
var ErrNoJob = errors.New("recipes: no such job")

// Job is a lock under which RunOnce or RunScheduled has run something, or one that ExpectJob has named.
type Job struct {
	Name     string `json:"name"`
	Path     string `json:"-"`                  // what its keys begin with, without the slash
	Schedule string `json:"schedule,omitempty"` // as Hold.RunScheduled or ExpectJob has last stored it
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

// ListJobs returns the jobs below DefaultLockPrefix, sorted by name and at one revision. Like List, it reads the keys of all
// locks, or of those that the user may read.
func ListJobs(ctx context.Context, kv clientv3.KV) ([]Job, error) {
	kvs, _, err := newLister(ctx, kv).keysBelow(ctx, DefaultLockPrefix)
	if err != nil {
		return nil, err
	}
	return jobsOf(kvs), nil
}

// ReadJob returns one job, or ErrNoJob.
func ReadJob(ctx context.Context, kv clientv3.KV, name string) (Job, error) {
	stored, err := readStoredJob(ctx, kv, name)
	if err != nil {
		return Job{}, err
	}
	if !stored.record.exists() {
		return Job{}, fmt.Errorf("%w: %q", ErrNoJob, name)
	}
	return stored.job(), nil
}

// ExpectJob stores the schedule of a job that has never run, so that it is overdue if it misses its first due time after now. It
// changes nothing if anything is stored about the job.
func ExpectJob(ctx context.Context, kv clientv3.KV, name string, s *schedule.Schedule, now time.Time) error {
	path, err := keys.Path(DefaultLockPrefix, name)
	if err != nil {
		return err
	}
	put := clientv3.OpPut(path+keys.History, keys.JSON(jobHistory{Schedule: s.String(), First: s.Next(now).UTC()}))
	if _, err := kv.Txn(ctx).If(txn.Absent(path + keys.Ran).WithPrefix()).Then(put).Commit(); err != nil {
		return fmt.Errorf("recipes: expect the job %q: %w", name, err)
	}
	return nil
}

// ForgetJob deletes all that is stored about a job, so its next caller runs it for any time. The error is ErrLocked while
// somebody holds the job's lock or waits for it, and ErrNoJob if nothing is stored.
func ForgetJob(ctx context.Context, kv clientv3.KV, name string) error {
	path, err := keys.Path(DefaultLockPrefix, name)
	if err != nil {
		return err
	}
	// It is sent once: a late copy could delete the record of the next run.
	resp, err := kv.Txn(ctx).If(txn.Absent(path + keys.QueueDir).WithPrefix()).Then(txn.DeletePrefixes(path + keys.Ran)...).Commit()
	switch {
	case err != nil:
		return fmt.Errorf("recipes: forget the job %q: %w", name, err)
	case !resp.Succeeded:
		return fmt.Errorf("recipes: forget the job %q: %w", name, ErrLocked)
	case resp.Responses[0].GetResponseDeleteRange().GetDeleted() == 0:
		return fmt.Errorf("%w: %q", ErrNoJob, name)
	}
	return nil
}

// jobsOf finds the jobs in keys below DefaultLockPrefix.
func jobsOf(kvs []*mvccpb.KeyValue) []Job {
	byKey := indexByKey(kvs)
	paths := map[string]bool{}
	for _, kv := range kvs {
		escaped, below, _ := strings.Cut(string(kv.Key[len(DefaultLockPrefix)+1:]), "/")
		if strings.HasPrefix("/"+below, keys.Ran) {
			paths[DefaultLockPrefix+"/"+escaped] = true
		}
	}
	jobs := []Job{}
	for path := range paths {
		jobs = append(jobs, newStoredJob(path, byKey).job())
	}
	slices.SortFunc(jobs, func(a, b Job) int { return cmp.Compare(a.Name, b.Name) })
	return jobs
}

// next returns Job.Next, given the due time of the last recorded run.
func (h jobHistory) next(last time.Time) time.Time {
	s, err := schedule.Parse(h.Schedule, time.UTC)
	if err != nil {
		return time.Time{}
	}
	if len(h.Runs) == 0 || h.First.After(h.newest().Due) {
		return h.openTime(last)
	}
	switch newest := h.Runs[0].Due; {
	case !s.Due(newest).Equal(newest):
		return time.Time{}
	case h.isRunning():
		return s.Next(newest).UTC()
	case last.IsZero():
		return h.Runs[len(h.Runs)-1].Due
	}
	return s.Next(last).UTC()
}
