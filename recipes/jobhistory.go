package recipes

import (
	"encoding/json"
	"errors"
	"slices"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
)

// RunResult says how a run of a job has ended.
type RunResult string

// The values of RunResult. After an interrupted or a lost run, the next caller runs the job again.
const (
	RunRunning     RunResult = "running"
	RunSucceeded   RunResult = "succeeded"
	RunFailed      RunResult = "failed"
	RunFinished    RunResult = "finished"    // with an unknown result: an earlier release has recorded it, or the store was full
	RunInterrupted RunResult = "interrupted" // it was told to stop
	RunLost        RunResult = "lost"        // its hold ended first, as when its host dies
	RunCancelled   RunResult = "cancelled"   // see CancelJob
	RunRefused     RunResult = "refused"     // see RefuseJob
)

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

// jobHistory is the value of historyKey. It is written in the transactions that begin and record a run.
type jobHistory struct {
	Schedule string   `json:"schedule,omitempty"` // of the last run that had one, or of ExpectJob
	Attempt  string   `json:"attempt,omitempty"`  // that held the lock for Runs[0]
	Runs     []JobRun `json:"runs"`               // the newest first

	First time.Time     `json:"first,omitzero"`  // the first due time of a schedule that was stored without a run
	Delay time.Duration `json:"delay,omitempty"` // see JobStart.Delay
}

func (e *entry) putHistory(h jobHistory) clientv3.Op {
	return clientv3.OpPut(e.path+historyKey, toJSON(h))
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
	return h.with(JobRun{Due: r.due.UTC(), Host: r.host, Start: runClock(), Result: RunRunning})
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
