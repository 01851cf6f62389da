package recipes

import (
	"encoding/json"
	"errors"
	"slices"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/coordd/coordd/recipes/internal/keys"
	"github.com/coordd/coordd/recipes/schedule"
)

// RunResult says how a run of a job has ended.
type RunResult string

// The values of RunResult. After a run that is interrupted, lost, unstarted or postponed, the next caller runs the job again.
const (
	RunRunning     RunResult = "running"
	RunSucceeded   RunResult = "succeeded"
	RunFailed      RunResult = "failed"
	RunFinished    RunResult = "finished"    // with an unknown result: an earlier release has recorded it, or the store was full
	RunInterrupted RunResult = "interrupted" // it was told to stop
	RunLost        RunResult = "lost"        // its hold ended first, as when its host dies
	RunCancelled   RunResult = "cancelled"   // see CancelJob
	RunRefused     RunResult = "refused"     // see RefuseJob
	RunUnstarted   RunResult = "unstarted"   // see ErrUnstarted
	RunPostponed   RunResult = "postponed"   // see ErrPostponed
)

// A caller that does not begin the work of a run ends the run's context with one of these causes. The due time stays open.
var (
	// ErrUnstarted says that this host lacks something that the job needs. The job counts as failed until a host begins it.
	ErrUnstarted = errors.New("the job has not started")
	// ErrPostponed says that this host would soon interrupt the job.
	ErrPostponed = errors.New("the host is about to reboot or update")
)

// resultOfInterruption returns the result of a run whose context has ended.
func resultOfInterruption(cause error) RunResult {
	switch {
	case errors.Is(cause, ErrUnstarted):
		return RunUnstarted
	case errors.Is(cause, ErrPostponed):
		return RunPostponed
	}
	return RunInterrupted
}

// counts reports whether a run with this result has come to its own end.
func (r RunResult) counts() bool { return r == RunSucceeded || r == RunFailed || r == RunFinished }

func resultOf(err error) RunResult {
	if err != nil {
		return RunFailed
	}
	return RunSucceeded
}

// JobRun is one run of a job. Fields that are not known are zero.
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

// maxRuns is how many runs of a job are kept.
const maxRuns = 10

// jobHistory is the value of keys.History. It is written in the transactions that begin and record a run.
type jobHistory struct {
	Schedule string   `json:"schedule,omitempty"` // of the last run that had one, or of ExpectJob
	Attempt  string   `json:"attempt,omitempty"`  // that held the lock for Runs[0]
	Runs     []JobRun `json:"runs"`               // the newest first

	First time.Time     `json:"first,omitzero"`  // the next due time, if no run has followed the schedule yet
	Delay time.Duration `json:"delay,omitempty"` // see JobStart.Delay
}

func (e *entry) putHistory(h jobHistory) clientv3.Op {
	return clientv3.OpPut(e.path+keys.History, keys.JSON(h))
}

// newest returns the zero JobRun if there is no run.
func (h jobHistory) newest() JobRun {
	if len(h.Runs) == 0 {
		return JobRun{}
	}
	return h.Runs[0]
}

func (h jobHistory) isRunning() bool { return h.newest().Result == RunRunning }

// with returns the history with a newer run.
func (h jobHistory) with(run JobRun) jobHistory {
	h.Runs = append([]JobRun{run}, h.Runs[:min(len(h.Runs), maxRuns-1)]...)
	return h
}

// begun returns the history with a run that an attempt begins now.
func (h jobHistory) begun(r runRequest, attempt string) jobHistory {
	if h.isRunning() { // the attempt repeats its request
		h.Runs = h.Runs[1:]
	}
	if r.schedule != "" {
		h.Schedule = r.schedule
		h.Delay = r.delay
	}
	h.Attempt = attempt
	h.First = time.Time{}
	if r.takesOpenTime {
		h.First = h.firstAfter(r.due)
	}
	return h.with(JobRun{Due: r.due.UTC(), Host: r.host, Start: runClock(), Result: RunRunning})
}

// firstAfter returns First for a history whose newest run has this due time, which may be left from an earlier schedule.
func (h jobHistory) firstAfter(due time.Time) time.Time {
	s, err := schedule.Parse(h.Schedule, time.UTC)
	if err != nil || s.Due(due).Equal(due) {
		return time.Time{}
	}
	return s.Next(due).UTC()
}

// openTime returns the due time that waits for a run whatever the schedule is now, or the zero time. last is the settled time.
func (h jobHistory) openTime(last time.Time) time.Time {
	if newest := h.newest().Due; newest.After(last) && !h.isRunning() {
		return newest
	}
	return h.First
}

// ended returns the history in which the newest run ends now, with the job's error.
func (h jobHistory) ended(result RunResult, err error) jobHistory {
	h.Runs = slices.Clone(h.Runs)
	h.Runs[0] = h.Runs[0].ended(result, err)
	return h
}

func (r JobRun) ended(result RunResult, err error) JobRun {
	r.End = runClock()
	r.Result = result
	var exit interface{ ExitCode() int }
	if errors.As(err, &exit) {
		r.ExitCode = exit.ExitCode()
	}
	return r
}

func runClock() time.Time { return time.Now().UTC().Truncate(time.Millisecond) }

// settledHistory returns the stored history with what its writers could not store: how a run has ended whose attempt no
// longer holds the lock, and the last run if only the record has it.
func (r jobRecord) settledHistory(holds func(attempt string) bool) jobHistory {
	var h jobHistory
	if json.Unmarshal(r.history.GetValue(), &h) != nil { // a damaged history must not stop the job
		h = jobHistory{}
	}
	h.Runs = h.Runs[:min(len(h.Runs), maxRuns)]
	if h.isRunning() {
		switch run := &h.Runs[0]; {
		case r.unfinished == nil && r.begun.GetModRevision() == r.history.GetModRevision(): // recorded in a full store
			run.Result = RunFinished
		case holds(h.Attempt):
			return h
		default:
			run.Result = RunLost
		}
	}
	if len(h.Runs) > 0 {
		r.applyCancellation(&h.Runs[0])
	}
	isLast := func(run JobRun) bool {
		return (run.Result.counts() || run.Result == RunCancelled) && run.Due.Equal(r.last)
	}
	if r.isNewerThanHistory() && !slices.ContainsFunc(h.Runs, isLast) {
		return h.with(JobRun{Due: r.last.UTC(), Result: RunFinished})
	}
	return h
}

// isNewerThanHistory reports whether the last run was recorded after the history was written.
func (r jobRecord) isNewerThanHistory() bool {
	return !r.last.IsZero() && max(r.ran.GetModRevision(), r.begun.GetModRevision()) > r.history.GetModRevision()
}
