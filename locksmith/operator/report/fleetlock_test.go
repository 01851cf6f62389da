package report

import (
	"testing"
	"time"

	"github.com/coordd/coordd/locksmith/internal/reason"
	"github.com/coordd/coordd/locksmith/slots"
)

func TestFleetLockClientThatHasHadItsSlotForADay(t *testing.T) {
	now := time.Date(2030, 1, 2, 0, 0, 0, 0, time.UTC)
	for name, c := range map[string]struct {
		refused   slots.RefusedRequests
		wantStuck bool
	}{
		"it is allowed, and never reboots":  {wantStuck: true},
		"it waits for the window":           {refused: slots.RefusedRequests{Code: reason.GroupWindow, Last: now}},
		"its group is paused":               {refused: slots.RefusedRequests{Code: reason.Paused, Last: now}},
		"it is on hold, and blocks others":  {slots.RefusedRequests{Code: reason.OnHold, Last: now}, true},
		"it has gone silent during a pause": {slots.RefusedRequests{Code: reason.Paused, Last: now.Add(-time.Hour)}, true},
	} {
		r := &slots.Record{
			Request: slots.Request{ID: "a", Group: "default", TakenBy: slots.TakenByFleetLock, Since: now.Add(-24 * time.Hour)},
			Phase:   slots.Held, PhaseSince: now.Add(-time.Minute), Refused: c.refused,
		}
		if got := diagnoseSlot(r, false, time.Hour, now); (got != nil) != c.wantStuck {
			t.Errorf("%s: the problem is %+v, want one: %v", name, got, c.wantStuck)
		}
	}
}
