package jobrecord

import (
	"encoding/json"
	"slices"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/coordd/coordd/recipes/internal/keys"
	"github.com/coordd/coordd/recipes/schedule"
)

// MaxRuns is how many runs of a job are kept.
const MaxRuns = 10

// History is the value of keys.History. It is written in the transactions that begin and record a run.
type History struct {
	Schedule string `json:"schedule,omitempty"` // of the last run that had one, or that a host has announced
	Attempt  string `json:"attempt,omitempty"`  // that held the lock for Runs[0]
	Runs     []Run  `json:"runs"`               // the newest first

	First time.Time     `json:"first,omitzero"`  // the next due time, if no run has followed the schedule yet
	Delay time.Duration `json:"delay,omitempty"` // see Request
}

// PutHistory returns the put of the history of the job at a path.
func PutHistory(path string, h History) clientv3.Op {
	return clientv3.OpPut(path+keys.History, keys.JSON(h))
}

// Request is a caller's wish to run a job.
type Request struct {
	Due      time.Time
	Schedule string        // "" if the caller has not given one
	Delay    time.Duration // by which the job's starts may be late on purpose
	Host     string

	// TakesOpenTime lets Due advance to a time that an earlier schedule has left open.
	TakesOpenTime bool
}

// Newest returns the zero Run if there is no run.
func (h History) Newest() Run {
	if len(h.Runs) == 0 {
		return Run{}
	}
	return h.Runs[0]
}

// IsRunning reports whether the newest run has no result yet.
func (h History) IsRunning() bool { return h.Newest().Result == Running }

// With returns the history with a newer run.
func (h History) With(run Run) History {
	h.Runs = append([]Run{run}, h.Runs[:min(len(h.Runs), MaxRuns-1)]...)
	return h
}

// Begun returns the history with a run that an attempt begins now.
func (h History) Begun(r Request, attempt string) History {
	if h.IsRunning() { // the attempt repeats its request
		h.Runs = h.Runs[1:]
	}
	if r.Schedule != "" {
		h.Schedule = r.Schedule
		h.Delay = r.Delay
	}
	h.Attempt = attempt
	h.First = time.Time{}
	if r.TakesOpenTime {
		h.First = h.FirstAfter(r.Due)
	}
	return h.With(Run{Due: r.Due.UTC(), Host: r.Host, Start: Now(), Result: Running})
}

// FirstAfter returns First for a history whose newest run has this due time, which may be left from an earlier schedule.
func (h History) FirstAfter(due time.Time) time.Time {
	s, err := schedule.Parse(h.Schedule, time.UTC)
	if err != nil || s.Due(due).Equal(due) {
		return time.Time{}
	}
	return s.Next(due).UTC()
}

// OpenTime returns the due time that waits for a run whatever the schedule is now, or the zero time. last is the settled time.
func (h History) OpenTime(last time.Time) time.Time {
	if newest := h.Newest().Due; newest.After(last) && !h.IsRunning() {
		return newest
	}
	return h.First
}

// Ended returns the history in which the newest run ends now, with the job's error.
func (h History) Ended(result string, err error) History {
	h.Runs = slices.Clone(h.Runs)
	h.Runs[0] = h.Runs[0].Ended(result, err)
	return h
}

// IsReopened reports whether a retry has set the time of the last run.
func (h History) IsReopened(last time.Time) bool {
	return slices.ContainsFunc(h.Runs, func(run Run) bool { return JustBefore(run.Due).Equal(last) })
}

// next returns Job.Next, given the due time of the last recorded run.
func (h History) next(last time.Time) time.Time {
	s, err := schedule.Parse(h.Schedule, time.UTC)
	if err != nil {
		return time.Time{}
	}
	if len(h.Runs) == 0 || h.First.After(h.Newest().Due) {
		return h.OpenTime(last)
	}
	switch newest := h.Runs[0].Due; {
	case !s.Due(newest).Equal(newest):
		return time.Time{}
	case h.IsRunning():
		return s.Next(newest).UTC()
	case last.IsZero():
		return h.Runs[len(h.Runs)-1].Due
	}
	return s.Next(last).UTC()
}

// SettledHistory returns the stored history with what its writers could not store: how a run has ended whose attempt no
// longer holds the lock, and the last run if only the record has it.
func (r Record) SettledHistory(holds func(attempt string) bool) History {
	var h History
	if json.Unmarshal(r.History.GetValue(), &h) != nil { // a damaged history must not stop the job
		h = History{}
	}
	h.Runs = h.Runs[:min(len(h.Runs), MaxRuns)]
	if h.IsRunning() {
		switch run := &h.Runs[0]; {
		case r.unfinished == nil && r.Begun.GetModRevision() == r.History.GetModRevision(): // recorded in a full store
			run.Result = Finished
		case holds(h.Attempt):
			return h
		default:
			run.Result = Lost
		}
	}
	if len(h.Runs) > 0 {
		r.applyCancellation(&h.Runs[0])
	}
	isLast := func(run Run) bool {
		return (Counts(run.Result) || run.Result == Cancelled) && run.Due.Equal(r.Last)
	}
	if r.isNewerThanHistory() && !slices.ContainsFunc(h.Runs, isLast) {
		return h.With(Run{Due: r.Last.UTC(), Result: Finished})
	}
	return h
}

// isNewerThanHistory reports whether the last run was recorded after the history was written.
func (r Record) isNewerThanHistory() bool {
	return !r.Last.IsZero() && max(r.Ran.GetModRevision(), r.Begun.GetModRevision()) > r.History.GetModRevision()
}
