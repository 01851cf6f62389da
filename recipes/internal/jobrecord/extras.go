package jobrecord

import (
	"encoding/json"
	"slices"
	"time"
)

// Extra is a run by hand or a refusal. Neither belongs to a due time. They have their own key, because earlier releases would
// take them for scheduled runs, and because they must not displace those from the history.
type Extra struct {
	Run
	Attempt string    `json:"attempt,omitempty"` // that held the lock for a run by hand
	After   time.Time `json:"after,omitzero"`    // the stamp of the scheduled run before it; the hosts' clocks give no order
}

// Extras is the value of keys.Extra, the newest first.
type Extras []Extra

const maxExtraRuns = MaxRuns / 2

// settledExtras returns the extra runs, with a result for those whose attempt no longer holds the lock.
func (r Record) settledExtras(holds func(attempt string) bool) Extras {
	var extras Extras
	if json.Unmarshal(r.extra.GetValue(), &extras) != nil { // like a damaged history, it must not stop the job
		return nil
	}
	extras = extras[:min(len(extras), maxExtraRuns)]
	for i := range extras {
		run := &extras[i]
		if run.Result == Running && !holds(run.Attempt) {
			run.Result = Lost
		}
		r.applyCancellation(&run.Run)
	}
	return extras
}

// With returns the extra runs with a newer one, which follows all runs of the history. Runs by hand make room before refusals do.
func (x Extras) With(run Extra, h History) Extras {
	run.After = h.Newest().stamp()
	for i, old := range slices.Backward(x) {
		if len(x) == maxExtraRuns && !old.isRefusal() {
			return slices.Concat(Extras{run}, x[:i], x[i+1:])
		}
	}
	return append(Extras{run}, x[:min(len(x), maxExtraRuns-1)]...)
}

// WithoutRefusalOf returns a copy without the refusal of a host.
func (x Extras) WithoutRefusalOf(host string) Extras {
	return slices.DeleteFunc(slices.Clone(x), func(run Extra) bool { return run.isRefusal() && run.Host == host })
}

// mergedWith returns Job.Runs.
func (x Extras) mergedWith(scheduled []Run) []Run {
	all := []Run{}
	for _, run := range scheduled {
		for len(x) > 0 && x[0].After.Equal(run.stamp()) {
			all = append(all, x[0].Run)
			x = x[1:]
		}
		all = append(all, run)
	}
	for _, older := range x {
		all = append(all, older.Run)
	}
	recent := min(len(all), MaxRuns)
	olderRefusals := slices.DeleteFunc(all[recent:], func(run Run) bool { return !run.isRefusal() })
	return append(all[:recent], olderRefusals...)
}
