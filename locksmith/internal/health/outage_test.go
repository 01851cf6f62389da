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
		want     bool
	}{
		"long enough":           {5 * time.Second, []error{nil, down, down, down}, true},
		"too short":             {5 * time.Second, []error{down, down}, false},
		"a pass between":        {5 * time.Second, []error{down, down, nil, down}, false},
		"no answer between":     {5 * time.Second, []error{down, down, silent, down}, false},
		"no answer at all":      {5 * time.Second, []error{silent, silent, silent}, false},
		"nobody looked between": {time.Hour, []error{down, down}, false},
	} {
		var outage Outage
		now := time.Unix(1, 0)
		for _, failed := range c.results {
			now = now.Add(c.interval)
			outage.Observe(now, failed, time.Minute)
		}
		if got := outage.HasLasted(10 * time.Second); got != c.want {
			t.Errorf("%s: HasLasted returns %v", name, got)
		}
	}
}
