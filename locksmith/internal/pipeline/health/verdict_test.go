package health

import (
	"errors"
	"testing"
	"time"
)

func TestOutageMustLast(t *testing.T) {
	down := AsOutage(errors.New("connection refused"))
	silent := errors.New("the bus does not answer")
	for name, c := range map[string]struct {
		interval time.Duration
		results  []error
		want     Verdict
	}{
		"long enough":           {5 * time.Second, []error{nil, down, down, down}, Down},
		"too short":             {5 * time.Second, []error{down, down}, MayServe},
		"a pass between":        {5 * time.Second, []error{down, down, nil, down}, MayServe},
		"no answer between":     {5 * time.Second, []error{down, down, silent, down}, Suspect},
		"no answer at all":      {5 * time.Second, []error{silent, silent, silent}, Suspect},
		"nobody looked between": {time.Hour, []error{down, down}, MayServe},
	} {
		var failures Failures
		now := time.Unix(1, 0)
		for _, failed := range c.results {
			now = now.Add(c.interval)
			failures.Observe(now, failed, 10*time.Second, time.Minute)
		}
		if got := failures.Verdict(); got != c.want {
			t.Errorf("%s: Verdict returns %v", name, got)
		}
	}
}
