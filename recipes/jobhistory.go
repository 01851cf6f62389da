package recipes

import (
	"cmp"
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
)

// counts reports whether a run with this result settles its due time.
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
}

// maxRuns is how many runs of a job are kept.
const maxRuns = 10

// jobHistory is the value of historyKey. It is written in the transactions that begin and record a run.
type jobHistory struct {
	Schedule string   `json:"schedule,omitempty"` // of the last run that had one, or of ExpectJob
	Attempt  string   `json:"attempt,omitempty"`  // that held the lock for Runs[0]
	Runs     []JobRun `json:"runs"`               // the newest first

	First time.Time `json:"first,omitzero"` // the due time of ExpectJob; it counts until there is a run
}

func (e *entry) putHistory(h jobHistory) clientv3.Op {
	return clientv3.OpPut(e.path+historyKey, toJSON(h))
}

func (h jobHistory) isRunning() bool { return len(h.Runs) > 0 && h.Runs[0].Result == RunRunning }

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
	h.Schedule, h.Attempt = cmp.Or(r.schedule, h.Schedule), attempt
	return h.with(JobRun{Due: r.due.UTC(), Host: r.host, Start: runClock(), Result: RunRunning})
}

// ended returns the history in which the newest run ends now, with the job's error.
func (h jobHistory) ended(result RunResult, err error) jobHistory {
	h.Runs = slices.Clone(h.Runs)
	run := &h.Runs[0]
	run.End, run.Result = runClock(), result
	var exit interface{ ExitCode() int }
	if errors.As(err, &exit) {
		run.ExitCode = exit.ExitCode()
	}
	return h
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
	isLast := func(run JobRun) bool { return run.Result.counts() && run.Due.Equal(r.last) }
	if r.isNewerThanHistory() && !slices.ContainsFunc(h.Runs, isLast) {
		return h.with(JobRun{Due: r.last.UTC(), Result: RunFinished})
	}
	return h
}

// isNewerThanHistory reports whether the last run was recorded after the history was written.
func (r jobRecord) isNewerThanHistory() bool {
	return !r.last.IsZero() && max(r.ran.GetModRevision(), r.begun.GetModRevision()) > r.history.GetModRevision()
}
