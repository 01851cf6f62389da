package agent

import (
	"errors"
	"strings"
	"testing"
	"time"

	"github.com/coordd/coordd/cmd/internal/locksmith/config"
)

func TestWatch(t *testing.T) {
	type look struct {
		at       time.Duration // after the boot
		instance string        // "": the check has failed
		want     State
		why      string
	}
	for name, c := range map[string]struct {
		stable, deadline time.Duration
		looks            []look
	}{
		"stable after a while": {10 * time.Second, time.Minute, []look{
			{5 * time.Second, "", Verifying, "unit x.service: is failed"},
			{7 * time.Second, "a", Verifying, "all checks have passed for 0s of 10s"},
			{16 * time.Second, "a", Verifying, "for 9s of 10s"},
			{17 * time.Second, "a", Idle, ""},
		}},
		"healthy at once": {0, time.Minute, []look{{time.Second, "a", Idle, ""}}},
		"a failure restarts the period": {10 * time.Second, time.Minute, []look{
			{5 * time.Second, "a", Verifying, ""},
			{14 * time.Second, "", Verifying, "is failed"},
			{15 * time.Second, "a", Verifying, "for 0s"},
			{24 * time.Second, "a", Verifying, ""},
			{25 * time.Second, "a", Idle, ""},
		}},
		"a restart between two checks restarts the period": {10 * time.Second, time.Minute, []look{
			{5 * time.Second, "a", Verifying, ""},
			{15 * time.Second, "b", Verifying, "for 0s"},
			{25 * time.Second, "b", Idle, ""},
		}},
		"fails at the deadline, and is repaired": {10 * time.Second, time.Minute, []look{
			{59 * time.Second, "", Verifying, ""},
			{60 * time.Second, "", Failed, "not healthy 1m0s after the boot: unit x.service: is failed"},
			{time.Hour, "a", Failed, "not healthy 1h0m0s after the boot: all checks have passed for 0s of 10s"},
			{time.Hour + 5*time.Second, "", Failed, "not healthy 1h0m5s"},
			{2 * time.Hour, "a", Failed, ""},
			{2*time.Hour + 10*time.Second, "a", Idle, ""},
		}},
		"a machine that passes at the deadline gets time": {10 * time.Second, time.Minute, []look{
			{59 * time.Second, "a", Verifying, ""},
			{61 * time.Second, "a", Verifying, ""},
			{62 * time.Second, "", Failed, ""},
		}},
		"the first check is after the deadline": {10 * time.Second, time.Minute, []look{
			{time.Hour, "a", Verifying, "for 0s"},
			{time.Hour + 9*time.Second, "a", Verifying, "for 9s"},
			{time.Hour + 10*time.Second, "a", Idle, ""},
		}},
		"the first check is after the deadline, and a restart follows": {10 * time.Second, time.Minute, []look{
			{time.Hour, "a", Verifying, "for 0s"},
			{time.Hour + 9*time.Second, "b", Failed, "not healthy 1h0m9s after the boot"},
		}},
		"the first check is after the deadline and fails": {10 * time.Second, time.Minute, []look{{time.Hour, "", Failed, ""}}},
		"restarts forever": {10 * time.Second, time.Minute, []look{
			{59 * time.Second, "a", Verifying, ""},
			{61 * time.Second, "b", Failed, "not healthy 1m1s after the boot: all checks have passed for 0s of 10s"},
			{63 * time.Second, "c", Failed, ""},
			{73 * time.Second, "c", Idle, ""},
		}},
		"no deadline": {10 * time.Second, 0, []look{{24 * time.Hour, "", Verifying, ""}}},
		"the clock is set back": {10 * time.Second, time.Minute, []look{
			{30 * time.Second, "a", Verifying, ""},
			{-time.Hour, "a", Verifying, "for 0s"},
			{-time.Hour + 10*time.Second, "a", Idle, ""},
		}},
	} {
		t.Run(name, func(t *testing.T) {
			w := healthTracker{booted: noon}
			for _, l := range c.looks {
				var failed error
				if l.instance == "" {
					failed = errors.New("unit x.service: is failed")
				}
				result, why := w.observe(&config.Health{StableFor: c.stable, Deadline: c.deadline}, noon.Add(l.at), l.instance, failed)
				if result != l.want || !strings.Contains(why, l.why) || w.passing.IsZero() != (l.instance == "") {
					t.Errorf("after %v: %s %q, want %s %q", l.at, result, why, l.want, l.why)
				}
			}
		})
	}
}
