package jobrecord

import (
	"errors"
	"time"
)

// The results of a run. recipes.RunResult documents them.
const (
	Running     = "running"
	Succeeded   = "succeeded"
	Failed      = "failed"
	Finished    = "finished"
	Interrupted = "interrupted"
	Lost        = "lost"
	Cancelled   = "cancelled"
	Refused     = "refused"
	Unstarted   = "unstarted"
	Postponed   = "postponed"
)

// Counts reports whether a run with this result has come to its own end, which settles its due time.
func Counts(result string) bool { return result == Succeeded || result == Failed || result == Finished }

// Run is the stored form of recipes.JobRun, which documents the fields.
type Run struct {
	Due      time.Time `json:"due"`
	Host     string    `json:"host,omitempty"`
	Start    time.Time `json:"start,omitzero"`
	End      time.Time `json:"end,omitzero"`
	Result   string    `json:"result"`
	ExitCode int       `json:"exit_code,omitempty"`
	Manual   bool      `json:"manual,omitempty"`
}

// Now returns the present in the form of a run's times.
func Now() time.Time { return time.Now().UTC().Truncate(time.Millisecond) }

// Ended returns the run as it ends now. err is the error of the job.
func (r Run) Ended(result string, err error) Run {
	r.End = Now()
	r.Result = result
	var exit interface{ ExitCode() int }
	if errors.As(err, &exit) {
		r.ExitCode = exit.ExitCode()
	}
	return r
}

func (r Run) isRefusal() bool { return r.Result == Refused }

// stamp tells the scheduled runs of a job apart.
func (r Run) stamp() time.Time {
	if r.Start.IsZero() {
		return r.Due
	}
	return r.Start
}
