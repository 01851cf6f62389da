package render

import (
	"strings"
	"testing"

	"github.com/coordd/coordd/locksmith/operator/plan"
	"github.com/coordd/coordd/locksmith/slots"
)

// TestExplainBlamesNoBlocker: not every machine outside the queue waits for its window or a blocker.
func TestExplainBlamesNoBlocker(t *testing.T) {
	for state, want := range map[string]string{
		"blocked": "a blocker forbids", "draining": "has lost its slot", "backing off": "reboot.back_off", "queued": "not in the queue yet",
	} {
		var out strings.Builder
		m := &plan.Explanation{}
		m.ID, m.Standing, m.State = "m1", plan.Kept, slots.AgentState(state)
		Explanation(&out, "web", m, nil)
		if first, _, _ := strings.Cut(out.String(), "\n"); !strings.Contains(first, want) {
			t.Errorf("a machine that is %s is explained as %q, want %q", state, first, want)
		}
	}
}
